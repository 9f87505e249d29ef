//! What a partition reports to probes and metrics.

use cloudlysis_core::drain::Report;

/// The status of a partition, for probes and metrics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Status {
    /// The reasons why it does not accept work; empty if it does.
    pub not_ready: Vec<String>,
    /// The parts of its work that it cannot do yet although it is ready, with reasons.
    pub catching_up: Vec<String>,
    /// It was ready when the replacement of its machine began. Requests wait for the next one.
    pub is_switching: bool,
    /// Why it has stopped permanently.
    pub halted: Option<String>,
    /// Why the store cannot be written: set when a commit fails, and cleared when one succeeds.
    pub store_error: Option<String>,
    /// The result of its drain.
    pub drained: Option<Report>,
}

impl Status {
    /// Until the machine is recovered, the partition reports that it is not ready.
    pub fn starting() -> Self {
        Self { not_ready: vec!["starting".to_owned()], ..Self::default() }
    }

    pub(crate) fn accepts_work(&self) -> bool {
        self.is_switching || self.not_ready.is_empty()
    }
}

const HALTED: &str = "halted: ";

/// The reason why a partition that has halted is not ready.
#[must_use]
pub fn halt_reason(why: &str) -> String {
    [HALTED, why].concat()
}

/// Whether a reason from `/ready` is such a one. The names of nodes and partitions come before it.
#[must_use]
pub fn is_halt_reason(reason: &str) -> bool {
    reason.starts_with(HALTED) || reason.contains(&format!(": {HALTED}"))
}
