//! The list of invariants: rules that must always hold, each with an id.
//!
//! An id also appears in the header of its machine, in the code or oracle that checks it, in the [`Halt`](crate::Halt)
//! or panic that it causes, and beside the injected fault that must break it. A test checks that every id in the code
//! is in this list, and that every invariant of the list is used.
//!
//! Each invariant has an injected fault of its own that a simulated world catches (`sim-tests/src/mutants.rs`). Otherwise
//! `sim-tests/src/exemptions.rs` says why not, and which test covers it. A test checks this too.

macro_rules! invariants {
    ($($invariant:ident = $id:literal, $sentence:literal;)*) => {
        /// Every invariant.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum Invariant { $(#[doc = $sentence] $invariant,)* }

        impl Invariant {
            /// Every invariant, in the order of declaration.
            pub const ALL: &'static [Self] = &[$(Self::$invariant,)*];

            /// Its id in headers, reports and injected faults.
            #[must_use]
            pub const fn id(self) -> &'static str {
                match self { $(Self::$invariant => $id,)* }
            }

            /// The rule.
            #[must_use]
            pub const fn sentence(self) -> &'static str {
                match self { $(Self::$invariant => $sentence,)* }
            }
        }
    };
}

invariants! {
    Drv1 = "INV-DRV-1", "no effect of a turn is released unless its commit succeeded";
    Drv2 = "INV-DRV-2", "a recovered machine agrees with the durable part of the live one after every commit";
    Drv3 = "INV-DRV-3", "one input causes a limited number of follow-ups";
    Wir1 = "INV-WIR-1", "a subject that is built from a route parses back to the same route";
    Wir2 = "INV-WIR-2", "an envelope that contradicts its subject is refused";
    Ans1 = "INV-ANS-1", "an outcome is definite only if an answer proves it";
    Prg1 = "INV-PRG-1", "the same program with the same input gives the same output and uses the same amount of gas";
    Consumer1 = "INV-CONSUMER-1", "acked ≤ durable ≤ applied ≤ delivered";
    Consumer2 = "INV-CONSUMER-2", "messages are applied in the order of the stream, without gaps";
    Consumer3 = "INV-CONSUMER-3", "the checkpoint in memory is the checkpoint in the table";
    Consumer4 = "INV-CONSUMER-4", "outstanding pulls never request more than `in_flight_max` messages";
    Consumer5 = "INV-CONSUMER-5", "a delivery of an earlier generation changes nothing";
    Consumer6 = "INV-CONSUMER-6", "the stream still contains what was applied, or the partition stops";
    Consumer7 = "INV-CONSUMER-7", "a consumer that finds another store's consumer in its place pulls nothing, and stops";
    Consumer8 = "INV-CONSUMER-8", "no message of a tenant is skipped while the partition has the tenant, and none is applied while it does not";
    Dead1 = "INV-DEAD-1", "while a key is blocked, only its first message may be applied, when an operator replays it; later messages are stored in order";
    Dead2 = "INV-DEAD-2", "a dead letter is stored in the commit that advances the checkpoint past it";
    Dead3 = "INV-DEAD-3", "a group counts the keys and messages that are blocked for its cause";
    Dead4 = "INV-DEAD-4", "a selection accounts for every key in it, and for every message that was released by it";
    Fair1 = "INV-FAIR-1", "the messages of one tenant for a view or a saga are applied in order, and each one once, even if they are deferred";
    Out1 = "INV-OUT-1", "the entries of one lane are sent in order, one at a time";
    Out2 = "INV-OUT-2", "an entry is removed only after a definite answer, or in the commit that stores it as a dead letter";
    Out3 = "INV-OUT-3", "the message id names the entry, not the attempt";
    Out4 = "INV-OUT-4", "at most `in_flight_max` entries are in flight, and at most `in_flight_tenant_max` of one tenant";
    Out5 = "INV-OUT-5", "positions only grow, and memory and table agree on them";
    Out6 = "INV-OUT-6", "after a conflict, the message on the subject is read before anything is decided";
    Out7 = "INV-OUT-7", "a tenant that has entries has one in memory, and waits for at most one entry of every other tenant";
    Out8 = "INV-OUT-8", "while an entry of a lane is a dead letter, no entry of the lane is sent; all of them become dead letters, in order";
    Out9 = "INV-OUT-9", "an entry is given up only after it was retried for the configured time";
    Saga1 = "INV-SAGA-1", "a cause is applied to an instance at most once";
    Saga2 = "INV-SAGA-2", "a finished instance ignores every later event";
    Saga3 = "INV-SAGA-3", "compensation starts with the last step, covers every step that was done or may have been done, and waits until nothing is in flight";
    Saga4 = "INV-SAGA-4", "work items and timers commit together with the state, or not at all";
    Saga5 = "INV-SAGA-5", "work items leave in the order in which they were requested";
    Saga6 = "INV-SAGA-6", "a paused instance reacts to nothing; messages for it are held, and applied later in the same order";
    Saga7 = "INV-SAGA-7", "a finished instance waits for nothing: its timers are cancelled, and no messages are held for it";
    Saga8 = "INV-SAGA-8", "an instance reacts by the definition it started with, which is stored until the instance finishes or is migrated";
    Saga9 = "INV-SAGA-9", "the work items of a restarted instance have other ids than the work items before the restart";
    Saga10 = "INV-SAGA-10", "a replayed event starts no instance that may have existed before, unless an operator allows it";
    Saga11 = "INV-SAGA-11", "an instance that compensates either finishes, or shows what an operator can do";
    Saga12 = "INV-SAGA-12", "messages for an instance that compensates change its state, and request no work";
    Saga13 = "INV-SAGA-13", "the id of a work item is derived from its instance and step, not from its cause";
    Saga14 = "INV-SAGA-14", "the id of a signal belongs to one instance";
    Saga15 = "INV-SAGA-15", "the first saga of an application ignores the events from before it was deployed";
    Saga16 = "INV-SAGA-16", "an instance has rows in `saga_cause` exactly while it is open";
    Keep1 = "INV-KEEP-1", "a finished row is indexed once, and removed when its retention is over";
    Eff1 = "INV-EFF-1", "the start of an attempt is durable before the attempt is released";
    Eff2 = "INV-EFF-2", "the idempotency key is the same in every attempt";
    Eff3 = "INV-EFF-3", "an effect has at most one attempt in flight";
    Eff4 = "INV-EFF-4", "an effect is settled once, and the same commit contains its result; an effect that needs attention changes only when an operator acts";
    Eff5 = "INV-EFF-5", "an attempt without an answer is recorded, and an at-most-once effect is not repeated after it, unless an operator says so";
    Eff6 = "INV-EFF-6", "no attempt starts after the time limit of its effect";
    Eff7 = "INV-EFF-7", "after a circuit breaker opens, calls to its upstream start one at a time until the upstream answers";
    Eff8 = "INV-EFF-8", "the calls in flight, and the calls that start within a second, do not exceed the limits of their key";
    Eff9 = "INV-EFF-9", "a refusal after an attempt without an answer is not a definite refusal: the saga learns that the effect may have been carried out, or an operator decides";
    Eff10 = "INV-EFF-10", "if a service asks to wait, no attempt starts before that time is over";
    Eff11 = "INV-EFF-11", "after a restore, an effect that may have been called since the backup is called only if an operator says so";
    Sch1 = "INV-SCH-1", "both tables contain the same timers";
    Sch2 = "INV-SCH-2", "a timer fires once, or is cancelled";
    Sch3 = "INV-SCH-3", "no timer fires before its time by the wall clock";
    Sch4 = "INV-SCH-4", "at most `fired_max` timers fire in one step";
    Cron1 = "INV-CRON-1", "an occurrence fires at most once, and the occurrences of a schedule and a tenant fire in the order of their times";
    Cron2 = "INV-CRON-2", "no occurrence fires before its time by the wall clock";
    Cron3 = "INV-CRON-3", "every due occurrence fires, unless it is missed, or skipped because the previous one is still running";
    Cron4 = "INV-CRON-4", "memory and table contain the same rows";
    Cron5 = "INV-CRON-5", "no occurrence fires while the previous one is running, unless the schedule allows it";
    Cron6 = "INV-CRON-6", "while a schedule is paused, only triggered occurrences fire";
    Cron7 = "INV-CRON-7", "an occurrence that an operator requests fires once; a backfill fires all its occurrences, unless it is stopped";
    Agg1 = "INV-AGG-1", "the versions of an aggregate are contiguous from one";
    Agg2 = "INV-AGG-2", "a command id has one outcome";
    Agg3 = "INV-AGG-3", "after an unknown append or a conflict, the stream is read before deciding again";
    Agg4 = "INV-AGG-4", "attempts and queues are limited, and the caller always gets an answer";
    Agg5 = "INV-AGG-5", "a history that cannot be read is never skipped, and never treated as a refusal; its commands wait until it can be read, or until an operator accepts the missing events";
    Agg6 = "INV-AGG-6", "the stored state equals the fold of the stream up to its last sequence, under the definition that it names; nothing is decided on the state of another definition";
    Agg7 = "INV-AGG-7", "a refusal is decided only on a state read from the stream after the command arrived";
    Agg8 = "INV-AGG-8", "the stream still contains the last event seen and everything before it, or the node stops";
    Agg9 = "INV-AGG-9", "a payload that was stored in an earlier form is converted by `upcast` before it is applied";
    Prj1 = "INV-PRJ-1", "a view's row and the checkpoint past its event are stored in one commit";
    Prj2 = "INV-PRJ-2", "a view equals the fold of the stream up to its checkpoint, without deferred events";
    Prj3 = "INV-PRJ-3", "per source, the versions applied or dropped are contiguous, and only operators drop events";
    Prj4 = "INV-PRJ-4", "a view is complete only when one definition made all its rows, from the first event on";
    Prj5 = "INV-PRJ-5", "an index that queries use has exactly one entry for each row";
    Prj6 = "INV-PRJ-6", "a version is promoted only when it has every event that queries have seen";
    Prj7 = "INV-PRJ-7", "a view has reached the position of a command only when its events are applied or dropped";
    Drn1 = "INV-DRN-1", "no new work is accepted after a stop";
    Drn2 = "INV-DRN-2", "a drain is clean only if nothing is in flight";
    Drn3 = "INV-DRN-3", "a drain ends by its deadline, with a correct report";
    Drn4 = "INV-DRN-4", "a second stop has no effect";
    Drn5 = "INV-DRN-5", "no call starts after a stop, and nothing is sent after the report";
    Ers1 = "INV-ERS-1", "after an erasure, nothing of the tenant is left, and nothing of another tenant is missing";
    Ers2 = "INV-ERS-2", "an erasure explains the missing messages that it removed, and no others";
    Ten1 = "INV-TEN-1", "no message, row or answer of a tenant is caused by, addressed to or visible to another tenant";
    Once1 = "INV-ONCE-1", "everything that was decided takes effect at the broker and at the services: nothing is lost, and nothing happens twice";
    Cons1 = "INV-CONS-1", "money and stock are neither lost nor created";
    Live1 = "INV-LIVE-1", "after the faults stop, everything that was accepted finishes";
    Div1 = "INV-DIV-1", "a node whose state does not match the logs notices it, and does not report that it is ready";
    Brk1 = "INV-BRK-1", "an acknowledged message is stored exactly once until something is allowed to remove it";
    Brk2 = "INV-BRK-2", "a consumer delivers the messages that match its filters in order, and redelivers each one until it is settled";
}
