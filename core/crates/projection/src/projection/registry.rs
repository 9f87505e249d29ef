//! The invariants, injected faults and marks of views.

cloudlysis_machine::register! {
    invariants: Invariant {
        PRJ_1 = "INV-PRJ-1", "a view's row and the checkpoint past its event are stored in one commit";
        PRJ_2 = "INV-PRJ-2", "each version of a view equals the fold of the stream up to its checkpoint, under its own definition and upcasts, without deferred events";
        PRJ_3 = "INV-PRJ-3", "per source, the versions applied or dropped are contiguous, and only operators drop events";
        PRJ_4 = "INV-PRJ-4", "a view is complete only when one definition made all its rows, from the first event on";
        PRJ_5 = "INV-PRJ-5", "an index that queries use has exactly the entries of the rows";
        PRJ_6 = "INV-PRJ-6", "a version is promoted only when it has every event that queries have seen";
        PRJ_7 = "INV-PRJ-7", "a view has reached the position of a command only when its events are applied or dropped";
        PRJ_8 = "INV-PRJ-8", "a row that a saga reads has all events that its instance knows of, and passes no dead letter";
        PRJ_9 = "INV-PRJ-9", "a view is marked as incomplete if an event of its tenant is one of its dead letters";
        PRJ_10 = "INV-PRJ-10", "pages, counts and totals have exactly the rows that their caller can read by id";
        PRJ_11 = "INV-PRJ-11", "a version equals a build without the erased aggregates, or else it has recorded them, and its responses say so";
    }

    faults: InjectedFault {
        PROJECTION_STALE_ROW = "ProjectionStaleRow", "a view's row is computed from its value at the start of the turn";
        PROJECTION_SKIP_DEDUPE = "ProjectionSkipDedupe", "a view does not remember what it has applied";
        PROJECTION_FORGET_TENANT = "ProjectionForgetTenant", "the key of a view's row does not contain the tenant";
        PROJECTION_CLEARS_HALF = "ProjectionClearsHalf", "a crash ends the removal of a version's rows, and the remaining rows stay";
        PROJECTION_SHOWN_TOO_SOON = "ProjectionShownTooSoon", "a view counts as complete when its build begins";
        PROJECTION_KEEPS_OLD_ENTRY = "ProjectionKeepsOldEntry", "a changed row keeps its old entry in an index";
        PROJECTION_PROMOTES_BEHIND = "ProjectionPromotesBehind", "a version is promoted although it is behind the one that serves queries";
        PROJECTION_READ_PASSES_DEAD_LETTER = "ProjectionReadPassesDeadLetter", "a saga reads a row although an event for it is a dead letter";
        PROJECTION_HIDES_DEAD_LETTER = "ProjectionHidesDeadLetter", "a view with dead letters is not marked as incomplete";
        PROJECTION_TOTALS_SEE_ALL = "ProjectionTotalsSeeAll", "totals include the rows that their caller may not see";
        PROJECTION_REACHES_DEAD_LETTER = "ProjectionReachesDeadLetter", "a position counts as reached although its event is a dead letter";
        PROJECTION_IGNORES_RESTORE = "ProjectionIgnoresRestore", "a position that a restore has lost is taken for a later event with its sequence";
        PROJECTION_FORGET_DROPPED = "ProjectionForgetDropped", "a dropped event is not recorded";
        PROJECTION_ROW_WITHOUT_CHECKPOINT = "ProjectionRowWithoutCheckpoint", "a view's row is committed without the checkpoint past its event";
        PROJECTION_FORGETS_UPCASTS = "ProjectionForgetsUpcasts", "an earlier version of a view applies the upcasts of the current manifests";
        PROJECTION_ERASURE_KEEPS_ROW = "ProjectionErasureKeepsRow", "a view keeps the row of an erased aggregate";
        PROJECTION_FORGETS_ERASURE = "ProjectionForgetsErasure", "a view applies the events that another producer publishes for an erased aggregate";
        PROJECTION_KEEPS_ERASED_EVENTS = "ProjectionKeepsErasedEvents", "a summary does not record that it includes an erased aggregate";
        PROJECTION_RUNS_LONE_ERASURE = "ProjectionRunsLoneErasure", "a view runs its program for `erased` without an earlier event of the aggregate";
        DEAD_LETTER_NOT_STORED = "DeadLetterNotStored", "a view's checkpoint passes a failed message that is not stored as a dead letter";
    }

    marks: Mark {
        PROJECTION_DELETED = "projection_deleted", "a row was removed by the program of its view";
        PROJECTION_REPEATED = "projection_repeated", "events that a view had already applied arrived under another sequence";
        PROJECTION_REBUILT = "projection_rebuilt", "another version of a view began to serve queries";
        PROJECTION_REPLACED = "projection_replaced", "a version of a view was built again after an erasure";
        PROJECTION_REMOVED = "projection_removed", "a version of a view was removed, with its consumer";
        PROJECTION_DROPPED = "projection_dropped", "an operator dropped an event from a view";
        PROJECTION_GAP_ACCEPTED = "projection_gap_accepted", "an operator accepted missing events, and the events behind them were replayed";
        PROJECTION_HOLE = "projection_hole", "an event arrived whose predecessor is missing from a view";
    }
}
