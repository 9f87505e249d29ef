//! A queue of received inputs that are not handled yet. It limits the duration of a turn, even if single inputs take long.

use cloudlysis_core::defaults::SLICE_NS;
use cloudlysis_core::driver::TURN_INPUTS_MAX;
use cloudlysis_core::fairness::slices::TURN_NS_MAX;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// After this time a turn handles no further input, so that the outputs of the turn are released.
const TURN_MAX: Duration = Duration::from_nanos(TURN_NS_MAX);
/// The same for more than the usual number of inputs. Their number alone must not use up the time slice of a tenant.
const LARGE_TURN_MAX: Duration = Duration::from_nanos(SLICE_NS / 5 * 3);

/// The inputs that wait for the next turn, in order.
#[derive(Debug)]
pub(super) struct Backlog<I>(VecDeque<I>);

impl<I> Backlog<I> {
    pub(super) const fn new() -> Self {
        Self(VecDeque::new())
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Adds inputs at the end, and leaves `received` empty.
    pub(super) fn extend(&mut self, received: &mut Vec<I>) {
        self.0.extend(received.drain(..));
    }

    /// Adds an input at the front. This is used for a stop, because the machine must know it before it handles other inputs.
    pub(super) fn push_front(&mut self, input: I) {
        self.0.push_front(input);
    }

    /// Moves inputs for which `is_taken` holds to `taken`, until it has `taken_max`.
    pub(super) fn take(&mut self, taken: &mut Vec<I>, taken_max: usize, is_taken: fn(&I) -> bool) {
        for input in std::mem::take(&mut self.0) {
            if taken.len() < taken_max && is_taken(&input) {
                taken.push(input);
            } else {
                self.0.push_back(input);
            }
        }
    }

    /// Takes the inputs of a turn that began at `started`, one by one, until its time is up.
    pub(super) fn turn(&mut self, started: Instant) -> impl Iterator<Item = I> + '_ {
        (0..).map_while(move |taken| {
            let time_max = if taken < TURN_INPUTS_MAX { TURN_MAX } else { LARGE_TURN_MAX };
            if started.elapsed() < time_max { self.0.pop_front() } else { None }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_has_a_time_limit_and_the_next_turn_continues() {
        let mut backlog = Backlog::new();
        backlog.extend(&mut vec![1, 2, 3]);
        backlog.push_front(0);
        let now = Instant::now();
        assert_eq!(backlog.turn(now).take(2).collect::<Vec<_>>(), [0, 1]);
        let long_ago = now.checked_sub(TURN_MAX).expect("the clock has run that long");
        assert_eq!(backlog.turn(long_ago).next(), None);
        assert_eq!(backlog.len(), 2);
        assert_eq!(backlog.turn(Instant::now()).collect::<Vec<_>>(), [2, 3]);
    }
}
