//! The list of all tables. The adapters create them, and an erasure must know what to do with each.

use std::fmt;

macro_rules! tables {
    ($($(#[$doc:meta])* $table:ident = $name:literal,)*) => {
        /// Every table of every machine. Its name is the name of the LMDB database and is never reused.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum Table { $($(#[$doc])* $table,)* }

        impl Table {
            /// All of them, in the order of declaration.
            pub const ALL: &'static [Self] = &[$(Self::$table,)*];

            /// Its name on disk.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$table => $name,)* }
            }
        }
    };
}

tables! {
    /// `incarnation` → how often this store was recovered; written by the driver.
    Meta = "meta",
    /// Stream and consumer → incarnation of the stream and the last sequence applied.
    Checkpoint = "checkpoint",
    /// Aggregate → state, version and last sequence.
    Aggregate = "aggregate",
    /// Aggregate and command id → the position of its events.
    Command = "command",
    /// Aggregate and command id → a recorded refusal; aggregate → the most recent unrecorded refusals.
    Refusal = "refusal",
    /// View and view id → the row.
    View = "view",
    /// View and aggregate → the last version applied. A runner has its batches here.
    ViewSource = "view_source",
    /// Saga instance → its state and work items.
    Saga = "saga",
    /// Hash → a definition that running saga instances were started with.
    SagaDefinition = "saga_definition",
    /// Hash → how many running saga instances were started with that definition.
    SagaPinned = "saga_pinned",
    /// Open saga instance and cause → marks that the cause was applied. Lists use it as the index of open instances.
    SagaCause = "saga_cause",
    /// Saga instance and position → an input that waits because the instance is paused.
    SagaHeld = "saga_held",
    /// Saga instance, life and position → a finished work item that is compensated if the instance compensates. It also has
    /// the items of long lists.
    SagaDone = "saga_done",
    /// Saga instance and position → what the instance received, and what it decided.
    SagaHistory = "saga_history",
    /// Tenant and saga → the last event that had been read when an instance was removed. Aggregate → its last version, its
    /// event `erased`, and the times of its erasure.
    SagaForgotten = "saga_forgotten",
    /// Command of a saga that is being rebuilt → the work item, until the event stream shows its end or was read
    /// completely.
    Recovery = "history",
    /// Kind, time and row → a finished saga instance or effect, until its retention is over.
    Ended = "ended",
    /// Tenant, view or saga, and position → a message that waits until its tenant's next time slice.
    Deferred = "deferred",
    /// Position → an outbox entry: work that is not delivered yet.
    Outbox = "outbox",
    /// Effect command → the state of the effect.
    Effect = "effect",
    /// Position → a command whose effect is not finished.
    EffectOpen = "effect_open",
    /// Effects that need manual action, by the keys of their rows.
    EffectNeedsAttention = "effect_parked",
    /// Time and timer → the timer, in the order in which timers are due.
    TimerDue = "timer_due",
    /// Timer → when it is due.
    Timer = "timer",
    /// Schedule and tenant → the progress of the schedule.
    Recurring = "schedule",
    /// Blocked key and position → the dead letter.
    DeadLetter = "parked",
    /// Blocked key → how many dead letters it has, and why.
    DeadLetterKey = "parked_key",
    /// Cause → how many keys are blocked and how many messages are dead letters because of it.
    DeadLetterGroup = "parked_group",
    /// Selection of blocked keys → what an operator does with them, and the progress.
    Redrive = "redrive",
    /// Selection and blocked key → the key is not processed yet.
    RedriveKey = "redrive_key",
    /// Stream → configuration and identity (NATS server).
    JsStream = "js_stream",
    /// Stream and sequence → message (NATS server).
    JsMessage = "js_message",
    /// Stream and consumer → configuration, and state at its last flush (NATS server).
    JsConsumer = "js_consumer",
    /// Stream and sequence → when the scheduled message is due next, once it was due (NATS server).
    JsSchedule = "js_schedule",
    /// Tenant, index, values and id of a view row → the length of the id. A runner has the index of its saga instances here.
    ViewIndex = "view_index",
    /// Stream, run and part → the subjects and sizes of older messages (NATS server).
    JsIndex = "js_index",
    /// Erased aggregate → its events are still searched for; with a saga instance → that instance still has its data.
    /// Views record here which erased aggregates they include, and what their replacements must repeat.
    Erasure = "erasure",
    /// Time, or queue and time → an open effect that is a job for workers.
    Job = "job",
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
