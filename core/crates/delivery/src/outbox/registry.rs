//! The invariants, injected faults and marks of the outbox.

cloudlysis_machine::register! {
    invariants: Invariant {
        OUT_1 = "INV-OUT-1", "the entries of one lane are sent in order, one at a time";
        OUT_2 = "INV-OUT-2", "an entry is removed only after a definite response, or in the commit that stores it as a dead letter or in the ledger";
        OUT_3 = "INV-OUT-3", "the message id names the entry, not the attempt";
        OUT_4 = "INV-OUT-4", "at most `in_flight_max` entries are in flight, and at most `in_flight_tenant_max` of one tenant";
        OUT_5 = "INV-OUT-5", "positions only grow, and memory and table agree on them";
        OUT_6 = "INV-OUT-6", "after a conflict, the message on the subject is read before anything is decided";
        OUT_7 = "INV-OUT-7", "a tenant that has entries has one in memory, and waits for at most one entry of every other tenant";
        OUT_8 = "INV-OUT-8", "while an entry of a lane is a dead letter, no entry of the lane is sent; all of them become dead letters, in order";
        OUT_9 = "INV-OUT-9", "an entry is given up only if its command failed, or after it was retried for the configured time";
        OUT_10 = "INV-OUT-10", "entries that wait for an unavailable receiver do not delay those for others";
    }

    faults: InjectedFault {
        OUTBOX_TAIL_NOT_PERSISTED = "OutboxTailNotPersisted", "the outbox forgets its tail when it is empty, and reuses positions";
        OUTBOX_DELETE_ON_UNKNOWN = "OutboxDeleteOnUnknown", "the outbox removes an entry without a response";
        OUTBOX_FRESH_ID_PER_ATTEMPT = "OutboxFreshIdPerAttempt", "every attempt has its own message id, and does not expect to be the first on its subject";
        OUTBOX_ACCEPT_STALE = "OutboxAcceptStale", "the outbox accepts the response to an earlier attempt for the current one";
        OUTBOX_CONFLICT_IS_FOREIGN = "OutboxConflictIsForeign", "the outbox retries an entry after a conflict without reading the message on the subject";
        OUTBOX_LANE_RUNS_ON = "OutboxLaneRunsOn", "later entries of a lane are sent although an earlier one was given up";
        OUTBOX_GIVES_UP_AT_ONCE = "OutboxGivesUpAtOnce", "an entry is given up before it was retried for the configured time";
        OUTBOX_GIVES_UP_FOR_GOOD = "OutboxGivesUpForGood", "an entry that was given up is not stored as a dead letter";
        OUTBOX_LOOKS_AT_LAST = "OutboxLooksAtLast", "after a conflict the outbox reads the last message on the subject instead of the first";
        OUTBOX_NEVER_HELD = "OutboxNeverHeld", "entries are sent before the streams are verified";
        OUTBOX_IGNORE_LANE = "OutboxIgnoreLane", "the entries of one lane are sent in parallel";
        OUTBOX_CURSOR_STAYS = "OutboxCursorStays", "the outbox keeps searching the disk for entries although all are in memory";
        OUTBOX_WAITING_KEEPS_PLACE = "OutboxWaitingKeepsPlace", "entries for an unavailable receiver keep their places in memory, and each is retried";
        OUTBOX_CROWDED_OUT = "OutboxCrowdedOut", "the entries of one tenant may fill the whole memory of the outbox";
        OUTBOX_KEEPS_ITS_TURN = "OutboxKeepsItsTurn", "a tenant that has more entries is served again before other tenants";
        OUTBOX_ID_NAMES_ATTEMPT = "OutboxIdNamesAttempt", "the message id contains the number of the attempt";
        OUTBOX_ONE_TOO_MANY = "OutboxOneTooMany", "the outbox sends one entry more than its limit allows";
        OUTBOX_COUNTS_REMOVED = "OutboxCountsRemoved", "an entry that was removed from the table is still counted in memory";
        OUTBOX_CONFLICT_IS_OWN = "OutboxConflictIsOwn", "after a conflict, the outbox assumes that the message on the subject is its own";
        OUTBOX_REFUSAL_IS_SUCCESS = "OutboxRefusalIsSuccess", "a refused entry is reported to its saga as accepted";
        OUTBOX_RELEASE_MOVES_CURSOR = "OutboxReleaseMovesCursor", "a released lane moves the cursor past entries that are only on disk";
    }

    marks: Mark {
        OUTBOX_RETRY_UNKNOWN = "outbox_retry_unknown", "a request without a response was retried under the same id";
        OUTBOX_RETRY_BUSY = "outbox_retry_busy", "a request that was definitely not carried out was retried";
        OUTBOX_STALE = "outbox_stale", "the response to an earlier attempt was ignored";
        OUTBOX_FOUND_OWN = "outbox_found_own", "after a conflict, the message on the subject was our own earlier one";
        OUTBOX_FOREIGN = "outbox_foreign", "after a conflict, the message on the subject was not ours";
        OUTBOX_WINDOW_FULL = "outbox_window_full", "the outbox had too many entries in memory: a new one waited on disk";
        OUTBOX_LANE_BLOCKED = "outbox_lane_blocked", "an entry waited for an earlier one of its lane";
        OUTBOX_AWAITS_RECEIVER = "outbox_awaits_receiver", "an entry waited for an unavailable receiver, behind another one that was retried";
        OUTBOX_GAVE_UP = "outbox_gave_up", "an entry failed or was retried for too long, and became a dead letter";
        OUTBOX_LET_GO = "outbox_let_go", "an entry that had been given up was sent again because an operator replayed it";
        OUTBOX_HELD = "outbox_held", "a response arrived before the streams were verified: the entry was kept";
    }
}
