//! A test as it is read from a test file: what it does, and what it expects.
//!
//! ```yaml
//! - test: a booking that nobody confirms in time is refunded
//!   tenant: seaside                        # default: the default tenant
//!   at: 2026-06-01T10:00:00Z               # when the test begins
//!   given:                                 # what happened before: events and commands
//!     - { event: room.opened, id: r-1, payload: { number: 12 } }
//!   effects:                               # how services answer, by effect; a list answers one call after the other
//!     charge: { succeeded: { charge: c-1 } }
//!     refund: [{ status: 503 }, { succeeded: {} }]
//!   steps:                                 # or one step at the level of `test`
//!     - command: booking.book              # or event, signal, schedule, wait, until
//!       id: b-1
//!       payload: { room: r-1 }
//!       then: { events: [{ event: booking.booked, id: b-1 }] }
//! ```
//!
//! A file is a list of tests. All errors of a file are reported, with their positions and a proposal. Names of aggregates,
//! commands, events, views, sagas and effects must exist in the application.
//!
//! Limits: a file has at most 1 MiB, like a manifest; a test at most [`STEPS_MAX`] steps.

#[cfg(test)]
mod tests;

use crate::format::responses::{self, Responses};
use crate::format::{BEGINS_AT, Step, first_byte, names, step};
use crate::simulation::SavedScenario;
use cloudlysis_core::Wall;
use cloudlysis_core::manifest::{App, Diagnostic, SourceFile};
use cloudlysis_core::program::reader::{Fields, Reader};
use cloudlysis_core::source::yaml::{self, Node, Span, Yaml};
use cloudlysis_core::wire::id::{Name, TenantId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The largest number of steps in one test, and of events and commands before it.
pub(crate) const STEPS_MAX: usize = 10_000;

/// A test of an application.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Test {
    pub(crate) name: String,
    /// The position of its name.
    pub(crate) span: Span,
    pub(crate) tenant: TenantId,
    pub(crate) at: Wall,
    pub(crate) given: Vec<Step>,
    pub(crate) responses: Arc<BTreeMap<Name, Responses>>,
    pub(crate) steps: Vec<Step>,
    /// Instead of steps: a world of a simulation.
    pub(crate) saved: Option<SavedScenario>,
}

/// Reads the tests of a file. Errors are added to `errors`.
pub(crate) fn read(file: &SourceFile, app: &App, errors: &mut Vec<Diagnostic>) -> Vec<Test> {
    let root = match yaml::parse(&file.path, &file.text) {
        Ok(root) => root,
        Err(error) => {
            errors.push(*error);
            return Vec::new();
        }
    };

    let mut reader = Reader::new(&file.path, errors);
    if !matches!(root.value, Yaml::List(_)) {
        let help = "begin each test with `- test: what it shows`".to_owned();
        reader.error(
            first_byte(&root),
            format!("expected a list of tests, found {}", root.kind()),
            Some(help),
        );
        return Vec::new();
    }

    reader.items(&root).iter().filter_map(|node| Test::read(node, app, &mut reader)).collect()
}

impl Test {
    fn read(node: &Node, app: &App, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "test", reader);

        // `Fields::of` has reported this already.
        if !matches!(node.value, Yaml::Map(_)) {
            return None;
        }
        let name_node = fields.required("test", reader);
        if let Some(simulation) = fields.optional("simulation") {
            let saved = SavedScenario::read(simulation, fields, app, reader);
            return Some(Self::of_simulation(reader.text(name_node?)?, name_node?.span, saved?));
        }

        let tenant = fields.optional("tenant");
        let at = fields.optional("at");
        let given = fields.optional("given");
        let effects = fields.optional("effects");
        let steps_node = fields.optional("steps");
        let single = step::Parts::of(&mut fields);
        fields.finish(reader);

        let name = name_node.and_then(|node| reader.text(node));
        let tenant = tenant.map_or(Some(TenantId::default_tenant()), |node| names::tenant(node, reader));
        let at = at.map_or(Some(BEGINS_AT), |node| step::time(node, reader));
        let given = read_steps(given, |node, reader| Step::read_given(node, app, reader), reader);
        let responses = effects.map(|node| responses::read(node, app, reader)).unwrap_or_default();
        let steps = match steps_node {
            Some(steps) => {
                if let Some(key) = single.first_key(node) {
                    let help = "move it into `steps`, or remove `steps`".to_owned();
                    reader.error(key, "a test has either `steps` or one step of its own".into(), Some(help));
                }
                read_steps(Some(steps), |node, reader| Step::read(node, app, reader), reader)
            }
            None => single.read(node, app, reader).into_iter().collect(),
        };

        Some(Self {
            name: name?,
            span: name_node?.span,
            tenant: tenant?,
            at: at?,
            given,
            responses: Arc::new(responses),
            steps,
            saved: None,
        })
    }

    fn of_simulation(name: String, span: Span, saved: SavedScenario) -> Self {
        Self {
            name,
            span,
            tenant: TenantId::default_tenant(),
            at: BEGINS_AT,
            given: Vec::new(),
            responses: Arc::default(),
            steps: Vec::new(),
            saved: Some(saved),
        }
    }
}

fn read_steps(
    node: Option<&Node>,
    mut read: impl FnMut(&Node, &mut Reader<'_>) -> Option<Step>,
    reader: &mut Reader<'_>,
) -> Vec<Step> {
    let Some(node) = node else { return Vec::new() };
    let items = reader.items(node);
    if items.len() > STEPS_MAX {
        let help = "write several tests".to_owned();
        reader.error(
            first_byte(node),
            format!("{} items; at most {STEPS_MAX} are allowed", items.len()),
            Some(help),
        );
        return Vec::new();
    }
    items.iter().filter_map(|item| read(item, reader)).collect()
}
