//! The invariants and injected faults of the list of members.

cloudlysis_machine::register! {
    invariants: Invariant {
        MBR_1 = "INV-MBR-1", "no registered store continues behind deleted events that it has not read";
        MBR_2 = "INV-MBR-2", "after a timeout, an erasure passes a replica only if that can no longer serve";
    }

    faults: InjectedFault {
        MEMBER_WITHOUT_CONSUMER_IS_PASSED = "MemberWithoutConsumerIsPassed", "an erasure takes a missing consumer for no reader";
        MEMBER_CONTINUES_AFTER_RETIREMENT = "MemberContinuesAfterRetirement", "a retired view continues at its checkpoint";
        MEMBER_TIMES_OUT_EARLY = "MemberTimesOutEarly", "a replica counts as absent before its read lease has ended";
        MEMBER_KEEPS_REVISION = "MemberKeepsRevision", "a replica replaces its consumer without a new revision";
    }
}
