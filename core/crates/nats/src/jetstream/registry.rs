//! The invariants of JetStream.

cloudlysis_machine::register! {
    invariants: Invariant {
        BRK_1 = "INV-BRK-1", "an acknowledged message is stored exactly once until something is allowed to remove it";
        BRK_2 = "INV-BRK-2", "a consumer delivers the messages that match its filters in order, and redelivers each one until it is settled";
    }
}
