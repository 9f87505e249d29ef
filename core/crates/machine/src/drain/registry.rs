//! The invariants, injected faults and marks of a drain.

crate::register! {
    invariants: Invariant {
        DRN_1 = "INV-DRN-1", "no new work is accepted after a stop";
        DRN_2 = "INV-DRN-2", "a drain is clean only if nothing is in flight";
        DRN_3 = "INV-DRN-3", "a drain ends by its deadline, with a correct report";
        DRN_4 = "INV-DRN-4", "a second stop has no effect";
        DRN_5 = "INV-DRN-5", "no call starts after a stop, and nothing is sent after the report";
    }

    faults: InjectedFault {
        DRAIN_CLAIM_CLEAN = "DrainClaimClean", "a drain is reported as clean although work is in flight";
        DRAIN_IGNORE_DEADLINE = "DrainIgnoreDeadline", "a drain waits for its work beyond the deadline";
        DRAIN_STARTS_AGAIN = "DrainStartsAgain", "a second stop starts the drain again, with its own deadline";
    }

    marks: Mark {
        DRAIN_FORCED = "drain_forced", "the drain deadline passed with work still in flight";
    }
}
