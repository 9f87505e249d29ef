//! Drain: how a partition stops. It takes no new work, finishes requests in flight, delivers waiting entries, and
//! reports what remains.
//!
//! ```text
//! Running ── stop ─► Stopping ── nothing in flight ─► Flushing ── nothing waits ─► Drained(clean)
//!                       └────────── deadline ────────────┴───────────────────────► Drained(clean or not)
//! ```
//!
//! The parent machine stops its own intake. It tells this one how many requests are in flight and how many entries
//! wait. Waiting entries are durable, so a drain that leaves them for the next start is clean. A drain that leaves
//! requests in flight is not. While the outbox is suspended, no entry can be delivered, so the drain does not wait for any.
//!
//! Nothing is persisted here. A node that stopped during a drain is recovered like any other.
//!
//! - INV-DRN-1: no new work is accepted after a stop (the parent's consumers are stopped in the same step).
//! - INV-DRN-2: a drain is clean only if nothing is in flight.
//! - INV-DRN-3: a drain ends by its deadline, with a correct report.
//! - INV-DRN-4: a second stop has no effect.

pub mod registry;

use crate::cx::Cx;
use crate::faults::InjectedFaults;
use crate::time::{Mono, Now};
use registry::{faults, marks};

/// The work that remains at some moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Remaining {
    /// Requests without a response yet.
    pub in_flight: usize,
    /// Durable entries that are not delivered yet.
    pub waiting: u64,
    /// This machine will deliver none of them, so they are left for the next one at once.
    pub is_suspended: bool,
}

impl Remaining {
    const fn is_worth_waiting_for(self) -> bool {
        self.in_flight > 0 || (self.waiting > 0 && !self.is_suspended)
    }
}

/// The result of a drain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Report {
    /// Whether nothing was in flight.
    pub clean: bool,
    /// What remained.
    pub left: Remaining,
}

/// No new work is taken in; requests in flight may finish.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stopping {
    deadline: Mono,
}

/// Nothing is in flight; waiting entries may still be delivered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Flushing {
    deadline: Mono,
}

/// The drain of one partition, as a state machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Drain {
    /// No stop was requested.
    Running,
    /// Requests in flight may finish.
    Stopping(Stopping),
    /// Waiting entries may be delivered.
    Flushing(Flushing),
    /// The drain has ended.
    Drained(Report),
}

impl Drain {
    /// Whether no new work may be taken in.
    #[must_use]
    pub const fn is_stopping(&self) -> bool {
        match self {
            Self::Running => false,
            Self::Stopping(_) | Self::Flushing(_) | Self::Drained(_) => true,
        }
    }

    /// The report, once the drain has ended.
    #[must_use]
    pub const fn report(&self) -> Option<Report> {
        match self {
            Self::Drained(report) => Some(*report),
            Self::Running | Self::Stopping(_) | Self::Flushing(_) => None,
        }
    }

    /// Starts the drain. A second stop changes nothing, not even the deadline.
    pub fn stop(&mut self, now: Now, deadline_ms: u64, faults: InjectedFaults) {
        // Injected fault: a second stop starts the drain again, with a new deadline.
        if !self.is_stopping() || faults.has(faults::DRAIN_STARTS_AGAIN) {
            *self = Self::Stopping(Stopping { deadline: now.mono.plus_ms(deadline_ms) });
        }
    }

    /// Updates the state from what remains. Returns the report in the step in which the drain ends.
    pub fn observe<I, O>(
        &mut self,
        now: Now,
        left: Remaining,
        faults: InjectedFaults,
        cx: &mut Cx<'_, I, O>,
    ) -> Option<Report> {
        let deadline = match *self {
            Self::Running | Self::Drained(_) => return None,
            Self::Stopping(Stopping { deadline }) | Self::Flushing(Flushing { deadline }) => deadline,
        };

        // Injected faults: the drain ends at once and claims to be clean, or it ignores its deadline.
        let claims_clean = faults.has(faults::DRAIN_CLAIM_CLEAN);
        let is_finished = !left.is_worth_waiting_for() || claims_clean;
        let is_overdue = deadline <= now.mono && !faults.has(faults::DRAIN_IGNORE_DEADLINE);
        if !is_finished && !is_overdue {
            *self = if left.in_flight == 0 {
                Self::Flushing(Flushing { deadline })
            } else {
                Self::Stopping(Stopping { deadline })
            };
            return None;
        }

        if !is_finished && left.in_flight > 0 {
            cx.mark(marks::DRAIN_FORCED);
        }
        let report = Report { clean: left.in_flight == 0 || claims_clean, left };
        *self = Self::Drained(report);
        Some(report)
    }

    /// When [`observe`](Self::observe) must be called next.
    #[must_use]
    pub fn deadline(&self, left: Remaining) -> Option<Mono> {
        match self {
            Self::Running | Self::Drained(_) => None,
            Self::Stopping(Stopping { deadline }) | Self::Flushing(Flushing { deadline }) => {
                Some(if left.is_worth_waiting_for() { *deadline } else { Mono::ZERO })
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::drain::registry::faults;
    use crate::marks::MarkCounts;
    use crate::store::{ReadTxn, Visit, WriteBatch};
    use crate::testkit::{MutationTests, injected_faults, test_mutations};
    use crate::{StoreError, Table};

    pub(crate) const MUTATION_TESTS: MutationTests = &[
        (faults::DRAIN_CLAIM_CLEAN, a_drain_ends_at_its_deadline_with_a_correct_report),
        (faults::DRAIN_IGNORE_DEADLINE, a_drain_ends_at_its_deadline_with_a_correct_report),
        (faults::DRAIN_STARTS_AGAIN, a_drain_ends_at_its_deadline_with_a_correct_report),
    ];

    #[test]
    fn every_injected_fault_of_the_drain_is_noticed() {
        test_mutations(MUTATION_TESTS);
    }

    struct Empty;
    impl ReadTxn for Empty {
        fn get(&self, _: Table, _: &[u8]) -> Result<Option<&[u8]>, StoreError> {
            Ok(None)
        }
        fn scan(&self, _: Table, _: &[u8], _: &mut Visit<'_>) -> Result<(), StoreError> {
            Ok(())
        }
    }

    fn at(ms: u64) -> Now {
        Now { mono: Mono::ZERO.plus_ms(ms), ..Now::default() }
    }

    fn observe(drain: &mut Drain, ms: u64, in_flight: usize, waiting: u64) -> Option<Report> {
        let mut writes = WriteBatch::default();
        let mut marks = MarkCounts::default();
        let (mut follow_ups, mut outputs): (Vec<()>, Vec<()>) = (Vec::new(), Vec::new());
        let mut cx = Cx::new(&Empty, &mut writes, &mut marks, &mut follow_ups, &mut outputs);
        drain.observe(
            at(ms),
            Remaining { in_flight, waiting, is_suspended: false },
            injected_faults(),
            &mut cx,
        )
    }

    #[test]
    fn a_drain_waits_then_flushes_then_reports_clean() {
        let mut drain = Drain::Running;
        assert_eq!(observe(&mut drain, 0, 5, 5), None);
        drain.stop(at(0), 1_000, injected_faults());
        assert_eq!(observe(&mut drain, 10, 2, 3), None);
        assert!(matches!(drain, Drain::Stopping(_)));
        assert_eq!(observe(&mut drain, 20, 0, 3), None);
        assert!(matches!(drain, Drain::Flushing(_)));
        assert_eq!(observe(&mut drain, 30, 1, 2), None);
        assert!(
            matches!(drain, Drain::Stopping(_)),
            "requests are in flight again while the outbox is flushed"
        );
        let report = observe(&mut drain, 40, 0, 0).expect("over");
        assert!(report.clean);
        assert_eq!(observe(&mut drain, 50, 0, 0), None, "a drain is reported once");
    }

    #[test]
    fn a_drain_ends_at_its_deadline_with_a_correct_report() {
        let mut drain = Drain::Running;
        drain.stop(at(0), 1_000, injected_faults());
        drain.stop(at(900), 5_000, injected_faults());
        assert_eq!(
            drain.deadline(Remaining { in_flight: 1, ..Remaining::default() }),
            Some(Mono::ZERO.plus_ms(1_000))
        );
        let report = observe(&mut drain, 1_000, 1, 0).expect("over");
        assert!(!report.clean);

        let mut drain = Drain::Running;
        drain.stop(at(0), 1_000, injected_faults());
        let report = observe(&mut drain, 1_000, 0, 7).expect("over");
        assert!(report.clean, "waiting entries are durable");
        assert_eq!(report.left.waiting, 7);
    }
}
