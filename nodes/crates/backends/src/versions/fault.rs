//! Injected faults in the switch between versions. That is asynchronous code, so only the network simulation can show them.

use std::sync::OnceLock;

/// All simulated nodes share it.
static INJECTED: OnceLock<Fault> = OnceLock::new();

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// INV-DEP-1: a takeover uses the application of its process, whatever the journal has.
    TakeoverIgnoresJournal,
    /// INV-DEP-2: a node handles the messages of later versions.
    GateIsOpen,
    /// INV-DEP-3: a process reads the bucket only when it meets a later version.
    PollsOnlyOnDemand,
    /// INV-DEP-10: a process that cannot read the bucket keeps its roles.
    RolesNeverExpire,
}

impl Fault {
    /// # Panics
    /// If a fault is injected already.
    pub fn inject(self) {
        INJECTED.set(self).expect("one fault for each run");
    }

    /// Always `false` outside the network simulation.
    #[must_use]
    pub fn is_injected(self) -> bool {
        cfg!(network_simulation) && INJECTED.get() == Some(&self)
    }
}
