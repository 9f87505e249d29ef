//! Operators of dead letters: at any time they select blocked keys, replay or discard them, and skip or edit messages that
//! cannot be read.
//!
//! ```text
//! committed rows ─► an operation ─► the runner's machine ─► the response, compared with the selection's row
//! ```
//!
//! They work on the runner (on both of its processes, if there are two) and on the projection node. On the projection node
//! they only replay or discard whole keys. There is only one request at a time. If a response is missing, its result is
//! unknown, so the next request is a different one. After the faults have ended, they replay the lanes that the outbox gave
//! up, and request nothing else.
//!
//! Sometimes they discard a command that the outbox gave up, and cancel its saga, which compensates the finished steps. A
//! step that was never carried out cannot be compensated. Then the compensation is refused, and the operators retry it or
//! mark it as done by hand (INV-SAGA-11).
//!
//! If a generated view fails, they discard its dead letters at the end, but only when nothing else is left to do (INV-OUT-10).
//!
//! They correct the commands that have failed and the events that name no item, and replay them.
//! They do not correct an event while a timer of a younger instance is overdue, because that must not wait for it.

use super::event::Event;
use super::operators::reason;
use super::operators::{IRREVERSIBLE, PendingRequest};
use super::{MS, World};
use crate::generated::manifests::CORRECTED_LEVEL;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use crate::plan::{Application, RETRY_MS_LONG};
use cloudlysis_core::dead_letters::operate::{DeadLetterResult, Operation as DeadLetterOperation, Verb};
use cloudlysis_core::dead_letters::selection::{SelectionId, SelectionState};
use cloudlysis_core::dead_letters::{BlockedKey, DeadLetterKey, DeadLetters, KeyFilter, Subject};
use cloudlysis_core::operator::Refusal;
use cloudlysis_core::outbox::{COMMAND_FAILED, Entry, Origin};
use cloudlysis_core::projection::{self, Projection};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::runner::operate::{Operation, OperationResult};
use cloudlysis_core::runner::{Input, Runner};
use cloudlysis_core::saga::{self, Instance, Status, keys};
use cloudlysis_core::{Halt, ReadTxn, Table};
use serde_json::json;
use std::collections::BTreeMap;

/// The shortest and the longest time between two requests.
const PAUSE_NS: (u64, u64) = (200 * MS, 3_000 * MS);
/// An event that replaces an unreadable one.
const REPLACEMENT: &[u8] = br#"{"event_type":"order_noted","version":0,"payload":{}}"#;
/// Rates of a replay, in messages per second.
const PER_SECOND: [u32; 3] = [2, 50, 1_000];

#[derive(Clone, PartialEq, Debug, Default)]
pub struct DeadLetterOperators {
    /// The request without a response, and its node.
    waiting: Option<(PendingRequest, NodeId)>,
    /// The row of the saga instance whose command is being discarded.
    discarding: Option<Vec<u8>>,
    /// Instances whose commands were discarded, certainly (`true`) or perhaps. They must be cancelled.
    discarded: BTreeMap<Vec<u8>, bool>,
}

/// The dead letters of a node.
struct Overview {
    keys: Vec<BlockedKey>,
    waiting: Vec<SelectionId>,
    in_progress: Vec<SelectionId>,
}

fn is_lane(blocked: &BlockedKey) -> bool {
    matches!(DeadLetterKey::parse(&blocked.key).and_then(|key| key.subject()), Some(Subject::Lane { .. }))
}

fn is_instance(blocked: &BlockedKey) -> bool {
    blocked_instance(blocked).is_some()
}

/// The key of the instance that has these dead letters itself.
fn blocked_instance(blocked: &BlockedKey) -> Option<Vec<u8>> {
    let Subject::Instance { tenant, saga, correlation } = DeadLetterKey::parse(&blocked.key)?.subject()?
    else {
        return None;
    };
    Some(keys::saga(&tenant, &saga, &correlation))
}

/// The key of the instance whose lane is blocked.
fn instance_of_lane(blocked: &BlockedKey) -> Option<Vec<u8>> {
    let Subject::Lane { tenant, lane } = DeadLetterKey::parse(&blocked.key)?.subject()? else { return None };
    let (saga, correlation) = cloudlysis_core::outbox::instance_of_lane(&lane)?;
    Some(keys::saga(&tenant, &saga, &correlation))
}

/// Whether the key has events that one saga could not correlate.
pub(super) fn is_uncorrelated(blocked: &BlockedKey) -> bool {
    matches!(DeadLetterKey::parse(&blocked.key).and_then(|key| key.subject()), Some(Subject::Events { .. }))
}

/// Whether sagas wait until this key is replayed.
fn must_be_replayed(blocked: &BlockedKey) -> bool {
    is_lane(blocked)
        || is_uncorrelated(blocked)
        || (is_instance(blocked) && &*blocked.cause.kind == "not_tried")
}

/// The request that adds the missing field to the first message of a key: the level of a command, or the item of an event.
fn correction(blocked: &BlockedKey, rows: &dyn ReadTxn) -> Option<Verb> {
    let key = DeadLetterKey::parse(&blocked.key)?;
    let first = DeadLetters::messages(rows, &key, 0, 1).ok()?.pop()?;
    let mut message = first.payload;

    let (object, field, value) = if first.cause.is_some_and(|cause| cause.kind == COMMAND_FAILED) {
        ("/body/command/payload/contact", "level", json!(CORRECTED_LEVEL))
    } else if is_uncorrelated(blocked) && message["event_type"] == "touched" {
        ("/payload", "id", message["aggregate_id"].clone())
    } else {
        return None;
    };

    let was_missing = message.pointer_mut(object)?.as_object_mut()?.insert(field.to_owned(), value).is_none();
    let payload = message.to_string().into_bytes();
    was_missing.then(|| Verb::Edit { key, position: first.position, payload, reason: reason() })
}

/// The request that marks a refused compensation as done by hand.
fn by_hand(blocked: &BlockedKey, rows: &dyn ReadTxn) -> Option<Verb> {
    if !is_instance(blocked) || must_be_replayed(blocked) {
        return None;
    }
    let key = DeadLetterKey::parse(&blocked.key)?;
    let position = DeadLetters::messages(rows, &key, 0, 1).ok()?.first()?.position;
    Some(Verb::Skip { key, position, reason: reason() })
}

/// If the first message of a lane is a command of a checkout that can be compensated completely: the request to discard that
/// command, and the row of the instance.
fn discardable(blocked: &BlockedKey, rows: &dyn ReadTxn) -> Option<(Verb, Vec<u8>)> {
    if !is_lane(blocked) {
        return None;
    }
    let key = DeadLetterKey::parse(&blocked.key)?;
    let first = DeadLetters::messages(rows, &key, 0, 1).ok()?.pop()?;
    let entry: Entry = serde_json::from_value(first.payload).ok()?;
    let Origin::Command(work) = entry.origin else { return None };
    let row = keys::saga(&work.tenant, &work.saga.saga, &work.saga.correlation);
    let instance = Instance::decode(rows.get(Table::Saga, &row).ok()??).ok()?;
    let is_irreversible = instance.works.iter().any(|work| IRREVERSIBLE.contains(&work.name.as_str()));
    let verb = Verb::Skip { key, position: first.position, reason: reason() };
    (work.saga.saga.as_str() == "checkout" && !is_irreversible).then_some((verb, row))
}

impl Overview {
    fn unselected(&self) -> impl Iterator<Item = &BlockedKey> {
        self.keys.iter().filter(|blocked| blocked.selection.is_none())
    }

    /// The next request after the faults have ended: refused compensations are marked as done, and lanes are replayed.
    fn last_request(&self, rows: &dyn ReadTxn) -> Option<Verb> {
        let by_hand = self.unselected().find_map(|blocked| by_hand(blocked, rows));
        if by_hand.is_some() {
            return by_hand;
        }

        // Other dead letters keep nothing from finishing, so they may stay.
        if !self.keys.iter().any(|blocked| must_be_replayed(blocked) || is_instance(blocked)) {
            return None;
        }

        // A replay takes two requests: first the lane is selected, then the selection is replayed.
        if let Some(selection) = self.waiting.first().copied() {
            return Some(Verb::Replay { selection, per_second: 1_000, migrate: false });
        }

        // Events come last: they are not corrected while a timer is overdue, and that timer may wait for a lane.
        let key = self
            .unselected()
            .filter(|blocked| must_be_replayed(blocked))
            .min_by_key(|blocked| is_uncorrelated(blocked))
            .and_then(|blocked| DeadLetterKey::parse(&blocked.key))?;
        let which = KeyFilter { key: Some(key), ..KeyFilter::default() };
        Some(Verb::Select { which, after: String::new(), reason: reason() })
    }

    /// The next request that discards all dead letters.
    fn discard_all(&self) -> Verb {
        let select = || Verb::Select { which: KeyFilter::default(), after: String::new(), reason: reason() };
        self.waiting.first().map_or_else(select, |selection| Verb::Discard { selection: *selection })
    }
}

impl World {
    pub(super) fn begin_dead_letter_operators(&mut self) {
        // An outbox that gives up lanes needs these operators in every world: otherwise the sagas could not finish.
        let may_give_up_lanes = self.plan.outbox.retry_ms_max < RETRY_MS_LONG;
        let has_mistakes = self.plan.application == Application::Generated;
        if self.plan.operators || may_give_up_lanes || has_mistakes {
            self.wake_dead_letter_operator_later();
        }
    }

    fn wake_dead_letter_operator_later(&mut self) {
        let delay = self.random.dead_letter_operators.within(PAUSE_NS.0, PAUSE_NS.1);
        self.after(delay, Event::DeadLetterOperatorActed);
    }

    fn dead_letters_of(&self, id: NodeId) -> Result<Overview, Halt> {
        let rows = self.rows_of(id);
        let keys = DeadLetters::list(&rows, &KeyFilter::default(), "", 100)?.items;
        let selections = DeadLetters::selections(&rows)?;
        let selections_with = |in_progress: bool| {
            let open = selections.iter().filter(|(_, selection)| !selection.has_ended());
            open.filter(|(_, selection)| selection.is_running() == in_progress).map(|(id, _)| *id).collect()
        };
        Ok(Overview { keys, waiting: selections_with(false), in_progress: selections_with(true) })
    }

    /// A random request: about a selection if there is one, or else about a key that is in none.
    fn draw_dead_letter_verb(&mut self, id: NodeId, overview: &Overview) -> Option<Verb> {
        let random = &mut self.random.dead_letter_operators;
        if !overview.in_progress.is_empty() && random.below(4) == 0 {
            return Some(Verb::Unselect { selection: *random.pick(&overview.in_progress) });
        }

        if !overview.waiting.is_empty() {
            let selection = *random.pick(&overview.waiting);
            return Some(match random.below(8) {
                0 => Verb::Unselect { selection },
                // Lanes are never discarded as a whole: nobody would cancel the sagas of their commands.
                1 | 2 if !overview.keys.iter().any(must_be_replayed) => Verb::Discard { selection },
                _ => Verb::Replay {
                    selection,
                    per_second: *random.pick(&PER_SECOND),
                    migrate: random.below(2) == 0,
                },
            });
        }

        let unselected: Vec<&BlockedKey> = overview.unselected().collect();
        if unselected.is_empty() {
            return None;
        }
        let blocked = *random.pick(&unselected);
        self.draw_verb_for_key(id, blocked)
    }

    /// A request about a key that is in no selection: its first message is discarded or edited, or a selection is made.
    fn draw_verb_for_key(&mut self, id: NodeId, blocked: &BlockedKey) -> Option<Verb> {
        let key = DeadLetterKey::parse(&blocked.key)?;
        let choice = self.random.dead_letter_operators.below(6);
        let handles_first_message = choice < 3 && id != NodeId::Projection;

        if handles_first_message && let Some((verb, row)) = discardable(blocked, &self.rows_of(id)) {
            // Until the response comes, the command is only perhaps discarded.
            self.dead_letter_operators.discarded.entry(row.clone()).or_default();
            self.dead_letter_operators.discarding = Some(row);
            return Some(verb);
        }

        if handles_first_message && !must_be_replayed(blocked) {
            let position = DeadLetters::messages(&self.rows_of(id), &key, 0, 1).ok()?.first()?.position;
            // An unreadable message becomes an event that no saga waits for.
            if choice < 2 && blocked.key.contains(".aggregate.order.") {
                return Some(Verb::Edit { key, position, payload: REPLACEMENT.to_vec(), reason: reason() });
            }
            return Some(Verb::Skip { key, position, reason: reason() });
        }

        let key = (self.random.dead_letter_operators.below(2) == 0).then_some(key);
        let which = KeyFilter { key, ..KeyFilter::default() };
        Some(Verb::Select { which, after: String::new(), reason: reason() })
    }

    pub(super) fn on_dead_letter_operator_acted(&mut self) -> Result<(), Violation> {
        self.cancel_discarded_sagas();

        let id = self.draw_dead_letter_node();
        let waiting = self.dead_letter_operators.waiting;
        let is_waiting = waiting.is_some_and(|(pending, _)| pending.is_awaited(self.now_ns));
        if !is_waiting && self.is_up(id) {
            self.work_on_dead_letters(id)?;
        }

        self.wake_dead_letter_operator_later();
        Ok(())
    }

    /// The node at whose dead letters the operator looks.
    fn draw_dead_letter_node(&mut self) -> NodeId {
        let repairs_view =
            self.faults_ended_at.is_some() && self.has_view_errors() && self.is_only_waiting_for_views();
        let random = &mut self.random.dead_letter_operators;
        if repairs_view && random.one_in(2) {
            return NodeId::Projection;
        }

        let is_effects = self.nodes.effects.is_some() && random.one_in(4);
        let is_projection = self.faults_ended_at.is_none() && random.one_in(3);
        if is_projection {
            NodeId::Projection
        } else if is_effects {
            NodeId::Effects
        } else {
            NodeId::Runner
        }
    }

    /// Sends the next request about the dead letters of a node, if there is something to do.
    fn work_on_dead_letters(&mut self, id: NodeId) -> Result<(), Violation> {
        self.dead_letter_operators.discarding = None;
        let overview = self.dead_letters_of(id).map_err(|halt| Violation::of_halt(id, &halt))?;
        let may_correct =
            |blocked: &&BlockedKey| !is_uncorrelated(blocked) || !self.delays_younger_timer(&overview);
        let correction = overview
            .unselected()
            .filter(may_correct)
            .find_map(|blocked| correction(blocked, &self.rows_of(id)));
        let verb = match self.faults_ended_at {
            _ if correction.is_some() => correction,
            None => self.draw_dead_letter_verb(id, &overview),
            Some(_) if id == NodeId::Projection => Some(overview.discard_all()),
            Some(_) => overview.last_request(&self.rows_of(id)),
        };
        let Some(verb) = verb else { return Ok(()) };

        if id == NodeId::Runner && matches!(verb, Verb::Replay { .. }) {
            for instance in overview
                .keys
                .iter()
                .filter(|blocked| blocked.selection.is_some())
                .filter_map(|blocked| instance_of_lane(blocked).or_else(|| blocked_instance(blocked)))
            {
                self.oracles.operations.meet("replay", &self.nodes.runner.store.committed(), &instance);
            }
        }

        if matches!(verb, Verb::Replay { migrate: true, .. }) {
            self.oracles.on_migration_requested();
        }

        // A key can also have the outcome of a later run, which is stuck after the discard.
        if self.plan.application == Application::Generated && matches!(verb, Verb::Discard { .. }) {
            let selected = overview.keys.iter().filter(|blocked| blocked.selection.is_some());
            for instance in selected.filter_map(blocked_instance) {
                self.oracles.operations.discarded.insert(instance.clone());
                self.dead_letter_operators.discarded.entry(instance).or_default();
            }
        }

        let pending = self.operators.open_request(self.now_ns);
        self.dead_letter_operators.waiting = Some((pending, id));

        let ticket = pending.ticket;
        let operation = DeadLetterOperation { tenant: None, verb };
        if id == NodeId::Projection {
            let input = projection::Input::OperatorRequest { ticket, operation: Box::new(operation) };
            self.push::<Projection>(id, input);
        } else {
            let operation = Box::new(Operation::DeadLetters(operation));
            self.push::<Runner>(id, Input::OperatorRequest { ticket, operation });
        }
        Ok(())
    }

    /// Whether a timer is overdue whose instance has started after all events that could not be correlated.
    fn delays_younger_timer(&self, overview: &Overview) -> bool {
        let rows = self.rows_of(NodeId::Runner);
        let keys = overview
            .keys
            .iter()
            .filter(|blocked| is_uncorrelated(blocked))
            .filter_map(|blocked| DeadLetterKey::parse(&blocked.key));
        let messages =
            keys.flat_map(|key| DeadLetters::messages(&rows, &key, 0, usize::MAX).unwrap_or_default());
        let newest = messages.map(|message| message.stream_seq).max();

        let now = self.hosts[NodeId::Runner].clock.now(self.now_ns).wall;
        let instances =
            Table::Saga.rows(&rows, b"").flatten().filter_map(|(_, row)| Instance::decode(&row).ok());
        let mut younger =
            instances.filter(|instance| instance.began_with.as_ref().map(|event| event.stream_seq) > newest);
        younger
            .any(|instance| instance.paused.is_none() && instance.timers.iter().any(|timer| timer.due < now))
    }

    /// Cancels the saga of a discarded command, because it will never learn the result. This waits until no message of the
    /// saga is a dead letter any more.
    fn cancel_discarded_sagas(&mut self) {
        let rows = self.nodes.runner.store.committed();
        let running = |row: &Vec<u8>| {
            let instance =
                rows.get(Table::Saga, row).ok().flatten().and_then(|row| Instance::decode(row).ok());
            instance.filter(|instance| instance.status == Status::Running)
        };

        // A restored backup can have the discard without the cancellation. Then operators cancel the instance again.
        let may_run_again = self.plan.loss.is_some();

        // Instances that no longer run are forgotten. One of the others is cancelled, if its command is surely discarded.
        let mut next = None;
        let mut discarded = std::mem::take(&mut self.dead_letter_operators.discarded);
        discarded.retain(|row, is_certain| {
            let Some(instance) = running(row) else {
                *is_certain = false;
                return may_run_again;
            };
            if *is_certain || instance.works.iter().any(|work| work.by_hand.is_some()) {
                next = Some(row.clone());
            }
            true
        });
        self.dead_letter_operators.discarded = discarded;
        if let Some(row) = next {
            self.oracles.operations.cancelled.insert(row.clone());
            self.ask_runner(row, saga::Verb::Cancel { reason: reason() });
        }
    }

    /// Checks INV-DEAD-4: the response about a selection matches the committed row, or the selection has progressed since.
    pub(super) fn on_dead_letter_operator_answered(
        &mut self,
        ticket: u64,
        operation: &DeadLetterOperation,
        response: &Result<OperationResult, Refusal>,
    ) -> Result<(), Violation> {
        let waiting = self.dead_letter_operators.waiting.take_if(|(pending, _)| pending.ticket == ticket);
        let Some((_, id)) = waiting else { return Ok(()) };

        // This response makes it certain that the command is discarded.
        if let Some(row) = self.dead_letter_operators.discarding.take()
            && matches!(
                response,
                Ok(OperationResult::DeadLetters(DeadLetterResult::Key { changed: true, .. }))
            )
        {
            self.dead_letter_operators.discarded.insert(row, true);
        }

        let Ok(OperationResult::DeadLetters(DeadLetterResult::Selection {
            id: selection_id, selection, ..
        })) = response
        else {
            return Ok(());
        };

        let rows = self.rows_of(id);
        let stored = DeadLetters::selections(&rows).map_err(|halt| Violation::of_halt(id, &halt))?;
        let stored = stored.get(selection_id);
        let agrees = stored.is_some_and(|stored| {
            let is_later_state =
                stored.doing == selection.doing || matches!(stored.doing, SelectionState::Ended { .. });
            stored.keys == selection.keys && stored.left <= selection.left && is_later_state
        });
        if agrees {
            return Ok(());
        }
        let detail =
            format!("{operation:?} is answered {selection_id} {selection:?}, the row says {stored:?}");
        Err(Violation::new(invariants::DEAD_4, detail))
    }
}
