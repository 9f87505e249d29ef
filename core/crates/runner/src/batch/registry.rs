//! The invariants and injected faults of batches.

cloudlysis_machine::register! {
    invariants: Invariant {
        BATCH_1 = "INV-BATCH-1", "a batch applies its action to each item once, and the same commit contains the result";
        BATCH_2 = "INV-BATCH-2", "a batch ends no child before a parent that it has too, so the parent does not react to that";
        BATCH_3 = "INV-BATCH-3", "a batch acts on an instance only while the cause holds by which it was selected";
        BATCH_4 = "INV-BATCH-4", "a batch does what its dry run has said, if the item has not changed since";
    }
    faults: InjectedFault {
        BATCH_DRY_RUN_GUESSES = "BatchDryRunGuesses", "a dry run says that every accepted action changes its instance";
        BATCH_FORGETS_PROGRESS = "BatchForgetsProgress", "the progress of a batch is stored only at its end";
        BATCH_CHILD_COMES_FIRST = "BatchChildComesFirst", "a batch takes its items in the order of the list, also a child before its parent";
        BATCH_TRUSTS_CAUSE = "BatchTrustsCause", "a batch does not check the selected cause again";
    }
}
