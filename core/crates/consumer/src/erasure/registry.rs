//! The invariants and injected faults of an erasure.

cloudlysis_machine::register! {
    invariants: Invariant {
        ERS_1 = "INV-ERS-1", "after an erasure, nothing of the tenant is left, and nothing of another tenant is missing";
        ERS_2 = "INV-ERS-2", "an erasure explains the missing messages that it removed, and no others";
        ERS_3 = "INV-ERS-3", "after the erasure of an aggregate, no store has its data, and other aggregates keep theirs";
        ERS_4 = "INV-ERS-4", "an erasure is not clean while a saga that it has started is open, or a descendant of that saga";
    }
    faults: InjectedFault {
        SWEEP_LEAVES_HISTORIES = "SweepLeavesHistories", "the histories of an erased tenant stay in the store";
    }
}
