//! The format of `simulation/*.yaml`. `docs/guides/simulate.md` describes each field.
//!
//! A file changes the simulation that is derived from the manifests. All its errors are reported, with their positions.

mod clients;
mod mistakes;
mod rules;
mod services;

pub(super) use clients::{Choice, Client, Id, Payload, literal_message};
pub use mistakes::{Mistake, PlantError};
pub(super) use rules::{Collection, QUERIES, Rule, When};
pub(super) use services::Service;

use super::Simulation;
use super::scenario::REQUESTS_MAX;
use crate::format::{first_byte, names, step};
use cloudlysis_core::CollectTree;
use cloudlysis_core::manifest::{App, Diagnostic, SourceFile};
use cloudlysis_core::program::reader::{Fields, Reader};
use cloudlysis_core::source::yaml::{self, Node, Yaml};
use cloudlysis_core::wire::id::{Name, TenantId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const TENANTS_MAX: usize = 100;
/// An effect is retried for 23 hours, and a slow call must end before that.
const OUTAGE_MS_MAX: u64 = 12 * 3_600_000;

/// Exceptions from the built-in checks.
#[derive(Clone, Debug, Default)]
pub(super) struct Allowed {
    /// Sagas whose instances may wait for ever.
    pub(super) waiting: BTreeSet<Name>,
    /// Sagas whose finished instances may ignore start events.
    pub(super) ignored_starts: BTreeSet<Name>,
    /// Effects that need no compensation.
    pub(super) not_undone: BTreeSet<Name>,
    /// Effects that may be carried out twice.
    pub(super) repeated: BTreeSet<Name>,
    /// Aggregates, views and sagas that may keep personal data after its erasure.
    pub(super) kept: BTreeSet<Name>,
}

impl Allowed {
    /// What one of the two allows.
    pub(super) fn or(&self, other: &Self) -> Self {
        Self {
            waiting: &self.waiting | &other.waiting,
            ignored_starts: &self.ignored_starts | &other.ignored_starts,
            not_undone: &self.not_undone | &other.not_undone,
            repeated: &self.repeated | &other.repeated,
            kept: &self.kept | &other.kept,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The longest fault, apart from the next one.
    pub(super) outage_ms: u64,
    /// The longest outage of the runner or of the broker that is meant to outlast timers.
    pub(super) deadline_outage_ms: u64,
    /// How often each schedule fires at the beginning of a world, and again at its end.
    pub(super) occurrences: u64,
    /// A world does not wait for more timers than this for each instance.
    pub(super) timers: u64,
}

/// Reads a file. `others` are the simulations of the files before it. Errors are added to `errors`.
pub(super) fn read(
    file: &SourceFile,
    mut simulation: Simulation,
    others: &[Simulation],
    errors: &mut Vec<Diagnostic>,
) -> Option<Simulation> {
    let mut root = yaml::parse(&file.path, &file.text).map_err(|error| errors.push(*error)).ok()?;
    let reader = &mut Reader::new(&file.path, errors).with_text(&file.text);
    if !matches!(root.value, Yaml::Map(_)) {
        let help = "begin the file with `simulation: NAME`".to_owned();
        reader.error(first_byte(&root), format!("expected a simulation, found {}", root.kind()), Some(help));
        return None;
    }

    let app = &Arc::clone(&simulation.app);
    app.definitions.add_to(&mut root, reader);
    let mut fields = Fields::of(&root, "simulation", reader);

    // `add_to` has read this field.
    fields.allow("define");

    simulation.file = Some(file.path.clone());
    if let Some(node) = fields.required("simulation", reader)
        && let Some(name) = read_name(node, others, reader)
    {
        simulation.name = name;
    }
    if let Some(node) = fields.optional("tenants") {
        simulation.tenants = read_tenants(node, reader);
    }
    simulation.at = fields.optional("at").and_then(|node| step::time(node, reader)).unwrap_or(simulation.at);
    for node in list(fields.optional("given"), reader) {
        let mut fields = Fields::of(node, "request", reader);
        simulation.given.extend(literal_message(node, &mut fields, app, reader));
        fields.finish(reader);
    }

    if let Some(node) = fields.optional("clients") {
        simulation.clients = clients::read(node, None, file, &simulation, reader);

        // The written clients replace the generated ones, and with them the list of what those leave out.
        simulation.not_sent.clear();
    }
    check_request_count(&simulation, &root, reader);

    if let Some(node) = fields.optional("services") {
        services::read(node, &mut simulation.services, file, app, reader);
    }
    simulation.rules = rules::read(&mut fields, file, app, reader);
    if let Some(node) = fields.optional("allow") {
        simulation.allowed = read_allowed(node, app, reader);
    }
    if let Some(node) = fields.optional("limits") {
        read_limits(node, &mut simulation.limits, reader);
    }
    if let Some(node) = fields.optional("mistakes") {
        simulation.mistakes = mistakes::read(node, reader);
    }

    fields.finish(reader);
    Some(simulation)
}

fn read_name(node: &Node, others: &[Simulation], reader: &mut Reader<'_>) -> Option<String> {
    let name = reader.name(node)?.to_string();
    let namesake = others.iter().find(|other| other.name == name);
    if let Some(file) = namesake.and_then(|other| other.file.as_ref()) {
        reader.error(node.span, format!("`{name}` is already defined in {file}"), None);
    }
    Some(name)
}

/// Sorted, and without duplicates.
fn read_tenants(node: &Node, reader: &mut Reader<'_>) -> Vec<TenantId> {
    let items = reader.items(node);
    let tenants: BTreeSet<_> = items.iter().filter_map(|node| names::tenant(node, reader)).collect_tree();
    if !(1..=TENANTS_MAX).contains(&items.len()) {
        reader.error(first_byte(node), format!("`tenants` needs 1 to {TENANTS_MAX} tenants"), None);
    }
    tenants.into_iter().collect()
}

fn check_request_count(simulation: &Simulation, root: &Node, reader: &mut Reader<'_>) {
    let per_tenant = clients::requests_max(&simulation.clients).max(simulation.given.len() as u64);
    if per_tenant.saturating_mul(simulation.tenants.len() as u64) > REQUESTS_MAX {
        let help = "lower `times`, or use fewer tenants: many small worlds find more than a few large ones";
        let span = first_byte(root.field("clients").unwrap_or(root));
        reader.error(
            span,
            format!("a world could have more than {REQUESTS_MAX} requests"),
            Some(help.to_owned()),
        );
    }
}

fn read_allowed(node: &Node, app: &App, reader: &mut Reader<'_>) -> Allowed {
    let mut fields = Fields::of(node, "`allow`", reader);
    let all = app.aggregates.keys().chain(app.projections.keys()).chain(app.sagas.keys());
    let places = all.map(|name| (name.clone(), Arc::new(()))).collect_tree();
    let allowed = Allowed {
        kept: known_names("aggregate, view or saga", fields.optional("kept"), &places, reader),
        waiting: known_names("saga", fields.optional("waiting"), &app.sagas, reader),
        ignored_starts: known_names("saga", fields.optional("ignored_starts"), &app.sagas, reader),
        not_undone: known_names("effect", fields.optional("not_undone"), &app.effects, reader),
        repeated: known_names("effect", fields.optional("repeated"), &app.effects, reader),
    };
    fields.finish(reader);
    allowed
}

fn known_names<D>(
    word: &str,
    node: Option<&Node>,
    defs: &BTreeMap<Name, Arc<D>>,
    reader: &mut Reader<'_>,
) -> BTreeSet<Name> {
    let items = list(node, reader);
    let find = |item: &Node| {
        let (name, _) = names::find(word, &reader.text(item)?, defs, item.span, reader)?;
        Some(name)
    };
    items.iter().filter_map(find).collect_tree()
}

fn read_limits(node: &Node, limits: &mut Limits, reader: &mut Reader<'_>) {
    let mut fields = Fields::of(node, "`limits`", reader);
    if let Some(outage_ms) = duration_field("outage", &mut fields, reader) {
        limits.outage_ms = outage_ms;
        limits.deadline_outage_ms = outage_ms;
    }
    if limits.outage_ms > OUTAGE_MS_MAX {
        reader.error(node.field("outage").unwrap_or(node).span, "`outage` can be at most 12h".into(), None);
    }
    for (name, limit) in [("occurrences", &mut limits.occurrences), ("timers", &mut limits.timers)] {
        *limit = fields.optional(name).and_then(|node| reader.integer(node, 1, 10_000)).unwrap_or(*limit);
    }
    fields.finish(reader);
}

/// The items of a list that may be missing.
pub(super) fn list<'n>(node: Option<&'n Node>, reader: &mut Reader<'_>) -> &'n [Node] {
    node.map(|node| reader.items(node)).unwrap_or_default()
}

/// An optional duration, in milliseconds.
pub(super) fn duration_field(
    name: &'static str,
    fields: &mut Fields<'_>,
    reader: &mut Reader<'_>,
) -> Option<u64> {
    step::duration(name, fields.optional(name)?, reader)
}

/// A required text.
pub(super) fn text_field(
    name: &'static str,
    fields: &mut Fields<'_>,
    reader: &mut Reader<'_>,
) -> Option<String> {
    fields.required(name, reader).and_then(|node| reader.text(node))
}
