//! The invariants, injected faults and marks of time slices.

cloudlysis_machine::register! {
    invariants: Invariant {
        FAIR_1 = "INV-FAIR-1", "the messages of one tenant for a view or a saga are applied in order, and each one once, even if they are deferred";
    }

    faults: InjectedFault {
        FAIRNESS_OVERTAKES = "FairnessOvertakes", "a message is applied although earlier ones of its tenant are deferred";
        FAIRNESS_FORGETS = "FairnessForgets", "a deferred message is not stored";
    }

    marks: Mark {
        FAIRNESS_DEFERRED = "fairness_deferred", "a message waited because its tenant had used up its time slice";
        FAIRNESS_FULL = "fairness_full", "too many messages were deferred: a tenant applied one message for each that it deferred";
    }
}
