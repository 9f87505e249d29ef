//! The invariants, injected faults and marks of schedules.

cloudlysis_machine::register! {
    invariants: Invariant {
        CRON_1 = "INV-CRON-1", "an occurrence fires at most once, and the occurrences of a schedule and a tenant fire in the order of their times";
        CRON_2 = "INV-CRON-2", "no occurrence fires before its time by the wall clock";
        CRON_3 = "INV-CRON-3", "every due occurrence fires, unless it is missed, or skipped because the previous one is still running";
        CRON_4 = "INV-CRON-4", "memory and table contain the same rows";
        CRON_5 = "INV-CRON-5", "no occurrence fires while the previous one is running, unless the schedule allows it";
        CRON_6 = "INV-CRON-6", "while a schedule is paused, only triggered occurrences fire";
        CRON_7 = "INV-CRON-7", "an occurrence that an operator requests fires once; a backfill fires all its occurrences, unless it is stopped";
    }

    faults: InjectedFault {
        RECURRING_FIRE_AND_STAY = "RecurringFireAndStay", "an occurrence that has fired stays the next one";
        RECURRING_SKIPS_LATE = "RecurringSkipsLate", "occurrences that are made up for are skipped, because the first of them is still running";
        RECURRING_FORGET_MISSED = "RecurringForgetMissed", "occurrences that became due while the node was down do not fire";
        RECURRING_TRUST_SLEEP = "RecurringTrustSleep", "an occurrence fires when the machine wakes up, without a check of the clock";
        RECURRING_IGNORE_OVERLAP = "RecurringIgnoreOverlap", "an occurrence fires although the previous one is still running";
        RECURRING_PAUSE_LEAKS = "RecurringPauseLeaks", "a paused schedule still fires";
        RECURRING_TRIGGER_AGAIN = "RecurringTriggerAgain", "a trigger request that was already carried out is carried out again";
        RECURRING_BACKFILL_STAYS = "RecurringBackfillStays", "a backfill does not move on after an occurrence has fired";
        RECURRING_ROW_NOT_STORED = "RecurringRowNotStored", "the row of a schedule changes only in memory";
    }

    marks: Mark {
        RECURRING_MISSED = "recurring_missed", "occurrences of a schedule were missed: they were too old or too many";
        RECURRING_SKIPPED = "recurring_skipped", "an occurrence was skipped because the previous one was still running";
        RECURRING_QUEUED = "recurring_queued", "an occurrence waited for the end of the previous one";
        RECURRING_RESUMED = "recurring_resumed", "a schedule resumed with occurrences that had become due while it was paused";
        RECURRING_TRIGGERED = "recurring_triggered", "an operator triggered an occurrence";
        RECURRING_BACKFILLED = "recurring_backfilled", "a backfill fired an occurrence";
        RECURRING_BACKFILL_WAITED = "recurring_backfill_waited", "a backfill waited for the end of another occurrence";
        RECURRING_ASKED_AGAIN = "recurring_asked_again", "an operator repeated a request that was already carried out, and nothing fired";
    }
}
