//! The tests of the simulator. They are one program, so they are linked once and share the cores.
//!
//! Without optimisation, only a few worlds run. `cargo test -p sim-tests --profile sim` runs all tests.

mod chance;
mod determinism;
mod failover;
mod findings;
mod isolation;
mod marks;
mod mutants;
mod scripts;
mod seeds;
mod shorthands;
