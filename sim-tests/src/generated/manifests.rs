//! The manifests of a generated application. Only its sagas are random; the other files are what their steps use.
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

const APP: &str = "app: generated\negress: ['127.0.0.1:7070']\n";

const ITEM_MANIFEST: &str = "\
aggregate: item
initial_state: { label: null, email: null }
commands:
  open: { events: [{ type: opened, payload: = command.payload }] }
  touch: { events: [{ type: touched }] }
  forget: { erase: true }
  tell: { events: [{ type: told }], reply: { email: = state.email } }
  label: { events: [{ type: labelled, payload: = command.payload }] }
events:
  opened: { set: { is_open: true, email: = event.payload.email } }
  told: {}
  touched: { set: { is_touched: true } }
  labelled: { set: { label: = event.payload.label } }
";

const UNIQUE_LABEL: &str = "unique: { label: state.label }\n";
const PERSONAL_EMAIL: &str = "personal: [email]\n";

const TALLY_MANIFEST: &str = "\
aggregate: tally
initial_state: { count: 0 }
commands:
  record:
    - { when: command.payload.fails, refusal: { code: unlucky, message: this step fails } }
    - { events: [{ type: recorded, payload: = command.payload }], reply: { count: = state.count } }
  ask: { events: [{ type: asked }] }
events:
  asked: {}
  recorded: { set: { count: = state.count + 1 } }
";

const JOB_MANIFEST: &str = "\
effect: job
worker: { heartbeat: 1s, timeout: 4s }
retry: { backoff_ms: 50, backoff_ms_max: 1000 }
";

const WEBHOOK_MANIFEST: &str = "\
webhook: notice
verify: { scheme: standard_webhooks, secret: '${secret:key}' }
cases: [{ command: { aggregate: item, id: = body.id, name: touch } }]
";

/// The oracle of schedules knows its names and its times.
const SCHEDULE_MANIFEST: &str = "\
schedule: rounds
every: 5s
tenants: [t1]
saga: { name: round, payload: { id: e0, path: = occurrence.id, luck: 1, email: null } }
overlap: skip
catch_up: { policy: all, window: 20s, occurrences_max: 3 }
";

pub(crate) const WITH_SPARE_CHILD: &str = "receipt";

/// Its last command shows that it has not started the child.
const WITH_SPARE_CHILD_MANIFEST: &str = "\
saga: receipt
starts_on: [item.opened]
correlate: { item.opened: event.aggregate_id }
on_event:
  item.opened:
    - when: state == null
      set: { id: = event.aggregate_id, by: \"= event.payload.path + '/receipt'\" }
      work: [{ name: send, effect: { name: call, payload: { by: \"= event.payload.path + '/receipt'\", fails: false } } }]
  send.succeeded:
    work: [{ name: note, command: { aggregate: tally, id: = state.id, name: record, payload: { by: = state.by, fails: false } } }]
  note.accepted: { complete: true }
  send.failed: { work: [{ name: escalate, saga: { name: spare } }] }
  escalate.succeeded: { complete: true }
  escalate.failed: { complete: true }
";

const SPARE_CHILD_MANIFEST: &str = "\
saga: spare
starts_on: [parent.started]
on_event: { parent.started: { complete: true } }
";

/// Each row matches, and its command changes it.
const FOR_ROWS_MANIFEST: &str = "\
saga: census
starts_on: [item.opened]
correlate: { item.opened: event.aggregate_id }
on_event:
  item.opened:
    - when: state == null
      set: { id: = event.aggregate_id }
      work:
        - name: visit
          for_rows: { total: { view: totals, filter: count >= $least, with: { least: 1 } } }
          at_once: 2
          command:
            aggregate: tally
            id: = total.id
            name: record
            payload: { by: = event.payload.path + '/census/' + total.id, fails: = total.id == 'e1' }
  visit.finished: { complete: true }
";

const PEOPLE_MANIFEST: &str = "\
projection: people
indexes: { by_words: ['words(email)'] }
on: { item.opened: { view_id: event.aggregate_id, project: { view: { email: = event.payload.email } } } }
";

/// It is the child of `by_result`.
const BY_STATE_MANIFEST: &str = "\
saga: by_state
starts_on: [parent.started]
on_event:
  parent.started: { set: { id: = event.payload.id }, work: [{ name: get, read: { aggregate: item, id: = event.payload.id } }] }
  get.succeeded: { result: = event.payload, complete: true }
  get.failed: { complete: true }
";

/// The erasure begins its next run, perhaps while the job of the last one is open.
const BY_EARLIER_RUN_MANIFEST: &str = "\
saga: by_earlier_run
runs: many
starts_on: [item.opened, item.erased]
correlate: { item.opened: event.aggregate_id, item.erased: event.aggregate_id }
on_event:
  item.opened:
    work: [{ name: greet, effect: { name: job, payload: { by: \"= event.payload.path + '/greet'\", fails: false, email: = event.payload.email } } }]
    timers: [{ name: end, after: 50ms }]
  end.fired: { complete: true }
  item.erased: { complete: true }
";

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
    let mut files = vec![
        file("projections/people.yaml", PEOPLE_MANIFEST),
        fetching_saga("by_reply", by_reply, ["accepted", "refused"]),
    ];

    if shape.has(Feature::RowReads) {
        let work = "read: { view: people, id: = event.aggregate_id }";
        files.push(fetching_saga("by_row", work, ["succeeded", "failed"]));
    }
    if shape.has(Feature::StateReads) && shape.has(Feature::Children) {
        let work = "saga: { name: by_state, payload: { id: = event.aggregate_id } }";
        files.push(fetching_saga("by_result", work, ["succeeded", "failed"]));
        files.push(file("sagas/by_state.yaml", BY_STATE_MANIFEST));
    }
    if shape.has(Feature::ManyRuns) && shape.has(Feature::Jobs) {
        files.push(file("sagas/by_earlier_run.yaml", BY_EARLIER_RUN_MANIFEST));
    }
    files
}

/// All manifests. A later edition has other sagas and views, which write its number.
#[must_use]
pub fn files(shape: &Shape, edition: u8) -> Vec<SourceFile> {
    let unique = if shape.has(Feature::UniqueValues) { UNIQUE_LABEL } else { "" };
    let personal = if shape.has(Feature::Erasures) { PERSONAL_EMAIL } else { "" };
    // The oracle of views does not know how an erasure removes dead letters.
    let failing: &[&str] = match (shape.has(Feature::ViewErrors), shape.has(Feature::Erasures)) {
        (false, _) => &[],
        (true, true) => &[TALLY],
        (true, false) => &[ITEM, TALLY],
    };

    let mut files = vec![
        file("app.yaml", APP),
        file("aggregates/item.yaml", &[ITEM_MANIFEST, unique, personal].concat()),
        file("aggregates/tally.yaml", TALLY_MANIFEST),
        view(TOTALS, "event.aggregate_id", edition, failing),
        view("sums", "\"'all'\"", 1, &[]),
    ];

    let optional = [
        (Feature::Effects, effect("call", "payments/charges", "at_least_once")),
        (Feature::SingleCalls, effect("single_call", "mail/receipts", "at_most_once")),
        (Feature::Jobs, file("effects/job.yaml", JOB_MANIFEST)),
        (Feature::Webhooks, file("webhooks/notice.yaml", WEBHOOK_MANIFEST)),
        (Feature::Schedules, file("schedules/rounds.yaml", SCHEDULE_MANIFEST)),
    ];
    files.extend(optional.into_iter().filter(|(feature, _)| shape.has(*feature)).map(|(_, file)| file));

    if shape.has(Feature::SpareChild) && shape.has(Feature::Effects) {
        files.push(file("sagas/receipt.yaml", WITH_SPARE_CHILD_MANIFEST));
        files.push(file("sagas/spare.yaml", SPARE_CHILD_MANIFEST));
    }
    if shape.has(Feature::Erasures) {
        files.extend(paths_of_addresses(shape));
    }
    if shape.has(Feature::ForRows) && shape.has(Feature::RowReads) {
        files.push(file("sagas/census.yaml", FOR_ROWS_MANIFEST));
    }
    for saga in sagas(shape) {
        files.push(file(&format!("sagas/{}.yaml", saga.name), &as_yaml(&saga.manifest(edition))));
    }
    files
}

/// The manifests of the sagas as one text, for the report of a failure.
#[must_use]
pub fn text_of_sagas(shape: &Shape) -> String {
    Vec::from_iter(sagas(shape).iter().map(|saga| as_yaml(&saga.manifest(1)))).join("---\n")
}

fn file(path: &str, text: &str) -> SourceFile {
    SourceFile { path: path.to_owned(), text: text.to_owned() }
}

/// `failing` has the aggregate types on whose second event it divides by zero.
fn view(name: &str, row_id: &str, edition: u8, failing: &[&str]) -> SourceFile {
    let [of_item, of_tally] = [ITEM, TALLY].map(|kind| {
        let one = if failing.contains(&kind) { "(event.version - 2) / (event.version - 2)" } else { "1" };
        let count = format!("'= (view == null ? 0 : view.count) + {one}'");
        format!("{{ view_id: {row_id}, project: {{ view: {{ count: {count}, edition: {edition} }} }} }}")
    });

    let text = format!("projection: {name}\non:\n  item.opened: {of_item}\n  tally.recorded: {of_tally}\n");
    file(&format!("projections/{name}.yaml"), &text)
}

fn effect(name: &str, path: &str, delivery: &str) -> SourceFile {
    let text = format!(
        "\
effect: {name}
http:
  method: POST
  url: http://127.0.0.1:7070/{path}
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
fn as_yaml(manifest: &Value) -> String {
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
