//! The invariants, injected faults and marks of dead letters.

cloudlysis_machine::register! {
    invariants: Invariant {
        DEAD_1 = "INV-DEAD-1", "while a key is blocked, only its first message may be applied, when an operator replays it; later messages are stored in order";
        DEAD_2 = "INV-DEAD-2", "a dead letter is stored in the commit that advances the checkpoint past it";
        DEAD_3 = "INV-DEAD-3", "a group counts the keys and messages that are blocked for its cause";
        DEAD_4 = "INV-DEAD-4", "a selection accounts for every key in it, and for every message that was released by it";
        DEAD_5 = "INV-DEAD-5", "a selection decides nothing about a message that an instance got after it";
    }

    faults: InjectedFault {
        DEAD_LETTER_LET_THROUGH = "DeadLetterLetThrough", "later messages of a blocked key are applied";
        DEAD_LETTER_KEY_RUNS_ON = "DeadLetterKeyRunsOn", "a key also covers longer subjects that begin with its subject";
        DEAD_LETTER_COUNTS_FIRST_ONLY = "DeadLetterCountsFirstOnly", "a group counts only the first message of each key";
        DEAD_LETTER_FREE_TOO_SOON = "DeadLetterFreeTooSoon", "a key is no longer blocked after its first message was released, although others are stored";
        DEAD_LETTER_DECIDES_UNSEEN = "DeadLetterDecidesUnseen", "a replay also retries the compensations that are refused while it runs";
        DEAD_LETTER_FORGET_FAILED = "DeadLetterForgetFailed", "a dead letter that fails again is deleted";
    }

    marks: Mark {
        DEAD_LETTER_PARKED = "quarantine_parked", "a message could not be applied and became a dead letter";
        DEAD_LETTER_FOLLOWED = "quarantine_followed", "a later message of a blocked key was stored behind the first one";
        DEAD_LETTER_REPLAYED = "quarantine_replayed", "a dead letter was applied because an operator replayed it";
        DEAD_LETTER_DISCARDED = "quarantine_discarded", "an operator discarded a dead letter";
        DEAD_LETTER_FAILED_AGAIN = "quarantine_failed_again", "a dead letter was replayed and failed again";
    }
}
