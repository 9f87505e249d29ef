//! Recovery: after its store was lost or restored, a runner rebuilds its instances from the streams.
//!
//! ```text
//! AGGREGATE_EVENTS, up to where the lost runner was ─► instances are rebuilt
//!     │                                                  │ commands          │ effects
//!     │ shows how a command ended ◄──────── wait here ───┘                   └─► parked: may have been called
//!     ▼ everything is read
//! the other commands are sent, or held for an operator; then the other streams are read, and timers fire again
//! ```
//!
//! A step gets the same id as before (INV-SAGA-13), and the event stream has one message for each command that was carried
//! out or refused. So an instance learns the outcome of its command between the same events as before. The streams lack reads,
//! the results of most calls and the decisions of operators, so a rebuilt instance can still decide differently. One rule
//! makes that harmless: **if old input requests a command that is not in the stream, the command waits for an operator.**
//!
//! After the restore of an exact backup, nothing is concluded and no command waits. Only `clock` applies, to find the effects
//! that the lost runner may have called.
//!
//! | part | says |
//! |---|---|
//! | `clock` | which input is old, at which time an instance reacts to it, and when its rebuild ends |
//! | `commands`, `holds` | whether a command is sent, and what waits for an operator |
//! | `evidence`, `finished` | what a command in the stream shows, if no instance has requested it yet |
//! | `timers`, `events`, `calls` | in which order old input comes, so that few instances need an operator |
//! | `children`, `lost` | what becomes of the messages for absent children, and of instances that lack events |
//! | `progress`, `responses` | when the recovery is over, and what the ledger loses then |
//!
//! Normal work calls it in these places. Without a lost store, each call returns at once.
//!
//! | caller | calls |
//! |---|---|
//! | `inbox::order` | [`Past::delays_first`], [`Past::delays_new`], and the functions for places and timers |
//! | `receive` | [`Past::begin`], `Past::time_of_…`, [`Past::after_transition`], [`Past::on_written`], and for children [`Past::keep_for_child`] and [`list_refused_child`] |
//! | `operate` | [`holds::decide`] |
//! | `transition` | nothing: by the [`Age`] of its input, it marks commands and effects as doubtful |
//! | the runner | [`Recovery`], in `runner/recovery.rs` and `route/work.rs`. While past events are read, it defers nothing, and old timers wait (`route/timers.rs`) |
//!
//! Durable: [`Table::Recovery`], and rows for holds and for absent children.
//!
//! - INV-SAGA-17: a rebuilt instance calls no effect without a decision that it may have called before, also behind timers.
//! - INV-SAGA-18: a recovery adds no event without a decision of an operator.
//! - INV-SAGA-20: an open instance survives the loss of its store, or is listed.
//! - INV-SAGA-24: if the streams show how an instance has finished, its rebuild needs no decision.
//! - INV-SAGA-25: a new call that follows a repeated read is made only if an operator allows that.

mod calls;
mod children;
mod clock;
mod commands;
mod events;
mod evidence;
mod finished;
pub(crate) mod holds;
mod lost;
mod progress;
mod responses;
mod timers;

use super::definitions::Definitions;
use super::inbox::Waiting;
use super::instance::Instance;
use super::message::Incoming;
use super::registry::faults;
use cloudlysis_consumer::consumer::PreviousOwner;
use cloudlysis_machine::wire::id::{CommandId, Name};
use cloudlysis_machine::{InjectedFaults, ReadTxn, Result, Table, Wall};
use cloudlysis_manifest::manifest::{SagaDef, SagaProgram};
use cloudlysis_manifest::program::Gas;
use cloudlysis_manifest::program::contract::{self, Reaction, Target};
use serde_json::Value;
use std::iter;
use std::sync::Arc;

pub(crate) use children::erase_kept_messages;
pub(crate) use clock::Age;
pub(crate) use commands::{QUEUE, restored_entry, tenant_of_entry};
pub(crate) use evidence::{Learned, RESTORED};
pub(crate) use finished::FinishedBeforeLoss;
pub(crate) use lost::{ERASED_AT, list_lost_occurrences, list_refused_child};
pub(crate) use progress::{BEHIND, Recovery};
pub(crate) use responses::has_old_responses;
pub(crate) use timers::OldTimer;

/// What the sagas know about a lost runner. By default there is none.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Past {
    definitions: Arc<Definitions>,
    gas_max: u64,
    faults: InjectedFaults,
    /// What a lost store had read of the events, if our store replaces one.
    before: Option<PreviousOwner>,
    /// Instances that started with an event up to this sequence use the ids of release 0.1.0.
    by_cause: u64,
    /// Signals from before the loss of the store may still arrive.
    awaits_old_signals: bool,
    /// Instances may have a row because they wait for these signals.
    has_signal_waiters: bool,
    /// Some instance may not have caught up with the lost runner.
    is_recovering: bool,
    /// The size of the messages that are kept for absent children.
    kept_bytes: usize,
}

impl Past {
    pub(crate) fn recover(
        definitions: Arc<Definitions>,
        gas_max: u64,
        faults: InjectedFaults,
        txn: &dyn ReadTxn,
    ) -> Result<Self> {
        let kept_bytes = children::kept_bytes(txn)?;
        let is_recovering = kept_bytes > 0 || Table::Recovery.has_any(txn, b"")?;
        let has_signal_waiters = Table::Recovery.has_any(txn, progress::AWAITS_SIGNALS)?;
        Ok(Self {
            definitions,
            gas_max,
            faults,
            has_signal_waiters,
            is_recovering,
            kept_bytes,
            ..Self::default()
        })
    }

    /// The consumer of the events learns these when it is bound, so the runner passes them on before every input.
    pub(crate) fn update(&mut self, before: Option<PreviousOwner>, by_cause: u64, awaits_old_signals: bool) {
        self.before = before;
        self.by_cause = by_cause;
        self.awaits_old_signals = awaits_old_signals;
        self.is_recovering |= self.reads_past_events();
    }

    pub(crate) const fn faults(&self) -> InjectedFaults {
        self.faults
    }

    /// Whether the events from before the loss of the store are being read.
    fn reads_past_events(&self) -> bool {
        self.before.is_some_and(|before| !before.read)
    }

    /// Whether the store and the streams are of one moment. Then no input is missing, and none is out of order.
    pub(crate) fn is_exact(&self) -> bool {
        // Injected fault: every store counts as one from an exact backup.
        self.before
            .is_some_and(|before| before.is_exact || self.faults.has(faults::SAGA_ANY_RESTORE_IS_EXACT))
    }

    /// Whether a lost runner may have begun a work item. An instance of a schedule is not rebuilt, but can start again with its ids.
    pub(crate) fn may_have_begun(&self, definition: &SagaDef, instance: &Instance, id: &CommandId) -> bool {
        let Some(before) = self.before.filter(|_| !self.is_exact()) else { return false };
        if instance.is_rebuilt {
            return instance.works.iter().any(|work| work.id == *id && !work.is_new);
        }
        !definition.starts_on_schedules.is_empty() && instance.began_at <= Some(before.at)
    }

    /// Whether the first message in an inbox waits for older input.
    pub(crate) fn delays_first(&self, instance: &Instance, Waiting { place, message, .. }: &Waiting) -> bool {
        let messages = instance.inbox.current().iter().map(|waiting| &waiting.message);
        (!self.is_released_by_outcome(instance) && self.waits_for_past(instance, *place, messages))
            || self.waits_for_old_work(instance, message)
            || self.waits_for_call(instance, message, *place)
    }

    /// Whether a new message with this place waits for older input.
    pub(crate) fn delays_new(&self, instance: &Instance, incoming: &Incoming, place: Wall) -> bool {
        self.waits_for_call(instance, incoming, place)
            || self.waits_for_past(instance, place, iter::once(incoming))
    }

    /// How many messages in the inbox come before the outcome of a step, whatever its time says.
    pub(crate) fn messages_before(&self, instance: &Instance, incoming: &Incoming) -> usize {
        if self.follows_waiting_event(instance, incoming) {
            return instance.inbox.current().len();
        }
        self.messages_before_result(instance, incoming)
    }

    /// What a program would decide. `None` if it fails.
    fn try_program(&self, program: &SagaProgram, state: &Value, event: &Value) -> Option<Reaction> {
        contract::react(program, state, event, &mut Gas::new(self.gas_max)).ok()
    }
}

/// The name of the first command that a reaction requests.
fn first_command(reaction: &Reaction) -> Option<&Name> {
    reaction.work.iter().find(|item| matches!(item.target, Target::Command(_))).map(|item| &item.name)
}
