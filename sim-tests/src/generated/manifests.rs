//! The manifests of a generated application. Only its sagas are random; the other files are what their steps use.
//! Those that never vary are in the folder `generated` of this crate.
//!
//! Clients send commands to an `item`, whose events start sagas. Sagas send commands to a `tally`. Both views count the events
//! of both.

use super::saga::sagas;
use super::{Feature, Shape};
use cloudlysis_core::manifest::SourceFile;
use serde_json::Value;

pub(crate) const ITEM: &str = "item";
pub(crate) const TALLY: &str = "tally";
pub(crate) const WEBHOOK: &str = "notice";

/// The view with a row for each id of an aggregate.
pub(crate) const TOTALS: &str = "totals";

/// The view with the address of each item.
pub(crate) const PEOPLE: &str = "people";

/// The view whose program for `erased` needs the row.
pub(crate) const PLACES: &str = "places";
/// The view whose rows have the id of an item, and events of a tally too.
pub(crate) const PROFILES: &str = "profiles";

/// A part of the URL of each call that can meet the troubles of receivers.
pub(crate) const INBOXES: &str = "/inboxes/";
pub(crate) const BROKEN_HOST: &str = "broken.example";
pub(crate) const FAILING_INBOX: &str = "failing";
/// The inbox that would move a call to another path.
pub(crate) const MOVING_INBOX: &str = "..";

/// What operators give as the cause when they let an effect fail that a deployment has made impossible.
pub(crate) const NOT_BUILT: &str = "the request cannot be built";

/// What operators add to a command whose contact has no level.
pub(crate) const CORRECTED_LEVEL: u64 = 2;

/// The streams show how their instances have finished, or which of their messages came first.
pub(crate) const RACING_SAGAS: [&str; 4] = ["dues", "trial", "locker", "permit"];

/// The saga that `erased` starts, and its descendants. Their instances have the id of the item.
pub(crate) const REMOVALS: [&str; 3] = ["removal", "removal_part", "removal_step"];

/// The saga that operators restart from its steps.
pub(crate) const RETAKE: &str = "retake";
/// The response to a call loses its body if the `order` of the call ends with this text.
pub(crate) const LOSES_BODY: &str = "/retake/lost";

const APP: &str = "app: generated\negress: ['127.0.0.1:7070', 'healthy.example:80', 'broken.example:80']\n";

/// Without it, the payloads that start sagas have no type.
const SCHEMAS: &str = "\
schemas:
  commands:
    open:
      type: object
      required: [id, path, luck, email]
      properties: { id: { type: string }, path: { type: string }, luck: { type: integer }, email: { type: string }, again: { type: string } }
";

pub(super) const UNIQUE_LABEL: &str = "unique: { label: state.label }\n";
const PERSONAL_EMAIL: &str = "personal: [email]\n";

pub(crate) const WITH_SPARE_CHILD: &str = "receipt";

/// A manifest that is the same in each application that has it.
macro_rules! fixed {
    ($path:literal) => {
        file($path, include_str!(concat!("../../generated/", $path)))
    };
}

/// A saga that gets the address of an item from one step, and none of its events.
fn fetching_saga(name: &str, work: &str, [done, failed]: [&str; 2]) -> SourceFile {
    let text = format!(
        "\
saga: {name}
starts_on: [tally.asked]
correlate: {{ tally.asked: event.aggregate_id }}
on_event:
  tally.asked: {{ work: [{{ name: get, {work} }}] }}
  get.{done}: {{ set: {{ got: = event.payload }}, complete: true }}
  get.{failed}: {{ complete: true }}
"
    );
    file(&format!("sagas/{name}.yaml"), &text)
}

/// The other paths of an address: into a row, into the job of an earlier run, and into sagas by a reply, a row, a state and the
/// result of a child.
fn paths_of_addresses(shape: &Shape) -> Vec<SourceFile> {
    let by_reply = "command: { aggregate: item, id: = event.aggregate_id, name: tell }";
    let mut files =
        vec![fixed!("projections/people.yaml"), fetching_saga("by_reply", by_reply, ["accepted", "refused"])];

    if shape.has(Feature::ErasedPrograms) {
        files.push(fixed!("projections/visits.yaml"));
        files.push(fixed!("projections/places.yaml"));
        files.push(fixed!("projections/profiles.yaml"));
        files.push(fixed!("projections/kept.yaml"));
    }
    if shape.has(Feature::Removals) {
        files.push(fixed!("sagas/removal.yaml"));
        files.extend([fixed!("sagas/removal_part.yaml"), fixed!("sagas/removal_step.yaml")]);
    }
    if shape.has(Feature::RowReads) {
        let work = "read: { view: people, id: = event.aggregate_id }";
        files.push(fetching_saga("by_row", work, ["succeeded", "failed"]));
    }
    if shape.has(Feature::StateReads) && shape.has(Feature::Children) {
        let work = "saga: { name: by_state, payload: { id: = event.aggregate_id } }";
        files.push(fetching_saga("by_result", work, ["succeeded", "failed"]));
        files.push(fixed!("sagas/by_state.yaml"));
    }
    if shape.has(Feature::ManyRuns) && shape.has(Feature::Jobs) {
        files.push(fixed!("sagas/by_earlier_run.yaml"));
    }
    files
}

/// All manifests but those of the payments. A later edition has other sagas and views, which write its number.
pub fn files(shape: &Shape, edition: u8) -> Vec<SourceFile> {
    let unique = if shape.has(Feature::UniqueValues) { UNIQUE_LABEL } else { "" };
    let personal = if shape.has(Feature::Erasures) { PERSONAL_EMAIL } else { "" };
    let schemas = if shape.rng_of("schemas").one_in(4) { "" } else { SCHEMAS };
    let can_fail = shape.has(Feature::ViewErrors);

    let mut item = fixed!("aggregates/item.yaml");
    item.text.extend([unique, personal, schemas]);

    let mut files = vec![
        file("app.yaml", APP),
        item,
        fixed!("aggregates/tally.yaml"),
        view(TOTALS, "event.aggregate_id", edition, can_fail),
        view("sums", "\"'all'\"", 1, false),
    ];

    let job = if shape.has(Feature::JobLimits) {
        fixed!("effects/limited_job.yaml")
    } else {
        fixed!("effects/job.yaml")
    };
    let optional = [
        (Feature::Effects, effect(shape, "call", "payments/charges", "at_least_once")),
        (Feature::SingleCalls, effect(shape, "single_call", "mail/receipts", "at_most_once")),
        (Feature::Jobs, job),
        (Feature::Webhooks, fixed!("webhooks/notice.yaml")),
        (Feature::Schedules, fixed!("schedules/rounds.yaml")),
    ];
    files.extend(optional.into_iter().filter(|(feature, _)| shape.has(*feature)).map(|(_, file)| file));

    if shape.has(Feature::SpareChild) && shape.has(Feature::Effects) {
        files.push(fixed!("sagas/receipt.yaml"));
        files.push(fixed!("sagas/spare.yaml"));
    }
    if shape.has(Feature::Races) && shape.has(Feature::Effects) {
        files.extend([fixed!("sagas/dues.yaml"), fixed!("sagas/trial.yaml")]);
        files.extend([fixed!("sagas/locker.yaml"), fixed!("sagas/permit.yaml")]);
    }
    if shape.has(Feature::Restarts) && shape.has(Feature::Effects) {
        files.push(fixed!("sagas/retake.yaml"));
    }
    if shape.has(Feature::Erasures) {
        files.extend(paths_of_addresses(shape));
    }
    if shape.has(Feature::ForRows) && shape.has(Feature::RowReads) {
        files.push(fixed!("sagas/census.yaml"));
    }
    for saga in sagas(shape) {
        files.push(file(&format!("sagas/{}.yaml", saga.name), &as_yaml(&saga.manifest(edition))));
    }
    files
}

/// The manifests of the sagas as one text, for the report of a failure.
pub fn text_of_sagas(shape: &Shape) -> String {
    Vec::from_iter(sagas(shape).iter().map(|saga| as_yaml(&saga.manifest(1)))).join("---\n")
}

pub(super) fn file(path: &str, text: &str) -> SourceFile {
    SourceFile { path: path.to_owned(), text: text.to_owned() }
}

/// With `can_fail`, it divides by zero on the second event of each aggregate.
fn view(name: &str, row_id: &str, edition: u8, can_fail: bool) -> SourceFile {
    let one = if can_fail { "(event.version - 2) / (event.version - 2)" } else { "1" };
    let count = format!("'= (view == null ? 0 : view.count) + {one}'");
    let program =
        format!("{{ view_id: {row_id}, project: {{ view: {{ count: {count}, edition: {edition} }} }} }}");

    let text = format!("projection: {name}\non:\n  item.opened: {program}\n  tally.recorded: {program}\n");
    file(&format!("projections/{name}.yaml"), &text)
}

fn effect(shape: &Shape, name: &str, path: &str, delivery: &str) -> SourceFile {
    let url = if shape.has(Feature::Receivers) {
        let host = "command.payload.?host.orValue('healthy.example')";
        let inbox = "urlEncode(command.payload.?inbox.orValue('front desk'))";
        format!("= 'http://' + {host} + '{INBOXES}' + {inbox} + '/{path}'")
    } else {
        format!("http://127.0.0.1:7070/{path}")
    };

    let text = format!(
        "\
effect: {name}
http:
  method: POST
  url: {url}
  headers: {{ x-tenant-id: = command.tenant_id }}
  body: {{ order: = command.payload.by, card: \"= command.payload.fails ? 'declined' : 'valid'\" }}
delivery: {delivery}
timeout_ms: 1000
retry: {{ backoff_ms: 50, backoff_ms_max: 1000 }}
"
    );
    file(&format!("effects/{name}.yaml"), &text)
}

/// A manifest with one line for each trigger. JSON is valid YAML.
pub(super) fn as_yaml(manifest: &Value) -> String {
    let mut text = String::new();
    for (field, value) in manifest.as_object().into_iter().flatten() {
        let Some(entries) = value.as_object().filter(|entries| !entries.is_empty()) else {
            text.push_str(&format!("{field}: {value}\n"));
            continue;
        };

        text.push_str(&format!("{field}:\n"));
        text.extend(entries.iter().map(|(key, entry)| format!("  {key}: {entry}\n")));
    }
    text
}
