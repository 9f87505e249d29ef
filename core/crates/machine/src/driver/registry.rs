//! The invariants and injected faults of the driver.

crate::register! {
    invariants: Invariant {
        DRV_1 = "INV-DRV-1", "no effect of a turn is released unless its commit succeeded";
        DRV_2 = "INV-DRV-2", "a recovered machine agrees with the durable part of the live one after every commit";
        DRV_3 = "INV-DRV-3", "one input causes a limited number of follow-ups";
    }

    faults: InjectedFault {
        DRIVER_RELEASE_BEFORE_COMMIT = "DriverReleaseBeforeCommit", "the driver releases outputs although the commit failed";
    }
}
