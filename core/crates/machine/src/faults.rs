//! Injected faults: deliberate bugs that tests can switch on, to prove that an oracle or a test notices them.
//!
//! A machine lists its faults in its module `registry`. Each fault is one line at one place in the code. It is off unless
//! the build has debug assertions and the fault is injected at run time. In a release build [`InjectedFaults::has`] is
//! always `false`, and the compiler removes these lines.
//!
//! Each fault is noticed twice: by a mutation test of its own machine, and by an oracle of the simulator. The table in
//! `sim-tests` names the oracle and how many seeds it may need. A test checks that every fault is in that table, or
//! is listed with the reason why no world shows it.

use crate::registry::entry_type;

entry_type! {
    /// A deliberate bug.
    InjectedFault
}

/// The faults injected into a machine: none or one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct InjectedFaults {
    planted: Option<InjectedFault>,
}

impl InjectedFaults {
    /// No fault, as in every node.
    pub const NONE: Self = Self { planted: None };

    /// Injects one fault.
    ///
    /// # Panics
    /// In a release build, where the fault would do nothing.
    #[must_use]
    pub const fn planted(fault: InjectedFault) -> Self {
        if !cfg!(debug_assertions) {
            panic!("a release build has no injected faults: use `--profile sim`");
        }
        Self { planted: Some(fault) }
    }

    /// Whether this fault is injected.
    #[must_use]
    #[inline]
    pub fn has(self, fault: InjectedFault) -> bool {
        cfg!(debug_assertions) && matches!(self.planted, Some(planted) if planted.id() == fault.id())
    }
}
