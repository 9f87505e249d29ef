//! The invariants, injected faults and marks of timers.

cloudlysis_machine::register! {
    invariants: Invariant {
        SCH_1 = "INV-SCH-1", "both tables contain the same timers";
        SCH_2 = "INV-SCH-2", "a timer fires once, or is cancelled";
        SCH_3 = "INV-SCH-3", "no timer fires before its time by the wall clock";
        SCH_4 = "INV-SCH-4", "at most `fired_max` timers fire in one step";
    }

    faults: InjectedFault {
        SCHEDULE_FIRE_AND_KEEP = "ScheduleFireAndKeep", "a timer that has fired stays in its tables";
        SCHEDULE_TRUST_SLEEP = "ScheduleTrustSleep", "a timer fires when the machine wakes up, without a check of the clock";
        SCHEDULE_HALF_CANCELLED = "ScheduleHalfCancelled", "a cancelled timer is removed from one table only";
        SCHEDULE_FIRE_ALL = "ScheduleFireAll", "all due timers fire in one step";
    }

    marks: Mark {
        SCHEDULE_CROWDED = "schedule_crowded", "the maximum number of timers fired in one step";
    }
}
