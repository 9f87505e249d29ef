//! Invariants: rules that must always hold, each with an id. A machine lists its own in its module `registry`.
//!
//! An id also appears in the header of its machine, in the code or oracle that checks it, in the [`Halt`](crate::Halt)
//! or panic that it causes, and beside the injected fault that must break it. A test checks that every id in the code
//! is registered, and that every registered invariant is used.
//!
//! Each invariant has an injected fault of its own that a simulated world catches (`sim-tests/src/mutants.rs`). Otherwise
//! `sim-tests/src/exemptions.rs` says why not, and which test covers it. A test checks this too.

use crate::registry::entry_type;

entry_type! {
    /// A rule that must always hold.
    Invariant
}
