//! Buffers requests while a machine is replaced, so that their callers only notice a short delay.
//!
//! ```text
//! reload ─► the machine drains ─► the next one is recovered ─► it is ready, or READY_WITHIN has passed ─► requests
//! ```
//!
//! A machine that drains would refuse them. Limit: [`BUFFERED_MAX`] requests. The machine gets the others, and refuses them.

use super::INPUTS_MAX;
use super::backlog::Backlog;
use std::time::{Duration, Instant};

/// The maximum number of held requests.
const BUFFERED_MAX: usize = INPUTS_MAX;
/// How long requests wait until a recovered machine is ready.
const READY_WITHIN: Duration = Duration::from_secs(5);

/// The requests for the next machine, in order.
#[derive(Debug)]
pub(super) struct RequestBuffer<I> {
    requests: Vec<I>,
    /// Set while a machine that replaced another one is not ready.
    starting_until: Option<Instant>,
}

impl<I> RequestBuffer<I> {
    pub(super) const fn new() -> Self {
        Self { requests: Vec::new(), starting_until: None }
    }

    /// The next machine was recovered.
    pub(super) fn replaced(&mut self, now: Instant) {
        self.starting_until = Some(now + READY_WITHIN);
    }

    /// Whether requests still wait for a recovered machine. Once the wait has ended, later problems do not hold requests.
    pub(super) fn wait_for_start(&mut self, is_ready: bool, now: Instant) -> bool {
        let has_timed_out = self.starting_until.is_some_and(|until| now >= until);
        if is_ready || has_timed_out {
            self.starting_until = None;
        }
        self.starting_until.is_some()
    }

    pub(super) const fn is_waiting(&self) -> bool {
        self.starting_until.is_some()
    }

    /// Takes the requests out of the backlog.
    pub(super) fn hold(&mut self, backlog: &mut Backlog<I>, is_request: fn(&I) -> bool) {
        backlog.take(&mut self.requests, BUFFERED_MAX, is_request);
    }

    /// Puts the held requests into the backlog.
    pub(super) fn release(&mut self, backlog: &mut Backlog<I>) {
        backlog.extend(&mut self.requests);
    }

    /// Forgets the requests, because their callers do not wait any more.
    pub(super) fn clear(&mut self) {
        self.requests.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(backlog: &mut Backlog<u32>) -> Vec<u32> {
        backlog.turn(Instant::now()).collect()
    }

    #[test]
    fn requests_wait_in_order_and_other_inputs_do_not() {
        let (mut held, mut backlog) = (RequestBuffer::new(), Backlog::new());
        let is_request = |number: &u32| number.is_multiple_of(2);
        backlog.extend(&mut vec![1, 2, 3, 4]);
        held.hold(&mut backlog, is_request);
        assert_eq!(numbers(&mut backlog), [1, 3]);
        backlog.extend(&mut vec![6, 7]);
        held.hold(&mut backlog, is_request);
        assert_eq!(numbers(&mut backlog), [7]);
        held.release(&mut backlog);
        assert_eq!(numbers(&mut backlog), [2, 4, 6]);
    }

    #[test]
    fn requests_above_the_limit_are_not_held() {
        let (mut held, mut backlog) = (RequestBuffer::new(), Backlog::new());
        let count = u32::try_from(BUFFERED_MAX).expect("a small number");
        backlog.extend(&mut (0..count + 2).collect());
        held.hold(&mut backlog, |_| true);
        assert_eq!(numbers(&mut backlog), [count, count + 1]);
    }

    #[test]
    fn requests_wait_until_the_next_machine_is_ready_but_not_forever() {
        let (mut held, now) = (RequestBuffer::<u32>::new(), Instant::now());
        assert!(!held.wait_for_start(false, now), "no machine was replaced");
        held.replaced(now);
        assert!(held.wait_for_start(false, now));
        assert!(!held.wait_for_start(true, now), "it is ready");
        assert!(!held.wait_for_start(false, now), "and later problems do not hold requests");
        held.replaced(now);
        assert!(!held.wait_for_start(false, now + READY_WITHIN));
    }
}
