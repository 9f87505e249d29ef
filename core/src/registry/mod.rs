//! The invariants, marks and injected faults of all machines, for the simulator and the metrics.
//!
//! Each machine lists its own in its module `registry`. A new machine adds its lists here; a test notices a missing one.

mod system;

pub mod invariants {
    use cloudlysis_machine::Invariant;

    pub use super::system::invariants::*;
    pub use crate::members::registry::invariants::*;
    pub use cloudlysis_aggregate::aggregate::registry::invariants::*;
    pub use cloudlysis_consumer::consumer::registry::invariants::*;
    pub use cloudlysis_consumer::dead_letters::registry::invariants::*;
    pub use cloudlysis_consumer::erasure::registry::invariants::*;
    pub use cloudlysis_consumer::fairness::registry::invariants::*;
    pub use cloudlysis_delivery::effect::registry::invariants::*;
    pub use cloudlysis_delivery::outbox::registry::invariants::*;
    pub use cloudlysis_journal::registry::invariants::*;
    pub use cloudlysis_machine::drain::registry::invariants::*;
    pub use cloudlysis_machine::driver::registry::invariants::*;
    pub use cloudlysis_machine::wire::registry::invariants::*;
    pub use cloudlysis_manifest::program::registry::invariants::*;
    pub use cloudlysis_projection::projection::registry::invariants::*;
    pub use cloudlysis_runner::batch::registry::invariants::*;
    pub use cloudlysis_runner::runner::registry::invariants::*;
    pub use cloudlysis_runner::saga::registry::invariants::*;
    pub use cloudlysis_runner::schedules::registry::invariants::*;
    pub use cloudlysis_runner::timers::registry::invariants::*;

    /// The lists of all machines.
    pub const ALL: &[&[Invariant]] = &[
        cloudlysis_machine::driver::registry::invariants::ALL,
        cloudlysis_machine::wire::registry::invariants::ALL,
        cloudlysis_manifest::program::registry::invariants::ALL,
        cloudlysis_consumer::consumer::registry::invariants::ALL,
        cloudlysis_consumer::dead_letters::registry::invariants::ALL,
        cloudlysis_consumer::fairness::registry::invariants::ALL,
        cloudlysis_delivery::outbox::registry::invariants::ALL,
        cloudlysis_runner::saga::registry::invariants::ALL,
        cloudlysis_runner::runner::registry::invariants::ALL,
        cloudlysis_delivery::effect::registry::invariants::ALL,
        cloudlysis_runner::timers::registry::invariants::ALL,
        cloudlysis_runner::schedules::registry::invariants::ALL,
        cloudlysis_aggregate::aggregate::registry::invariants::ALL,
        cloudlysis_projection::projection::registry::invariants::ALL,
        cloudlysis_machine::drain::registry::invariants::ALL,
        cloudlysis_journal::registry::invariants::ALL,
        cloudlysis_runner::batch::registry::invariants::ALL,
        cloudlysis_consumer::erasure::registry::invariants::ALL,
        super::system::invariants::ALL,
        crate::members::registry::invariants::ALL,
    ];

    pub fn all() -> impl Iterator<Item = Invariant> {
        ALL.iter().copied().flatten().copied()
    }
}

pub mod marks {
    use cloudlysis_machine::Mark;

    pub use cloudlysis_aggregate::aggregate::registry::marks::*;
    pub use cloudlysis_consumer::consumer::registry::marks::*;
    pub use cloudlysis_consumer::dead_letters::registry::marks::*;
    pub use cloudlysis_consumer::fairness::registry::marks::*;
    pub use cloudlysis_delivery::effect::registry::marks::*;
    pub use cloudlysis_delivery::outbox::registry::marks::*;
    pub use cloudlysis_machine::drain::registry::marks::*;
    pub use cloudlysis_projection::projection::registry::marks::*;
    pub use cloudlysis_runner::runner::registry::marks::*;
    pub use cloudlysis_runner::saga::registry::marks::*;
    pub use cloudlysis_runner::schedules::registry::marks::*;
    pub use cloudlysis_runner::timers::registry::marks::*;

    /// The lists of all machines.
    pub const ALL: &[&[Mark]] = &[
        cloudlysis_consumer::consumer::registry::marks::ALL,
        cloudlysis_consumer::dead_letters::registry::marks::ALL,
        cloudlysis_consumer::fairness::registry::marks::ALL,
        cloudlysis_delivery::outbox::registry::marks::ALL,
        cloudlysis_runner::saga::registry::marks::ALL,
        cloudlysis_runner::runner::registry::marks::ALL,
        cloudlysis_delivery::effect::registry::marks::ALL,
        cloudlysis_runner::timers::registry::marks::ALL,
        cloudlysis_runner::schedules::registry::marks::ALL,
        cloudlysis_aggregate::aggregate::registry::marks::ALL,
        cloudlysis_projection::projection::registry::marks::ALL,
        cloudlysis_machine::drain::registry::marks::ALL,
    ];

    pub fn all() -> impl Iterator<Item = Mark> {
        ALL.iter().copied().flatten().copied()
    }
}

pub mod faults {
    use cloudlysis_machine::InjectedFault;

    pub use super::system::faults::*;
    pub use crate::members::registry::faults::*;
    pub use cloudlysis_aggregate::aggregate::registry::faults::*;
    pub use cloudlysis_consumer::consumer::registry::faults::*;
    pub use cloudlysis_consumer::dead_letters::registry::faults::*;
    pub use cloudlysis_consumer::erasure::registry::faults::*;
    pub use cloudlysis_consumer::fairness::registry::faults::*;
    pub use cloudlysis_delivery::effect::registry::faults::*;
    pub use cloudlysis_delivery::outbox::registry::faults::*;
    pub use cloudlysis_journal::registry::faults::*;
    pub use cloudlysis_machine::drain::registry::faults::*;
    pub use cloudlysis_machine::driver::registry::faults::*;
    pub use cloudlysis_machine::wire::registry::faults::*;
    pub use cloudlysis_projection::projection::registry::faults::*;
    pub use cloudlysis_runner::batch::registry::faults::*;
    pub use cloudlysis_runner::runner::registry::faults::*;
    pub use cloudlysis_runner::saga::registry::faults::*;
    pub use cloudlysis_runner::schedules::registry::faults::*;
    pub use cloudlysis_runner::timers::registry::faults::*;

    /// The lists of all machines.
    pub const ALL: &[&[InjectedFault]] = &[
        cloudlysis_machine::driver::registry::faults::ALL,
        cloudlysis_machine::wire::registry::faults::ALL,
        cloudlysis_consumer::consumer::registry::faults::ALL,
        cloudlysis_consumer::dead_letters::registry::faults::ALL,
        cloudlysis_consumer::fairness::registry::faults::ALL,
        cloudlysis_delivery::outbox::registry::faults::ALL,
        cloudlysis_runner::saga::registry::faults::ALL,
        cloudlysis_runner::runner::registry::faults::ALL,
        cloudlysis_delivery::effect::registry::faults::ALL,
        cloudlysis_runner::timers::registry::faults::ALL,
        cloudlysis_runner::schedules::registry::faults::ALL,
        cloudlysis_aggregate::aggregate::registry::faults::ALL,
        cloudlysis_projection::projection::registry::faults::ALL,
        cloudlysis_machine::drain::registry::faults::ALL,
        cloudlysis_journal::registry::faults::ALL,
        cloudlysis_runner::batch::registry::faults::ALL,
        cloudlysis_consumer::erasure::registry::faults::ALL,
        super::system::faults::ALL,
        crate::members::registry::faults::ALL,
    ];

    pub fn all() -> impl Iterator<Item = InjectedFault> {
        ALL.iter().copied().flatten().copied()
    }
}
