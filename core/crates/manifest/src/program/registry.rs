//! The invariants of programs.

cloudlysis_machine::register! {
    invariants: Invariant {
        PRG_1 = "INV-PRG-1", "the same program with the same input gives the same output and uses the same amount of gas";
    }
}
