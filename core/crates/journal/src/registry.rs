//! The invariants and injected faults of the journal.

cloudlysis_machine::register! {
    invariants: Invariant {
        JRN_1 = "INV-JRN-1", "no output leaves before its turn is in the journal";
        JRN_2 = "INV-JRN-2", "after a claim, no message of an earlier owner is stored";
        JRN_3 = "INV-JRN-3", "a complete store equals the journal up to its position";
        JRN_4 = "INV-JRN-4", "a turn is applied completely or not at all";
        JRN_5 = "INV-JRN-5", "after its first copy, the journal alone gives the store";
        JRN_6 = "INV-JRN-6", "only a stored message decides an append";
        JRN_7 = "INV-JRN-7", "a store does not follow or claim a journal that contradicts it";
        JRN_8 = "INV-JRN-8", "when a tenant counts as erased, no message of the journal has its rows";
        OWN_1 = "INV-OWN-1", "only a complete store claims a journal";
        OWN_2 = "INV-OWN-2", "an output leaves only after a recent confirmation";
        OWN_3 = "INV-OWN-3", "after the faults stop, the partition gets one owner and keeps it";
        SPLIT_1 = "INV-SPLIT-1", "a child begins with exactly the rows of its parent at the split";
        SPLIT_2 = "INV-SPLIT-2", "an empty disk can get the rows of a child at any time";
    }

    faults: InjectedFault {
        JOURNAL_CONFIRMS_EARLY = "JournalConfirmsEarly", "an append without a response counts as stored";
        JOURNAL_IGNORES_FENCE = "JournalIgnoresFence", "an owner that finds another message at its sequence appends behind it";
        JOURNAL_SAVES_EARLY = "JournalSavesEarly", "a store is committed with a turn that is not confirmed";
        JOURNAL_KEEPS_PIECES = "JournalKeepsPieces", "the pieces of an unfinished turn are applied at the next claim";
        JOURNAL_PURGES_EARLY = "JournalPurgesEarly", "the journal is purged when a copy begins";
        JOURNAL_TRUSTS_CONFLICT = "JournalTrustsConflict", "the error `wrong last sequence` counts as a lost append";
        JOURNAL_SKIPS_HASH = "JournalSkipsHash", "a follower does not compare hashes";
        JOURNAL_ERASES_EARLY = "JournalErasesEarly", "an erasure counts as finished before the purge";
        OWNER_CLAIMS_INCOMPLETE = "OwnerClaimsIncomplete", "a follower claims before it has read a whole copy";
        OWNER_TRUSTS_OLD_APPEND = "OwnerTrustsOldAppend", "outputs leave although the last append is old";
        OWNER_IGNORES_PRESENCE = "OwnerIgnoresPresence", "a follower claims although the owner is present";
        SPLIT_READS_ON = "SplitReadsOn", "a replica of a child applies turns of the parent after the split";
        SPLIT_PURGES_EARLY = "SplitPurgesEarly", "a parent purges before its child has a whole copy";
    }
}
