//! The invariants of the whole system. No single machine can check them; the oracles of the simulator do.

cloudlysis_machine::register! {
    invariants: Invariant {
        TEN_1 = "INV-TEN-1", "no message, row or answer of a tenant is caused by, addressed to or visible to another tenant";
        ONCE_1 = "INV-ONCE-1", "everything that was decided takes effect at the broker and at the services: nothing is lost, and nothing happens twice";
        CONS_1 = "INV-CONS-1", "money and stock are neither lost nor created";
        LIVE_1 = "INV-LIVE-1", "after the faults stop, everything that was accepted finishes";
        DIV_1 = "INV-DIV-1", "a node whose state does not match the logs notices it, and does not report that it is ready";
        DEP_1 = "INV-DEP-1", "the version of a store never falls, also at a takeover";
        DEP_2 = "INV-DEP-2", "no node handles a message or a response of a later version";
        DEP_3 = "INV-DEP-3", "a version has no effect before it is in the bucket, and then every running node reaches it";
        DEP_6 = "INV-DEP-6", "no deployment changes a final result";
        DEP_7 = "INV-DEP-7", "after a plan without errors, no checked program meets a missing name or field";
        DEP_10 = "INV-DEP-10", "a node trusts the roles of a version only for a minute after it has last read the bucket";
    }

    faults: InjectedFault {
        PLAN_IGNORES_SHARED_FIELDS = "PlanIgnoresSharedFields", "a plan does not compare the writers and the readers of shared fields";
        PLAN_KEEPS_CLAIMS = "PlanKeepsClaims", "a unique value that is computed in another way is not claimed again";
        PLAN_IGNORES_INSTANCES = "PlanIgnoresInstances", "a plan does not check the definitions of open instances";
    }
}
