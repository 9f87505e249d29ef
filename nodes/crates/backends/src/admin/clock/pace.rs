//! Decides how long a move of the clock waits for workers, and at which retries it stops.

use cloudlysis_core::Wall;
use cloudlysis_core::effect::job::JobStatus;
use cloudlysis_core::runner::Agenda;
use std::time::{Duration, Instant};

/// The real time that workers get to take a new job, and to finish it.
const TAKE_WITHIN: Duration = Duration::from_secs(2);
const FINISH_WITHIN: Duration = Duration::from_secs(10);
/// A service that is down for a day would be called thousands of times. Only so many retries in a row keep their time.
const EXACT_RETRIES_MAX: u32 = 200;

#[derive(Debug, Default)]
pub(super) struct Pace {
    streak: Option<Streak>,
    /// The jobs at the last stop: their number, and when the first is due.
    jobs: (u64, Option<Wall>),
    jobs_changed_at: Option<Instant>,
}

/// The stops since anything else than a retry has happened.
#[derive(Debug)]
struct Streak {
    /// The progress of the runner, and its open calls.
    work: (u64, u64),
    since: Wall,
    stops: u32,
}

impl Pace {
    pub(super) fn waits_for_workers(&mut self, open: u64, next: Option<&(Wall, JobStatus)>) -> bool {
        let time = match next {
            Some((_, JobStatus::Leased { .. })) => FINISH_WITHIN,
            Some((_, JobStatus::WaitingForSlot | JobStatus::Queued | JobStatus::Backoff)) => TAKE_WITHIN,
            None => Duration::ZERO,
        };
        let jobs = (open, next.map(|(due, _)| *due));
        if jobs != self.jobs && self.jobs_changed_at.get_or_insert_with(Instant::now).elapsed() < time {
            return true;
        }

        self.jobs = jobs;
        self.jobs_changed_at = None;
        false
    }

    /// The next stop for what is tried again.
    pub(super) fn next_retry(&mut self, now: Wall, agenda: &Agenda) -> Option<Wall> {
        if agenda.next_retry.or(agenda.next_visit).is_none() {
            self.streak = None;
            return None;
        }

        let work = (agenda.progress, agenda.open_calls);
        self.streak.take_if(|streak| streak.work != work);
        let streak = self.streak.get_or_insert(Streak { work, since: now, stops: 0 });
        streak.stops += 1;

        // Pauses that grow like this cover a week in thirty stops.
        let spaced = |at: Wall| at.max(Wall::from_ms(now.as_ms() + now.ms_since(streak.since) / 2));
        let retry =
            agenda.next_retry.map(|at| if streak.stops > EXACT_RETRIES_MAX { spaced(at) } else { at });
        [retry, agenda.next_visit.map(spaced), agenda.next_time_limit].into_iter().flatten().min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_are_exact_at_first_and_no_stop_passes_the_time_limit() {
        let limit = Wall::from_ms(7 * 86_400_000);
        let failing_each_second = |now: Wall| Agenda {
            busy_with: None,
            progress: 1,
            open_calls: 1,
            open_jobs: 0,
            next_occurrence: None,
            next_retry: Some(Wall::from_ms(now.as_ms() + 1_000)),
            next_time_limit: Some(limit),
            next_visit: None,
        };

        let mut pace = Pace::default();
        let next = |now: &Wall| pace.next_retry(*now, &failing_each_second(*now)).filter(|_| *now < limit);
        let stops = Vec::from_iter(std::iter::successors(Some(Wall::from_ms(0)), next));

        assert_eq!(stops[200], Wall::from_ms(200_000));
        assert_eq!(stops.last(), Some(&limit));
        assert!(stops.len() < 230, "{} stops", stops.len());
    }
}
