//! Unique values: an aggregate claims a value in the stream before it appends the events that give it this value.
//!
//! ```text
//! the new state has a new value ─► the command leaves its queue
//!   ┌─► read the claim ─ none, or our own ──────────────────────────────► free ─► append our claim ─► decide again, append
//!   │      └ read its holder ─ has moved on, and lacks the value ───────► free        │ another claim was first
//!   │             │    └ has the value ─► decide again, refuse                        │
//!   ├── pause ◄───┤ has not moved on: its append may still be stored                  │
//!   ├── expire ◄──┘ the same after EXPIRE_MS                                          │
//!   └─────────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! A claim is an aggregate of its own, with one for each value. It names its holder, and the sequence that the holder's append
//! expects. Once the holder has a later message, that append cannot be stored any more, and its state says whether it has the
//! value. So nothing is ever released: a value is free as soon as its holder has changed or was erased.
//!
//! The erasure of a holder deletes its claims, because their subjects confirm a guessed value. So only the last claim of a value
//! is read, it is compared by its sequence, and its rows stay only while a command uses it. A command that has claimed
//! a value while its aggregate was erased requests the deletion again.
//!
//! A node can fail between the claim and the append. Then the claim is expired: a refusal is recorded in the event log of
//! the holder. Time only decides when that happens, and never who gets a value.
//!
//! A command waits outside its queue, so two aggregates that want each other's values do not block each other.
//!
//! Not persisted: the commands that wait. Their callers repeat them.
//!
//! - INV-AGG-13: no two aggregates of a type and a tenant get the same unique value.
//!
//! Limit: a command waits for [`Limits::loading_ms_max`](super::Limits) or [`WAIT_MS_MIN`], whichever is longer. Then it is
//! answered as busy.

use super::append::NewEvents;
use super::command::program_failed;
use super::registry::faults;
use super::{
    Aggregate, AggregateKey, Input, Output, PendingCommand, Record, Reply, Requester, StoredEvents, Task,
    keys,
};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::envelope::{AGGREGATE_ERASED, Command};
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name};
use cloudlysis_manifest::manifest::{AggregateDef, CLAIMS, UniqueValue, taken_code};
use cloudlysis_manifest::program::contract::Refusal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The pause before a claim whose holder has not appended yet is read again, in milliseconds.
const PAUSE_MS: u64 = 25;
/// How long such a claim is respected.
const EXPIRE_MS: u64 = 1_000;
/// With a shorter wait, no command would be left to expire a claim, and its value would stay blocked.
const WAIT_MS_MIN: u64 = 3 * EXPIRE_MS;
/// The code of the refusal that expires a claim.
const CLAIM_EXPIRED: &str = "claim_expired";

/// Identifies a waiting command within one life of the machine.
pub(super) type ClaimId = u64;

/// The state of a claim.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Claim {
    pub holder: EntityId,
    /// Earlier releases did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder_type: Option<Name>,
    /// The sequence that the append of the holder expects.
    after: u64,
    /// The sequence of the claim before it, or 0. Earlier releases did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    follows: Option<u64>,
}

impl Claim {
    pub(super) fn predecessor(stored: &StoredEvents) -> Option<u64> {
        serde_json::from_slice::<Value>(&stored.payload).ok()?["payload"]["follows"].as_u64()
    }
}

/// What a command has learnt about the values that it wants.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct KnownClaims {
    /// The values that it has claimed, for an append that expects the sequence `after`.
    claimed: Vec<UniqueValue>,
    after: u64,
    /// A value that another aggregate had after the command arrived.
    taken: Option<UniqueValue>,
}

/// Why a command may not have its unique values.
pub(super) enum Obstacle {
    Unclaimed(Vec<UniqueValue>),
    Taken(Refusal),
    /// Older aggregates may have the values without a claim.
    TooEarly,
    /// An expression has failed.
    Failed(Refusal),
}

/// The request that a waiting command makes next, or whose response it waits for.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Step {
    ReadClaim,
    ReadHolder { claim: Claim, last_seq: u64 },
    Expire(Claim),
    Append,
}

/// A value that was found to be free.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Free {
    /// The sequence of its last claim, or 0. Ours is appended only if that is still the last one.
    last_seq: u64,
    /// The sequence for our claim.
    after: u64,
}

/// A command that waits for its values. All are checked before the first is claimed, so that a refusal leaves no open claim.
#[derive(Clone, PartialEq, Debug)]
struct Claimant {
    pending: PendingCommand,
    /// The sequence of the state on which the command was decided.
    after: u64,
    values: Vec<UniqueValue>,
    /// For the first values.
    free: Vec<Free>,
    /// The number of values that it has claimed.
    claimed: usize,
    step: Step,
    /// The claim whose holder it waits for, and since when.
    open: Option<(Claim, Mono)>,
}

/// What a waiting command does after a response.
enum Next {
    Request(Step),
    Pause,
    /// It returns to its queue.
    Decide(KnownClaims),
    Response(Reply),
}

/// The commands that wait for their values.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Claims {
    waiting: BTreeMap<ClaimId, Claimant>,
    paused: BTreeSet<(Mono, ClaimId)>,
    next: ClaimId,
}

impl Claims {
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.paused.first().map(|(at, _)| *at)
    }

    /// Ends one pause that is over. Further ones get their own ticks.
    pub(super) fn wake(&mut self, now: Now, cx: &mut Cx<'_, Input, Output>) {
        if self.deadline().is_some_and(|at| at <= now.mono)
            && let Some((_, id)) = self.paused.pop_first()
        {
            cx.then(Input::ClaimDue(id));
        }
    }
}

impl KnownClaims {
    pub(super) const fn has_claimed(&self) -> bool {
        !self.claimed.is_empty()
    }

    /// What keeps an append that expects the sequence `after` from getting these values.
    fn obstacle(&self, wanted: Vec<UniqueValue>, after: u64) -> Option<Obstacle> {
        if let Some(UniqueValue { name, .. }) = self.taken.as_ref().filter(|taken| wanted.contains(taken)) {
            let message = format!("this `{name}` is already in use");
            return Some(Obstacle::Taken(Refusal::new(taken_code(name), message)));
        }

        let is_claimed = |value: &UniqueValue| self.after == after && self.claimed.contains(value);
        if wanted.iter().all(is_claimed) { None } else { Some(Obstacle::Unclaimed(wanted)) }
    }
}

impl Claimant {
    /// The request of the current step.
    fn request(&self) -> (Command, Task) {
        let own = &self.pending.command;
        let claims = Name::parse(CLAIMS).expect("a name");
        let request = |aggregate: &Name, id: &EntityId, step: &[&str]| Command {
            tenant: own.tenant.clone(),
            aggregate: aggregate.clone(),
            id: id.clone(),
            name: Name::parse("claim").expect("a name"),
            payload: Value::Null,
            command_id: CommandId::derive(&[&[own.id.as_str(), own.command_id.as_str()], step].concat()),
            context: own.context.clone(),
            record_refusal: false,
            precondition: None,
            caller: None,
            read: None,
        };

        match &self.step {
            Step::ReadClaim => (request(&claims, &self.values[self.free.len()].claim, &[]), Task::Read),
            Step::ReadHolder { claim, .. } => (request(&own.aggregate, &claim.holder, &[]), Task::Read),
            Step::Expire(Claim { holder, after, .. }) => (
                request(&own.aggregate, holder, &["expire", &after.to_string()]),
                Task::ExpireClaim { after: *after },
            ),
            Step::Append => {
                let Free { last_seq, after } = self.free[self.claimed];
                let step = ["claim", &last_seq.to_string(), &after.to_string()];
                let claim = Claim {
                    holder: own.id.clone(),
                    holder_type: Some(own.aggregate.clone()),
                    after,
                    follows: Some(last_seq),
                };
                let command = Command {
                    payload: json!(claim),
                    ..request(&claims, &self.values[self.claimed].claim, &step)
                };
                (command, Task::AppendClaim { last_seq })
            }
        }
    }

    /// Handles the last claim of a value, and its sequence.
    fn on_claim(&mut self, state: Option<Value>, last_seq: u64) -> Next {
        match state.map(serde_json::from_value::<Claim>) {
            None => self.on_free(last_seq, self.after),
            // Another node may still send an append for the later of the two sequences.
            Some(Ok(claim)) if claim.holder == self.pending.command.id => {
                self.on_free(last_seq, self.after.max(claim.after))
            }
            Some(Ok(claim)) => Next::Request(Step::ReadHolder { claim, last_seq }),
            Some(Err(error)) => {
                Next::Response(Reply::Unreadable { detail: format!("the claim of a unique value: {error}") })
            }
        }
    }

    fn on_free(&mut self, last_seq: u64, after: u64) -> Next {
        self.free.push(Free { last_seq, after });
        Next::Request(if self.free.len() < self.values.len() { Step::ReadClaim } else { Step::Append })
    }

    /// The holder of a claim has not appended its events yet.
    fn on_open(&mut self, now: Now, claim: Claim) -> Next {
        let since =
            self.open.take().filter(|(known, _)| *known == claim).map_or(now.mono, |(_, since)| since);
        self.open = Some((claim.clone(), since));
        if since.plus_ms(EXPIRE_MS) <= now.mono { Next::Request(Step::Expire(claim)) } else { Next::Pause }
    }

    fn on_appended(&mut self) -> Next {
        self.claimed += 1;
        if self.claimed < self.values.len() {
            return Next::Request(Step::Append);
        }
        Next::Decide(KnownClaims { claimed: self.values.clone(), after: self.after, taken: None })
    }

    /// Another claim was first, so all values are checked again.
    fn start_again(&mut self) -> Next {
        self.free.clear();
        self.claimed = 0;
        Next::Request(Step::ReadClaim)
    }
}

impl AggregateKey {
    pub(super) fn is_claim(&self) -> bool {
        self.kind.as_str() == CLAIMS
    }
}

/// Removes the rows of a claim that no command uses any more.
pub(super) fn forget_claim(key: &AggregateKey, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
    cx.delete(Table::Aggregate, &keys::aggregate(&key.tenant, &key.kind, &key.id));
    Table::Command.delete_all(&keys::commands_of(key), cx)
}

impl Aggregate {
    /// What keeps a command from changing the state from `before` to `next`.
    pub(super) fn obstacle(
        &self,
        definition: &AggregateDef,
        pending: &PendingCommand,
        before: &Record,
        next: &Record,
    ) -> Option<Obstacle> {
        // A recorded refusal changes no state. It must also be possible on a state that an expression fails on.
        if before.state == next.state {
            return None;
        }

        let gas_max = self.config.gas_max;
        match self.unique_values(definition, &pending.command, &next.state) {
            Ok(mut values) => {
                values.retain(|value| !definition.has_unique_value(&before.state, value, gas_max));
                if definition.awaits_claims && !values.is_empty() {
                    return Some(Obstacle::TooEarly);
                }
                pending.claims.obstacle(values, before.last_seq)
            }
            Err(failure) => Some(Obstacle::Failed(failure)),
        }
    }

    /// Handles the obstacle of the current command, which was decided on `record`.
    pub(super) fn on_obstacle(
        &mut self,
        now: Now,
        key: &AggregateKey,
        definition: &Arc<AggregateDef>,
        record: Record,
        obstacle: Obstacle,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let has_read_tail = self.queues.current(key).is_some_and(|current| current.has_read_tail);
        match obstacle {
            // The aggregate may be erased, and then a claim would tie its id to the value again.
            Obstacle::Unclaimed(_) if !has_read_tail => self.load(now, key, record.last_seq + 1, cx),
            Obstacle::Unclaimed(values) => self.start_claim(key, record.last_seq, values, cx),
            Obstacle::TooEarly => self.give_up(key, "unique_values_unclaimed", cx),
            Obstacle::Taken(refusal) => self.refuse_if_current(now, key, definition, record, refusal, cx)?,
            Obstacle::Failed(failure) => self.fail_if_current(now, key, record.last_seq, failure, cx),
        }
        Ok(())
    }

    /// The error is the failure of the command.
    fn unique_values(
        &self,
        definition: &AggregateDef,
        command: &Command,
        state: &Value,
    ) -> Result<Vec<UniqueValue>, Refusal> {
        definition.unique_values(state, self.config.gas_max).map_err(|(name, error)| {
            program_failed(
                command,
                None,
                &format!("unique value `{name}`: {}", error.describe(definition.hides_values)),
            )
        })
    }

    /// Claims the values of `record`, which is up to date, for an operator.
    pub(super) fn claim_present_values(
        &mut self,
        key: &AggregateKey,
        definition: &AggregateDef,
        record: Record,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(PendingCommand { command, claims, .. }) =
            self.queues.current(key).map(|current| &current.pending)
        else {
            return Ok(());
        };
        let obstacle = match self.unique_values(definition, command, &record.state) {
            // No append follows, so a claim for an earlier sequence is as good.
            Ok(values) => claims.obstacle(values, claims.after),
            Err(failure) => Some(Obstacle::Failed(failure)),
        };

        match obstacle {
            None => self.respond_with_state(key, definition, record, cx)?,
            Some(Obstacle::Unclaimed(values)) => self.start_claim(key, record.last_seq, values, cx),
            Some(Obstacle::TooEarly) => self.give_up(key, "unique_values_unclaimed", cx),
            Some(Obstacle::Taken(refusal)) => self.finish(key, Reply::Refused(refusal), cx),
            Some(Obstacle::Failed(failure)) => self.finish(key, Reply::Invalid(failure), cx),
        }
        Ok(())
    }

    /// Records a refusal in the event log of a holder, unless that has a message after the sequence of its claim.
    pub(super) fn expire_claim(
        &mut self,
        now: Now,
        key: &AggregateKey,
        definition: &Arc<AggregateDef>,
        record: Record,
        after: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let refusal =
            Refusal::new(CLAIM_EXPIRED, "a command has claimed a unique value, and has not used it");
        if record.last_seq > after {
            self.finish(key, Reply::Refused(refusal), cx);
            return Ok(());
        }
        self.append(now, key, definition, record, NewEvents::of_refusal(refusal), cx)
    }

    /// Lets the current command wait for these values. It was decided on the state at the sequence `after`.
    fn start_claim(
        &mut self,
        key: &AggregateKey,
        after: u64,
        values: Vec<UniqueValue>,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        // Outside its queue, the command would forget its append.
        if self.may_be_stored(key) {
            return self.finish(key, Reply::Unknown, cx);
        }

        let Some(pending) = self.leave_queue(key, cx) else { return };
        let claimant = Claimant {
            pending,
            after,
            values,
            free: Vec::new(),
            claimed: 0,
            step: Step::ReadClaim,
            open: None,
        };
        self.claims.next += 1;
        self.claims.waiting.insert(self.claims.next, claimant);
        cx.then(Input::ClaimDue(self.claims.next));
    }

    /// Makes the next request of a waiting command, unless its time is over.
    pub(super) fn on_claim_due(
        &mut self,
        now: Now,
        id: ClaimId,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(claimant) = self.claims.waiting.get(&id) else { return Ok(()) };
        let extension_ms = WAIT_MS_MIN.saturating_sub(self.config.limits.loading_ms_max);
        if claimant.pending.loading_deadline.plus_ms(extension_ms) <= now.mono {
            return self.on_claim_responded(now, id, Reply::Busy { reason: "unique_value_contended" }, cx);
        }

        let (command, task) = claimant.request();
        self.on_commanded(now, Requester::Claim(id), command, task, cx)
    }

    pub(super) fn on_claim_responded(
        &mut self,
        now: Now,
        id: ClaimId,
        reply: Reply,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(mut claimant) = self.claims.waiting.remove(&id) else { return Ok(()) };
        match self.next_step(now, &mut claimant, reply) {
            Next::Request(step) => {
                self.claims.waiting.insert(id, Claimant { step, ..claimant });
                self.on_claim_due(now, id, cx)
            }
            Next::Pause => {
                self.claims.waiting.insert(id, Claimant { step: Step::ReadClaim, ..claimant });
                self.claims.paused.insert((now.mono.plus_ms(PAUSE_MS), id));
                Ok(())
            }
            Next::Decide(claims) => self.enqueue(now, PendingCommand { claims, ..claimant.pending }, cx),
            Next::Response(reply) => {
                claimant.pending.requester.respond(reply, cx);
                Ok(())
            }
        }
    }

    fn next_step(&self, now: Now, claimant: &mut Claimant, reply: Reply) -> Next {
        // A read is refused if its aggregate has no events, or is erased.
        let (seq, state) = match reply {
            Reply::Accepted { seq, reply, .. } => (seq, reply),
            Reply::Refused(refusal) if refusal.code == AGGREGATE_ERASED => (u64::MAX, None),
            Reply::Refused(_) => (0, None),
            Reply::PreconditionFailed { .. } => return claimant.start_again(),
            // Only a claim may have been stored. The command itself was not carried out.
            Reply::Unknown => return Next::Response(Reply::Busy { reason: "broker_unavailable" }),
            Reply::Busy { .. } | Reply::Invalid(_) | Reply::Unreadable { .. } => {
                return Next::Response(reply);
            }
        };

        match claimant.step.clone() {
            Step::ReadClaim => claimant.on_claim(state, seq),
            Step::ReadHolder { claim, last_seq } => {
                let value = &claimant.values[claimant.free.len()];
                let definition = self.config.definitions.get(&claimant.pending.command.aggregate);
                let has_value = definition.zip(state).is_some_and(|(definition, state)| {
                    definition.has_unique_value(&state, value, self.config.gas_max)
                });

                // Injected fault: a claim is taken although the append of its holder may still be stored.
                if has_value {
                    Next::Decide(KnownClaims { taken: Some(value.clone()), ..KnownClaims::default() })
                } else if seq > claim.after || self.config.faults.has(faults::AGGREGATE_TAKES_OPEN_CLAIM) {
                    claimant.on_free(last_seq, claimant.after)
                } else {
                    claimant.on_open(now, claim)
                }
            }
            Step::Expire(_) => Next::Request(Step::ReadClaim),
            Step::Append => claimant.on_appended(),
        }
    }
}
