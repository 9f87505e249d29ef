//! Divergence: the state of a node after a disaster, compared with the logs that exist then.
//!
//! After a disaster the logs are different, so the oracles that follow them message by message no longer apply. INV-DIV-1
//! remains: if the rows of a node no longer match the logs, the node must have noticed. Each function here returns the first
//! difference. It does not know how a node detects it.

use super::end::COUNT_EFFECT;
use super::logs::subject_of;
use super::outbox::{dead_letters_of_lane, position_of};
use super::responses::Responses;
use super::views::Views;
use super::{Turn, Violation};
use crate::app::Editions;
use crate::node_id::NodeId;
use crate::workload::OrderPlan;
use cloudlysis_core::aggregate::{self, AggregateKey, CommandRow, Record};
use cloudlysis_core::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_core::effect::{LedgerRow, Phase, keys};
use cloudlysis_core::outbox::{Body, Destination, Row};
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas, contract};
use cloudlysis_core::saga::{self, Instance, PendingTimer, WorkState};
use cloudlysis_core::schedules::{self, Running};
use cloudlysis_core::wire::envelope::{EventMessage, GapsAccepted};
use cloudlysis_core::wire::id::{CommandId, Name, TenantId};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::wire::subject::Route;
use cloudlysis_core::{ReadTxn, Table, timers};
use cloudlysis_io_sim::server::SimulatedServer;
use cloudlysis_io_sim::store::{Change, Committed};
use cloudlysis_nats_core::jetstream::StoredMessage;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// No run is long enough for a timer that is due this much after another one.
const MUCH_LATER_MS: u64 = 3_600_000;

/// Messages and commands that left the runner, and that were acknowledged.
#[derive(Clone, Debug, Default)]
pub struct Acknowledged {
    pub messages: BTreeSet<(PlatformStream, String)>,
    /// Accepted commands, by the subject of the aggregate.
    pub commands: BTreeSet<(String, CommandId)>,
}

impl Acknowledged {
    /// Records entries that the runner removed from its outbox, unless they became dead letters: they were acknowledged.
    pub(super) fn on_changes(&mut self, turn: &Turn<'_>, changes: &[Change], responses: &Responses) {
        for change in changes.iter().filter(|change| change.table == Table::Outbox && change.after.is_none())
        {
            let row = change.before.as_deref().and_then(|row| Row::decode(row).ok());
            let Some(Row { entry, .. }) = row.filter(|row| !row.entry.is_local()) else { continue };
            let dead_letters = dead_letters_of_lane(turn, &entry);
            if dead_letters.is_ok_and(|dead_letters| dead_letters.contains_key(&position_of(change))) {
                continue;
            }

            match entry.body {
                Body::Message { stream, subject, .. } => {
                    let stream = match stream {
                        Destination::Commands => PlatformStream::WorkflowCommands,
                        Destination::Events => PlatformStream::WorkflowEvents,
                    };
                    self.messages.insert((stream, subject));
                }
                Body::Command(command) if responses.was_accepted(&command) => {
                    let key = AggregateKey {
                        tenant: command.tenant.clone(),
                        kind: command.aggregate.clone(),
                        id: command.id.clone(),
                    };
                    self.commands.insert((subject_of(&key), command.command_id));
                }
                Body::Command(_) => {}
            }
        }
    }
}

/// An aggregate, computed from the current log.
#[derive(Debug, Default)]
struct Timeline {
    /// The version and the state after each message.
    points: BTreeMap<u64, (u64, Value)>,
    /// The version and the state after a gap that no operator has accepted.
    after_gap: Option<(u64, Value)>,
    commands: BTreeMap<CommandId, (u64, u64)>,
}

/// The logs as they are now.
#[derive(Debug)]
pub struct CurrentLogs {
    timelines: BTreeMap<String, (AggregateKey, Timeline)>,
    subjects: BTreeSet<(PlatformStream, String)>,
    /// The ids of the effect commands, and of the effect results.
    commands: BTreeSet<CommandId>,
    results: BTreeSet<CommandId>,
    first: BTreeMap<PlatformStream, u64>,
    /// The last relevant sequence for a reader of the stream, by stream and aggregate type.
    last: BTreeMap<(PlatformStream, String), u64>,
}

impl CurrentLogs {
    /// Reads the logs. A deleted stream has no messages.
    pub fn read(broker: &SimulatedServer) -> Self {
        let mut logs = Self {
            timelines: BTreeMap::new(),
            subjects: BTreeSet::new(),
            commands: BTreeSet::new(),
            results: BTreeSet::new(),
            first: BTreeMap::new(),
            last: BTreeMap::new(),
        };

        for stream in PlatformStream::ALL {
            let info = broker.engine().and_then(|engine| engine.stream(stream.name()));
            logs.first.insert(stream, info.map_or(0, |info| info.state.first_seq));
            for message in broker.log(stream.name(), 1).unwrap_or_default() {
                logs.add(stream, &message);
            }
        }
        logs
    }

    fn add(&mut self, stream: PlatformStream, message: &StoredMessage) {
        let subject = message.subject.to_string();
        let kind = match Route::parse(&subject) {
            Some(Route::Aggregate { tenant, kind, id }) => {
                let key = AggregateKey { tenant, kind: kind.clone(), id };
                let (_, timeline) =
                    self.timelines.entry(subject.clone()).or_insert_with(|| (key, Timeline::default()));
                timeline.add(&subject, message);
                kind.to_string()
            }
            Some(Route::Effect { command, .. }) => {
                self.commands.insert(command);
                String::new()
            }
            Some(Route::EffectResult { command, .. }) => {
                self.results.insert(command);
                String::new()
            }
            Some(Route::WorkflowEvent { .. }) => String::new(),
            None => return,
        };

        self.last.insert((stream, kind), message.seq);
        self.subjects.insert((stream, subject));
    }

    /// The last relevant sequence for a reader of the stream.
    pub fn last_seq(&self, stream: PlatformStream, kind: &str) -> u64 {
        self.last.get(&(stream, kind.to_owned())).copied().unwrap_or(0)
    }

    fn timeline_of_row(&self, key: &[u8]) -> Option<&Timeline> {
        let row_key = |aggregate: &AggregateKey| {
            aggregate::keys::aggregate(&aggregate.tenant, &aggregate.kind, &aggregate.id)
        };
        self.timelines.values().find(|(aggregate, _)| row_key(aggregate) == key).map(|(_, timeline)| timeline)
    }

    fn command_of_row(&self, key: &[u8]) -> Option<(u64, u64)> {
        self.timelines.values().find_map(|(aggregate, timeline)| {
            let row_key = |id: &CommandId| {
                aggregate::keys::command(&aggregate.tenant, &aggregate.kind, &aggregate.id, id)
            };
            timeline.commands.iter().find(|(id, _)| row_key(id) == key).map(|(_, place)| *place)
        })
    }

    pub fn status_of(&self, order: &OrderPlan) -> Option<String> {
        let (_, timeline) = self.timelines.get(&order_subject(order))?;
        let (_, state) = timeline.points.values().next_back()?;
        Some(state["status"].as_str().unwrap_or_default().to_owned())
    }

    /// The first difference between the rows of an aggregate node and the log.
    pub fn difference_of_aggregate(&self, rows: &Committed<'_>) -> Option<String> {
        let record = first_problem(rows, Table::Aggregate, |key, row| {
            let record = Record::decode(row).ok()?;
            let point =
                self.timeline_of_row(key).and_then(|timeline| timeline.points.get(&record.last_seq)).cloned();
            let is_fresh = (record.version, record.last_seq) == (0, 0);
            let agrees = is_fresh
                || point.as_ref().is_some_and(|point| *point == (record.version, record.state.clone()));
            if agrees { None } else { Some(format!("the row is {record:?}, the log says {point:?}")) }
        });

        record.or_else(|| {
            first_problem(rows, Table::Command, |key, row| {
                let CommandRow { seq, version, .. } = CommandRow::decode(row).ok()?;
                let place = self.command_of_row(key);
                (place != Some((seq, version)))
                    .then(|| format!("the row says {seq}, version {version}; the log {place:?}"))
            })
        })
    }

    /// The first difference between the rows of a runner and the logs.
    pub fn difference_of_runner(
        &self,
        rows: &Committed<'_>,
        acknowledged: &Acknowledged,
        orders: &[OrderPlan],
    ) -> Option<String> {
        self.lost_output(rows, acknowledged)
            .or_else(|| self.saga_without_order(rows, orders))
            .or_else(|| self.effect_without_command(rows, acknowledged))
    }

    /// If a message was applied and is missing only at the start of its stream, it may as well have expired.
    fn may_have_expired(&self, rows: &Committed<'_>, stream: PlatformStream, subject: &str) -> bool {
        self.first.get(&stream).is_some_and(|first| *first > 1) && was_applied(rows, subject)
    }

    /// A message or a command of the runner that was acknowledged, but is not in the logs.
    fn lost_output(&self, rows: &Committed<'_>, acknowledged: &Acknowledged) -> Option<String> {
        let mut lost = acknowledged.messages.difference(&self.subjects);
        if let Some((stream, subject)) =
            lost.find(|(stream, subject)| !self.may_have_expired(rows, *stream, subject))
        {
            return Some(format!("{subject} was published, and {stream} does not hold it"));
        }

        let is_stored = |subject: &str, id: &CommandId| {
            self.timelines.get(subject).is_some_and(|(_, timeline)| timeline.commands.contains_key(id))
        };
        if let Some((subject, id)) =
            acknowledged.commands.iter().find(|(subject, id)| !is_stored(subject, id))
        {
            return Some(format!("{id} was accepted, and {subject} does not hold it"));
        }
        None
    }

    /// A checkout whose order has no event in the log.
    fn saga_without_order(&self, rows: &Committed<'_>, orders: &[OrderPlan]) -> Option<String> {
        let checkout: Name = Name::parse("checkout").expect("a name");
        for order in orders {
            let row = rows.get(Table::Saga, &saga::keys::saga(&order.tenant, &checkout, &order.id));
            if row.ok().flatten().is_some() && !self.timelines.contains_key(&order_subject(order)) {
                return Some(format!("a saga for {:?}, of which nothing is there", order.id));
            }
        }
        None
    }

    /// An effect in the ledger whose command should be in the log, but is not.
    fn effect_without_command(&self, rows: &Committed<'_>, acknowledged: &Acknowledged) -> Option<String> {
        let dispatched_in_commit = dispatched_in_commit(rows);
        first_problem(rows, Table::Effect, |key, row| {
            let (_, command) = keys::parse_effect(key)?;
            // Effects that a schedule dispatches in its own commit are in no log.
            let is_in_no_log = LedgerRow::decode(row).ok()?.effect.as_str() == COUNT_EFFECT;
            if is_in_no_log || dispatched_in_commit.contains(&command) {
                return None;
            }

            let was_requested = |(stream, subject): &(PlatformStream, String)| {
                let Some(Route::Effect { command: id, .. }) = Route::parse(subject) else { return false };
                id == command && self.may_have_expired(rows, *stream, subject)
            };
            if self.commands.contains(&command) || acknowledged.messages.iter().any(was_requested) {
                return None;
            }
            Some(format!("{command} is in the ledger, and was never asked for"))
        })
    }

    /// The first difference between the views of a projection node and the log.
    pub fn difference_of_projection(
        &self,
        rows: Committed<'_>,
        broker: &SimulatedServer,
        now_ns: u64,
    ) -> Option<Violation> {
        let turn = Turn {
            node: NodeId::Projection,
            now_ns,
            was_draining: false,
            broker,
            editions: Editions::of_shop(),
            rows,
            faults: cloudlysis_core::InjectedFaults::NONE,
        };
        Views::new().compare_all(&turn).err()
    }

    /// A saga that waits for something that will never happen, although the disaster does not explain it.
    pub fn stuck_saga(&self, rows: &Committed<'_>) -> Option<String> {
        let mut ledger = BTreeMap::new();
        for (key, row) in rows.table(Table::Effect) {
            if let (Some((_, command)), Ok(row)) = (keys::parse_effect(key), LedgerRow::decode(row)) {
                ledger.insert(command, row);
            }
        }

        first_problem(rows, Table::Saga, |key, row| {
            let instance = Instance::decode(row).ok()?;
            if instance.status.is_final() {
                return None;
            }

            let (tenant, saga, correlation) = saga::keys::parse_saga(key)?;
            let dead_letter_key = DeadLetterKey::instance(&tenant, &saga, &correlation);
            if dead_letter_key.is_some_and(|key| matches!(DeadLetters::find(rows, &key), Ok(Some(_)))) {
                // Its dead letter informs the operators: a message that returned after the disaster does not fit its state.
                return None;
            }

            if !instance.timers.is_empty() {
                let next = next_timer(rows, &tenant, &instance)?;
                return Some(format!("waits for {}: {instance:?}", next.name));
            }
            if self.explains_waiting(&instance, &ledger) { None } else { Some(format!("{instance:?}")) }
        })
    }

    /// Whether the disaster explains why an instance without timers has not finished.
    fn explains_waiting(&self, instance: &Instance, ledger: &BTreeMap<CommandId, LedgerRow>) -> bool {
        let mut in_flight = instance.works.iter().filter(|work| work.state == WorkState::InFlight).peekable();
        if in_flight.peek().is_none() {
            // A compensation was refused, and the saga's definition has no reaction to that. The runbook contains the
            // reconciliation. Sagas that begin afterwards are checked for their final status separately.
            return instance.works.iter().any(|work| work.state == WorkState::NotDone);
        }

        in_flight.any(|work| match ledger.get(&work.id).map(|row| &row.phase) {
            // An effect that was never in a log cannot have been lost with it.
            None | Some(Phase::Settled { .. }) if work.handed_over => false,
            // Its command, or else its result, was lost with the log.
            None => !self.commands.contains(&work.id),
            Some(Phase::Settled { .. }) => !self.results.contains(&work.id),
            Some(Phase::NeedsAttention { .. }) => true,
            Some(Phase::Open | Phase::Started { .. }) => false,
        })
    }
}

/// A timer of the instance that will still fire.
///
/// If a reminder was lost with its log, the step that it would have caused is lost too. So a timer that is due much later may
/// never become relevant.
fn next_timer<'i>(
    rows: &Committed<'_>,
    tenant: &TenantId,
    instance: &'i Instance,
) -> Option<&'i PendingTimer> {
    let is_pending = |timer: &&PendingTimer| {
        matches!(rows.get(Table::Timer, &timers::keys::timer(tenant, &timer.id)), Ok(Some(_)))
    };
    let lost = instance.timers.iter().filter(|timer| !is_pending(timer)).map(|timer| timer.due).max();

    let will_fire =
        |timer: &&PendingTimer| lost.is_none_or(|lost| timer.due.as_ms() < lost.as_ms() + MUCH_LATER_MS);
    instance.timers.iter().filter(is_pending).find(will_fire)
}

impl Timeline {
    /// Applies a message of the log. One that cannot be read or applied, or that repeats a version, changes nothing.
    fn add(&mut self, subject: &str, message: &StoredMessage) {
        let latest = self.after_gap.as_ref().or_else(|| self.points.values().next_back());
        let (version, mut state) = match latest {
            Some((version, state)) => (*version, state.clone()),
            None => (0, Value::Null),
        };

        let headers = message.headers.to_headers();
        let Ok(decoded) = EventMessage::decode(subject, &headers, &message.payload, "oracle") else {
            return;
        };
        let app = &Editions::of_shop().first;
        let Some(definition) = app.aggregates.get(&decoded.aggregate) else { return };
        if decoded.version <= version {
            return;
        }

        if state.is_null() {
            state = definition.initial_state.clone();
        }
        let is_behind_gap = decoded.version > version + 1 || self.after_gap.is_some();
        for (at, event) in decoded.events.iter().enumerate() {
            if decoded.refusal().is_some() {
                continue;
            }
            let input = json!({
                "type": event.kind,
                "payload": event.payload,
                "version": decoded.version + at as u64,
            });
            let Some(program) = definition.events.get(&event.kind) else { return };
            let Ok(next) = contract::evolve(program, &state, &input, &mut Gas::new(GAS_MAX_DEFAULT)) else {
                return;
            };
            state = next;
        }

        let version = decoded.last_version();
        if decoded.refusal().is_none()
            && let Some(id) = decoded.command_id.clone()
        {
            self.commands.insert(id, (message.seq, version));
        }
        // Accepting a gap accepts everything that is missing before it.
        if is_behind_gap && GapsAccepted::of(&decoded).is_none() {
            self.after_gap = Some((version, state));
        } else {
            self.after_gap = None;
            self.points.insert(message.seq, (version, state));
        }
    }
}

fn order_subject(order: &OrderPlan) -> String {
    let kind = Name::parse("order").expect("a name");
    subject_of(&AggregateKey { tenant: order.tenant.clone(), kind, id: order.id.clone() })
}

/// Effects that were dispatched inside a commit of the runner, and so were never in a log. Later ones of such a checkout may
/// have waited in the outbox, and were not published either.
fn dispatched_in_commit(rows: &Committed<'_>) -> BTreeSet<CommandId> {
    let mut out = BTreeSet::new();
    for (_, row) in rows.table(Table::Saga) {
        if let Ok(instance) = Instance::decode(row) {
            out.extend(instance.works.into_iter().skip_while(|work| !work.handed_over).map(|work| work.id));
        }
    }
    out
}

/// Whether the runner has applied a message of a workflow stream.
fn was_applied(rows: &Committed<'_>, subject: &str) -> bool {
    match Route::parse(subject) {
        Some(Route::Effect { tenant, command, .. }) => {
            rows.get(Table::Effect, &keys::effect(&tenant, &command)).ok().flatten().is_some()
        }
        // This result belongs to a schedule, not to a saga.
        Some(Route::EffectResult { effect, command, .. }) if effect.as_str() == COUNT_EFFECT => {
            let running = Some(Running::Work { id: command });
            !any_row(rows, Table::Recurring, |row| {
                schedules::Row::decode(row).is_some_and(|row| row.running == running)
            })
        }
        Some(Route::EffectResult { command, .. }) => has_ended(rows, &command),
        Some(Route::WorkflowEvent { id, .. }) => {
            !any_instance(rows, |instance| instance.timers.iter().any(|timer| timer.id == id))
        }
        Some(Route::Aggregate { .. }) | None => false,
    }
}

/// Whether a work item of a saga has ended. A new run replaces the row that had the work items of the run before it.
fn has_ended(rows: &Committed<'_>, id: &CommandId) -> bool {
    let is_in_flight = any_instance(rows, |instance| {
        instance.works.iter().any(|work| work.id == *id && work.state == WorkState::InFlight)
    });
    let is_listed = any_instance(rows, |instance| instance.works.iter().any(|work| work.id == *id));
    let may_be_replaced = any_instance(rows, |instance| instance.earlier_runs() > 0);
    !is_in_flight && (is_listed || may_be_replaced)
}

fn any_instance(rows: &Committed<'_>, matches: impl Fn(Instance) -> bool) -> bool {
    any_row(rows, Table::Saga, |row| Instance::decode(row).is_ok_and(&matches))
}

fn any_row(rows: &Committed<'_>, table: Table, matches: impl Fn(&[u8]) -> bool) -> bool {
    first_problem(rows, table, |_, row| matches(row).then(String::new)).is_some()
}

/// The first problem that `check` finds in the rows of a table.
fn first_problem(
    rows: &Committed<'_>,
    table: Table,
    mut check: impl FnMut(&[u8], &[u8]) -> Option<String>,
) -> Option<String> {
    let (key, detail) = rows.table(table).find_map(|(key, row)| Some((key, check(key, row)?)))?;
    Some(format!("{table} {}: {detail}", String::from_utf8_lossy(key)))
}
