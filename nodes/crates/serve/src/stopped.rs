//! The result of stopping the nodes of a process, which determines the exit code.

use crate::ServeError;
use cloudlysis_core::drain::Report;
use cloudlysis_process::status::Status;

/// The result of stopping one or more nodes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[must_use]
pub struct Stopped {
    /// Requests without a response.
    in_flight: usize,
    /// Nodes that did not stop normally, and why.
    failures: Vec<String>,
}

impl Stopped {
    /// The result for one node. `report` is `None` if its drain did not end in time.
    pub fn of(node: &'static str, report: Option<Report>, status: &Status) -> Self {
        let failure = match (&status.halted, report) {
            (Some(reason), _) => Some(format!("{node} had stopped: {reason}")),
            (None, Some(_)) => None,
            (None, None) => Some(format!("the drain of {node} did not end in time: see the log")),
        };
        let in_flight = report.map_or(0, |report| if report.clean { 0 } else { report.left.in_flight });
        Self { in_flight, failures: failure.into_iter().collect() }
    }

    /// Combines two results.
    pub fn and(mut self, other: Self) -> Self {
        self.in_flight += other.in_flight;
        self.failures.extend(other.failures);
        self
    }

    /// Why nodes have no report of their drain.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        (!self.failures.is_empty()).then(|| self.failures.join("; "))
    }

    /// The result of the process. It is an error if a partition had stopped, so that a supervisor notices it.
    pub fn done(self) -> Result<(), ServeError> {
        if let Some(failure) = self.failure() {
            return Err(ServeError::Halted(failure));
        }

        let in_flight = self.in_flight;
        if in_flight > 0 {
            return Err(ServeError::Unclean { in_flight });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::drain::Remaining;

    fn node(clean: bool, in_flight: usize, halted: Option<&str>) -> Stopped {
        let report = Report { clean, left: Remaining { in_flight, waiting: 3, is_suspended: false } };
        let status = Status { halted: halted.map(str::to_owned), ..Status::default() };
        Stopped::of("runner", halted.is_none().then_some(report), &status)
    }

    fn error(stopped: Stopped) -> Option<String> {
        stopped.done().err().map(|error| error.to_string())
    }

    #[test]
    fn a_node_that_did_not_stop_normally_is_an_error() {
        assert_eq!(error(node(true, 0, None).and(node(true, 0, None))), None);
        let unclean = error(node(true, 0, None).and(node(false, 2, None))).expect("an error");
        assert!(unclean.contains("2 request(s)"), "{unclean}");
        let halted = error(node(false, 2, None).and(node(true, 0, Some("it panicked")))).expect("an error");
        assert_eq!(halted, "runner had stopped: it panicked");
        let timed_out = error(Stopped::of("runner", None, &Status::default())).expect("an error");
        assert!(timed_out.contains("did not end in time"), "{timed_out}");
    }
}
