//! A scenario as a test in `tests/*.yaml`. Services, rules and `given` come from its simulation.
//!
//! ```yaml
//! - test: nothing is charged for a cancelled order
//!   simulation: orders
//!   requests:
//!     - { command: order.place, id: o-1, tenant: acme, then: [{ command: order.cancel, id: o-1, after: 5ms }] }
//!   faults:
//!     - { fault: response_lost, request: checkout/o-1/charge, attempt: 1, tenant: acme }
//!     - { fault: crash_after_commit, node: runner, at: 12ms, for: 2s }
//! ```

use super::Simulation;
use super::format::{duration_field, list, literal_message, text_field};
use super::scenario::{
    Attempt, BrokerFault, Fault, FaultKind, REQUESTS_MAX, Request, RequestFault, Scenario, Start,
};
use super::story::{Story, duration_text};
use crate::cluster::{NodeFault, NodeId};
use crate::flow::whole_line;
use crate::format::{first_byte, names};
use crate::named::Named as _;
use cloudlysis_core::manifest::App;
use cloudlysis_core::program::reader::{Fields, Reader};
use cloudlysis_core::source::yaml::{Node, Span};
use cloudlysis_core::wire::id::{Name, TenantId};

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct SavedScenario {
    pub(crate) simulation: String,
    /// The position of the simulation's name.
    pub(crate) span: Span,
    scenario: Scenario,
}

impl SavedScenario {
    /// Reads the other fields of a test that has the field `simulation`.
    pub(crate) fn read(
        simulation: &Node,
        mut fields: Fields<'_>,
        app: &App,
        reader: &mut Reader<'_>,
    ) -> Option<Self> {
        let mut scenario = Scenario::default();
        for node in list(fields.optional("requests"), reader) {
            read_request(node, Start::Beginning, &mut scenario.requests, app, reader);
        }
        scenario.faults = list(fields.optional("faults"), reader)
            .iter()
            .filter_map(|node| read_fault(node, reader))
            .collect();
        fields.finish(reader);

        if scenario.requests.len() as u64 > REQUESTS_MAX {
            reader.error(simulation.span, format!("`requests` has more than {REQUESTS_MAX} items"), None);
        }
        Some(Self { simulation: reader.text(simulation)?, span: simulation.span, scenario })
    }

    fn find<'s>(&self, simulations: &'s [Simulation]) -> Option<&'s Simulation> {
        simulations.iter().find(|simulation| simulation.name == self.simulation)
    }

    /// Checks that its simulation exists, and has its tenants and requests.
    pub(crate) fn check(&self, simulations: &[Simulation], reader: &mut Reader<'_>) {
        let name = &self.simulation;
        let Some(simulation) = self.find(simulations) else {
            let known = simulations.iter().map(|simulation| simulation.name.as_str());
            return names::unknown(format!("unknown simulation `{name}`"), name, known, self.span, reader);
        };

        let mut tenants: Vec<&TenantId> =
            self.scenario.requests.iter().map(|request| &request.tenant).collect();
        for fault in &self.scenario.faults {
            let FaultKind::Request { attempt, .. } = &fault.kind else { continue };
            tenants.push(&attempt.tenant);
            if !is_known_request(&attempt.request, &simulation.app) {
                let message = format!("`request: {}` does not exist in the application", attempt.request);
                let help = "write `SAGA/ID/STEP`, `AGGREGATE/ID/COMMAND` or an effect".to_owned();
                reader.error(self.span, message, Some(help));
            }
        }

        if let Some(tenant) = tenants.into_iter().find(|tenant| !simulation.tenants.contains(tenant)) {
            let help = "each `tenant` of this test must be in `tenants` of the simulation".to_owned();
            reader.error(
                self.span,
                format!("simulation `{name}` has no tenant `{}`", tenant.token()),
                Some(help),
            );
        }
    }

    /// The story of the world, if something does not hold in it.
    pub(crate) fn run(&self, simulations: &[Simulation]) -> Option<Story> {
        let story = self.find(simulations)?.tell(&self.scenario);
        if story.violation.is_some() { Some(story) } else { None }
    }
}

/// Whether the application has the step, command or effect that a fault names. A fault for a step that was renamed would
/// never happen, and its test would check nothing.
fn is_known_request(request: &str, app: &App) -> bool {
    let name = |text: Option<&str>| Name::parse(text?).ok();
    let Some((first, last)) = name(request.split('/').next()).zip(name(request.rsplit('/').next())) else {
        return false;
    };
    if !request.contains('/') {
        return app.effects.contains_key(&first);
    }
    app.sagas.get(&first).is_some_and(|def| def.outcomes_of(&last).is_some())
        || app.aggregates.get(&first).is_some_and(|def| def.commands.contains_key(&last))
}

fn read_tenant(fields: &mut Fields<'_>, reader: &mut Reader<'_>) -> TenantId {
    fields
        .optional("tenant")
        .and_then(|node| names::tenant(node, reader))
        .unwrap_or_else(TenantId::default_tenant)
}

/// Appends a request to `requests`, and then those that follow it.
fn read_request(node: &Node, start: Start, requests: &mut Vec<Request>, app: &App, reader: &mut Reader<'_>) {
    let mut fields = Fields::of(node, "request", reader);
    let message = literal_message(node, &mut fields, app, reader);
    let tenant = match start.parent() {
        Some(parent) => requests[parent].tenant.clone(),
        None => read_tenant(&mut fields, reader),
    };
    let after_ms = duration_field("after", &mut fields, reader).unwrap_or(0);
    let then = list(fields.optional("then"), reader);
    fields.finish(reader);

    let Some(message) = message else { return };
    let accepted = Start::Accepted(requests.len());
    requests.push(Request { tenant, message, start, after_ms });
    then.iter().for_each(|node| read_request(node, accepted, requests, app, reader));
}

/// Reads one item of `faults`. Its name tells whether it hits a request, a node or the broker, and so which fields it has.
fn read_fault(node: &Node, reader: &mut Reader<'_>) -> Option<Fault> {
    let mut fields = Fields::of(node, "fault", reader);
    let name = text_field("fault", &mut fields, reader)?;

    let kind = if let Some(fault) = RequestFault::parse(&name) {
        let request = text_field("request", &mut fields, reader)?;
        let nth = fields.optional("attempt").map_or(Some(1), |node| reader.integer(node, 1, 1_000_000))?;
        FaultKind::Request {
            attempt: Attempt { tenant: read_tenant(&mut fields, reader), request, nth },
            fault,
        }
    } else if let Some(fault) = NodeFault::parse(&name) {
        let field = fields.required("node", reader)?;
        let node = names::one_of("node", field, reader)?;
        if fault == NodeFault::Takeover && node != NodeId::Runner {
            reader.error(field.span, "only a `runner` has a `takeover`".into(), None);
        }
        FaultKind::Node { at_ms: duration_field("at", &mut fields, reader).unwrap_or(0), node, fault }
    } else if let Some(fault) = BrokerFault::parse(&name) {
        FaultKind::Broker { at_ms: duration_field("at", &mut fields, reader).unwrap_or(0), fault }
    } else {
        let known = RequestFault::names().chain(NodeFault::names()).chain(BrokerFault::names());
        names::unknown(format!("unknown fault `{name}`"), &name, known, first_byte(node), reader);
        return None;
    };

    let for_ms = duration_field("for", &mut fields, reader).unwrap_or(0);
    fields.finish(reader);
    Some(Fault { kind, for_ms })
}

/// The text of a test file.
pub(super) fn write(title: &str, simulation: &str, scenario: &Scenario) -> String {
    let mut out = format!("- test: {}\n  simulation: {}\n", quoted(title), quoted(simulation));
    write_requests(scenario, None, "  ", &mut out);

    if !scenario.faults.is_empty() {
        out.push_str("  faults:\n");
    }
    for fault in &scenario.faults {
        out.push_str(&format!("    - {{ {} }}\n", fault_fields(fault).join(", ")));
    }
    out
}

fn fault_fields(fault: &Fault) -> Vec<String> {
    let mut fields = Vec::new();
    match &fault.kind {
        FaultKind::Node { at_ms, node, fault } => {
            fields.push(format!("fault: {}", fault.name()));
            fields.push(format!("node: {}", node.name()));
            fields.push(format!("at: {}", duration_text(*at_ms)));
        }
        FaultKind::Broker { at_ms, fault } => {
            fields.push(format!("fault: {}", fault.name()));
            fields.push(format!("at: {}", duration_text(*at_ms)));
        }
        FaultKind::Request { attempt, fault } => {
            fields.push(format!("fault: {}", fault.name()));
            fields.push(format!("request: {}", quoted(&attempt.request)));
            fields.push(format!("attempt: {}", attempt.nth));
            fields.extend(tenant_field(&attempt.tenant));
        }
    }

    if fault.for_ms > 0 {
        fields.push(format!("for: {}", duration_text(fault.for_ms)));
    }
    fields
}

/// Writes the requests that follow `parent`, each with its own followers.
fn write_requests(scenario: &Scenario, parent: Option<usize>, indent: &str, out: &mut String) {
    let requests =
        scenario.requests.iter().enumerate().filter(|(_, request)| request.start.parent() == parent);
    for (nth, (at, Request { tenant, message, after_ms, .. })) in requests.enumerate() {
        if nth == 0 {
            out.push_str(&format!("{indent}{}:\n", if parent.is_some() { "then" } else { "requests" }));
        }

        let of = &message.of;
        out.push_str(&format!("{indent}  - {}: {}.{}\n", of.kind.name(), of.owner, of.name));
        let fields = [
            Some(format!("id: {}", quoted(message.id.as_str()))),
            // A request that follows another one has its tenant.
            if parent.is_none() { tenant_field(tenant) } else { None },
            (*after_ms > 0).then(|| format!("after: {}", duration_text(*after_ms))),
            message.caller.as_deref().map(|caller| format!("caller: {}", quoted(caller))),
            (!message.payload.is_null()).then(|| format!("payload: {}", whole_line(&message.payload))),
        ];
        for field in fields.into_iter().flatten() {
            out.push_str(&format!("{indent}    {field}\n"));
        }

        write_requests(scenario, Some(at), &format!("{indent}    "), out);
    }
}

fn tenant_field(tenant: &TenantId) -> Option<String> {
    (*tenant != TenantId::default_tenant()).then(|| format!("tenant: {}", quoted(tenant.as_str())))
}

fn quoted(text: &str) -> String {
    whole_line(&text.into())
}
