//! Time skipping for `dev`, as in a discrete-event simulation.
//!
//! ```text
//! wait until the runner is idle ─► skip to the next timer, occurrence, lease or retry ─► … ─► the target
//! ```
//!
//! So a timer that another timer sets has the time that it would have had. Calls to services take real time. The clock
//! goes on running after a move.
//!
//! Limits: ten years in one move, and a hundred in all. One move runs at a time.

mod pace;

use super::messages::clock::{Advance, ClockReport, Due, NEXT, Unfinished};
use super::rows::read_in_thread;
use crate::runner::Inspector;
use cloudlysis_core::effect::Effects;
use cloudlysis_core::effect::job::JobStatus;
use cloudlysis_core::program::contract::{TIMER_MS_MAX, after_ms};
use cloudlysis_core::runner::{Agenda, Input};
use cloudlysis_core::wire::jetstream::ConsumerInfo;
use cloudlysis_core::wire::stream::{ConsumerName, PlatformStream};
use cloudlysis_core::{Wall, timers};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::clock::{self, Clock};
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_process::admin_error::{AdminError, Kind};
use pace::Pace;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};
use tokio::sync::Mutex;

/// The file in the data directory that has the skipped milliseconds.
pub const FILE: &str = "clock";

const SKIPPED_MS_MAX: u64 = 10 * TIMER_MS_MAX;
/// One request moves the clock for this long.
const REQUEST_TIME: Duration = Duration::from_secs(3);
/// Its client resumes the move within this time, unless it was stopped.
const RESUMED_WITHIN: Duration = Duration::from_secs(1);
const POLL_EVERY: Duration = Duration::from_millis(5);

/// Skips the time that was skipped with this data directory before.
///
/// # Errors
/// If its file is damaged.
pub fn restore(data: &Path) -> io::Result<()> {
    let text = match fs::read_to_string(data.join(FILE)) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(());
        }
        text => text?,
    };
    let ms = text.trim().parse().ok().filter(|ms| *ms <= SKIPPED_MS_MAX);
    ms.map(clock::skip).ok_or_else(|| io::Error::other("expected a number of milliseconds"))
}

/// The file is written first, so that a crash cannot put the clock back.
fn skip_durably(data: &Path, ms: u64) -> io::Result<()> {
    let temporary = data.join(FILE).with_extension("new");
    let mut file = fs::File::create(&temporary)?;
    writeln!(file, "{}", clock::skipped_ms() + ms)?;
    file.sync_all()?;
    fs::rename(temporary, data.join(FILE))?;
    fs::File::open(data)?.sync_all()?;

    clock::skip(ms);
    Ok(())
}

fn now() -> Wall {
    Clock::default().now().wall
}

/// The runner at one moment.
struct Observed {
    agenda: Agenda,
    consumers: Vec<(PlatformStream, ConsumerName)>,
    /// The next timer or occurrence, and its description.
    next: Option<(Wall, String)>,
    next_job: Option<(Wall, JobStatus)>,
}

#[derive(Debug, Default)]
struct Moves {
    pace: Pace,
    /// When a request has left its move unfinished.
    interrupted_at: Option<Instant>,
}

enum Step {
    Arrived,
    WaitsFor(&'static str),
}

#[derive(Clone, Debug)]
pub struct DevClock {
    data: PathBuf,
    runner: Inspector,
    snapshots: Snapshots,
    broker: JetStreamClient,
    /// It is locked during a move.
    moves: Arc<Mutex<Moves>>,
}

impl DevClock {
    #[must_use]
    pub fn new(data: PathBuf, runner: Inspector, snapshots: Snapshots, broker: JetStreamClient) -> Self {
        Self { data, runner, snapshots, broker, moves: Arc::default() }
    }

    pub(super) async fn show(&self) -> Result<ClockReport, AdminError> {
        let next = self.observe().await?.next.map(|(at, what)| Due { at: at.rfc3339(), what });
        Ok(ClockReport { now: now().rfc3339(), ahead_ms: clock::skipped_ms(), next, unfinished: None })
    }

    pub(super) async fn advance(&self, request: &Advance) -> Result<ClockReport, AdminError> {
        let is_resumed = matches!(request, Advance::Resume(_));
        let moves = if is_resumed { Some(self.moves.lock().await) } else { self.moves.try_lock().ok() };
        let is_free =
            |moves: &Moves| is_resumed || moves.interrupted_at.is_none_or(|at| at.elapsed() > RESUMED_WITHIN);
        let Some(mut moves) = moves.filter(|moves| is_free(moves)) else {
            return Err(AdminError::new(
                Kind::Refused,
                "clock_moving",
                "the clock is being moved; wait until that has ended",
            ));
        };
        moves.interrupted_at = None;

        let ends_at = Instant::now() + REQUEST_TIME;
        let mut target = target_of(request, now())?;
        while let Step::WaitsFor(work) = self.step(&mut target, &mut moves.pace).await? {
            if Instant::now() >= ends_at {
                moves.interrupted_at = Some(Instant::now());
                let target = target.map_or_else(|| NEXT.to_owned(), Wall::rfc3339);
                let unfinished = Some(Unfinished { target, waits_for: work.to_owned() });
                return Ok(ClockReport { unfinished, ..self.show().await? });
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
        self.show().await
    }

    /// Skips to the next stop if the runner is idle. Only then is the next timer known, which becomes a missing `target`.
    async fn step(&self, target: &mut Option<Wall>, pace: &mut Pace) -> Result<Step, AdminError> {
        let observed = self.observe().await?;
        if let Some(work) = self.unfinished_work(&observed).await? {
            return Ok(Step::WaitsFor(work));
        }
        if pace.waits_for_workers(observed.agenda.open_jobs, observed.next_job.as_ref()) {
            return Ok(Step::WaitsFor("a worker"));
        }

        let next = observed.next.map(|(at, _)| at);
        let no_timer =
            || AdminError::new(Kind::Refused, "no_timer", "no timer is pending, and no schedule is active");
        let target = *target.insert(target.or(next).ok_or_else(no_timer)?);
        if target <= now() {
            return Ok(Step::Arrived);
        }
        if clock::skipped_ms() + target.ms_since(now()) > SKIPPED_MS_MAX {
            return Err(AdminError::invalid("to", "the clock can be at most a hundred years ahead"));
        }

        let stops = [next, observed.next_job.map(|(due, _)| due), pace.next_retry(now(), &observed.agenda)];
        self.skip_to(stops.into_iter().flatten().fold(target, Wall::min), observed.agenda.progress).await?;
        Ok(Step::WaitsFor("work that is due"))
    }

    async fn observe(&self) -> Result<Observed, AdminError> {
        let visited = self.runner.visit(|runner, now, _| {
            let consumers =
                runner.consumers().map(|(source, consumer)| (source.stream(), consumer.name().clone()));
            (runner.agenda(now), consumers.collect(), now.wall)
        });
        let (agenda, consumers, at) = visited.await.ok_or_else(stopped)?;

        let (timer, next_job) = read_in_thread(&self.snapshots, move |txn| {
            Ok((timers::first_after(txn, at)?, Effects::next_job(txn)?))
        })
        .await?;
        let timer = timer.map(|timer| {
            (timer.due, format!("timer {} of {} {}", timer.name, timer.saga, timer.correlation))
        });
        let occurrence = agenda.next_occurrence.as_ref().map(|(at, name)| (*at, format!("schedule {name}")));
        Ok(Observed { agenda, consumers, next: timer.into_iter().chain(occurrence).min(), next_job })
    }

    async fn unfinished_work(&self, observed: &Observed) -> Result<Option<&'static str>, AdminError> {
        const UNREAD: Option<&str> = Some("messages that the runner has not read");
        if observed.agenda.busy_with.is_some() {
            return Ok(observed.agenda.busy_with);
        }

        for (stream, name) in &observed.consumers {
            let endpoint = self.broker.names().consumer_endpoint("INFO", *stream, name.as_str());
            let info = self.broker.api::<ConsumerInfo>(&endpoint, &()).await.ok();
            if info.is_none_or(|info| info.num_pending + info.num_ack_pending > 0) {
                return Ok(UNREAD);
            }
        }

        // The runner may have read the last message after it was observed.
        let again = self.runner.visit(|runner, now, _| runner.agenda(now)).await.ok_or_else(stopped)?;
        Ok(if again.progress == observed.agenda.progress { again.busy_with } else { UNREAD })
    }

    /// Does nothing if the runner has got new work meanwhile: a call in flight would time out.
    async fn skip_to(&self, stop: Wall, progress: u64) -> Result<(), AdminError> {
        let data = self.data.clone();
        let skipped = self.runner.visit(move |runner, now, inputs| {
            let agenda = runner.agenda(now);
            let is_idle = agenda.busy_with.is_none() && agenda.progress == progress;
            if !is_idle || stop <= now.wall || inputs.try_send(Input::TimeSkipped).is_err() {
                return Ok(());
            }
            skip_durably(&data, stop.ms_since(now.wall))
        });

        let not_stored = |error| {
            AdminError::new(
                Kind::Failed,
                "clock_not_stored",
                format!("the new time cannot be stored: {error}"),
            )
        };
        skipped.await.ok_or_else(stopped)?.map_err(not_stored)
    }
}

fn stopped() -> AdminError {
    AdminError::new(Kind::Unavailable, "node_stopped", "the runner has stopped")
}

/// `None` for the next timer.
fn target_of(request: &Advance, now: Wall) -> Result<Option<Wall>, AdminError> {
    let text = match request {
        Advance::By(duration) => {
            let ms = after_ms(duration).map_err(|error| AdminError::invalid("by", error))?;
            return Ok(Some(Wall::from_ms(now.as_ms() + ms)));
        }
        Advance::To(text) | Advance::Resume(text) if text == NEXT => return Ok(None),
        Advance::To(text) | Advance::Resume(text) => text,
    };

    let time = Wall::of_rfc3339(text).or_else(|| Wall::of_rfc3339(&format!("{text}T00:00:00Z")));
    let problem = match time {
        None => format!("expected a time such as `{}`, a date, or `{NEXT}`", now.rfc3339()),
        Some(time) if time < now && matches!(request, Advance::To(_)) => {
            format!("the clock cannot go back, and it is {} already", now.rfc3339())
        }
        Some(time) if time.ms_since(now) > TIMER_MS_MAX => "it is more than ten years from now".to_owned(),
        Some(_) => return Ok(time),
    };
    Err(AdminError::invalid("to", problem))
}
