//! Pulling: requests enough messages in advance, and notices when the broker is silent.

use super::audit::Audit;
use super::registry::{faults, marks};
use super::{BATCH_DEFAULT, CheckpointedConsumer, Limits, Output, Phase};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::outcome::Token;
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::jetstream::PullRequest;

/// Silence for two heartbeats and this long, in milliseconds, means that the pull is lost. The extra time is for
/// network delays.
const SILENCE_SLACK_MS: u64 = 1_000;

/// A large pull must not fill the buffer that the broker has for the connection.
const LARGE_PULL_BYTES_MAX: u64 = 16 << 20;

/// Why a pull ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PullEnd {
    /// It expired, or got all its messages.
    Served,
    /// The consumer moved to another server: pull again.
    LeaderChanged,
    /// The consumer does not exist any more, or no server answers for it.
    ConsumerGone,
    /// The broker refused the request.
    Refused,
}

impl PullEnd {
    /// What the status line of a reply to a pull request means.
    #[must_use]
    pub fn of_status(code: u16, description: &str) -> Self {
        match (code, description) {
            (404 | 408, _) => Self::Served,
            (409, "Batch Completed" | "Message Size Exceeds MaxBytes") => Self::Served,
            (409, "Leadership Change" | "Server Shutdown") => Self::LeaderChanged,
            (409, "Consumer Deleted") | (503, _) => Self::ConsumerGone,
            _ => Self::Refused,
        }
    }
}

/// One pull request.
#[derive(Clone, PartialEq, Debug)]
struct Pull {
    token: Token,
    remaining: u64,
    ends_at: Mono,
}

/// The state of a bound consumer, for one generation.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Bound {
    pub(super) generation: Token,
    /// The consumer sequence of the next delivery, if none is skipped.
    pub(super) next_consumer_seq: u64,
    /// That of the first delivery of this generation.
    first_consumer_seq: u64,
    /// Open pulls, oldest first.
    pulls: Vec<Pull>,
    /// When the broker last sent anything.
    last_activity_at: Mono,
    pub(super) audit: Audit,
}

impl Bound {
    pub(super) fn requested(&self) -> u64 {
        self.pulls.iter().map(|pull| pull.remaining).sum()
    }

    pub(super) fn silence_deadline(&self, limits: &Limits) -> Option<Mono> {
        self.pulls.iter().map(|pull| self.silent_at(pull, limits)).min()
    }

    /// When a pull counts as lost: after two missed heartbeats, or after it should have ended.
    fn silent_at(&self, pull: &Pull, limits: &Limits) -> Mono {
        let silent = self.last_activity_at.plus_ms(2 * limits.heartbeat_ms + SILENCE_SLACK_MS);
        silent.min(pull.ends_at.plus_ms(SILENCE_SLACK_MS))
    }

    fn record_activity(&mut self, now: Now) {
        self.last_activity_at = now.mono;
    }

    /// A delivery does not say which pull it belongs to. The broker serves pulls in order, so it is counted for the
    /// oldest.
    pub(super) fn count_delivery(&mut self, now: Now) {
        self.record_activity(now);
        if let Some(pull) = self.pulls.first_mut() {
            pull.remaining -= 1;
        }
        self.pulls.retain(|pull| pull.remaining > 0);
    }
}

impl CheckpointedConsumer {
    /// The consumer was positioned: it is bound from now on, and sends its first pull.
    pub(super) fn begin_pulling<I>(
        &mut self,
        now: Now,
        generation: Token,
        first_consumer_seq: u64,
        cx: &mut Cx<'_, I, Output>,
    ) {
        self.phase = Phase::Bound(Bound {
            generation,
            next_consumer_seq: first_consumer_seq,
            first_consumer_seq,
            pulls: Vec::new(),
            last_activity_at: now.mono,
            audit: Audit::Due { at: now.mono.plus_ms(self.config.limits.audit_ms) },
        });
        self.fetch(now, cx);
    }

    /// Pulls more messages when less than half a batch is requested.
    /// While deliveries are counted, it pulls one message when none is requested.
    pub(super) fn fetch<I>(&mut self, now: Now, cx: &mut Cx<'_, I, Output>) {
        if self.delivery_count.is_some()
            && matches!(&self.phase, Phase::Bound(bound) if bound.requested() == 0)
        {
            self.count_next_delivery(cx);
        }

        let mut limits = self.config.limits;
        if self.delivery_count.is_some() {
            limits.batch = 1;
        }
        let Phase::Bound(bound) = &mut self.phase else { return };
        // Injected fault: with `CONSUMER_FORGET_PULLS`, the open pulls are not counted.
        let requested =
            if self.config.faults.has(faults::CONSUMER_FORGET_PULLS) { 0 } else { bound.requested() };
        if requested > limits.batch / 2 {
            return;
        }
        let batch = limits.batch.min(limits.in_flight_max - requested);
        if batch == 0 {
            return;
        }

        let pull = self.tokens.issue();
        let ends_at = now.mono.plus_ms(limits.pull_expires_ms);
        bound.pulls.push(Pull { token: pull, remaining: batch, ends_at });
        if bound.pulls.len() == 1 {
            // There was no open pull, so the broker was allowed to be silent until now.
            bound.last_activity_at = now.mono;
        }

        let request = PullRequest {
            batch,
            max_bytes: if batch > BATCH_DEFAULT { LARGE_PULL_BYTES_MAX } else { 0 },
            expires_ns: limits.pull_expires_ms * 1_000_000,
            idle_heartbeat_ns: limits.heartbeat_ms * 1_000_000,
            ..PullRequest::default()
        };
        cx.emit(Output::Fetch { generation: bound.generation, pull, request });
    }

    /// Time has passed only for this machine, so the silence of the broker means nothing.
    pub fn on_time_skipped(&mut self, now: Now) {
        let Phase::Bound(bound) = &mut self.phase else { return };
        bound.record_activity(now);
        for pull in &mut bound.pulls {
            pull.ends_at = now.mono.plus_ms(self.config.limits.pull_expires_ms);
        }
    }

    pub(super) fn give_up_silent_pulls<I>(&mut self, now: Now, cx: &mut Cx<'_, I, Output>) {
        let limits = self.config.limits;
        let Phase::Bound(bound) = &self.phase else { return };
        if bound.pulls.iter().any(|pull| bound.silent_at(pull, &limits) <= now.mono) {
            // The server that had the pull is gone, and the next one may have another log.
            cx.mark(marks::CONSUMER_PULL_LOST);
            self.rebind_later(now, 1);
        }
    }

    pub(super) fn on_pull_ended<I>(
        &mut self,
        now: Now,
        generation: Token,
        pull: Token,
        end: PullEnd,
        cx: &mut Cx<'_, I, Output>,
    ) {
        let Phase::Bound(bound) = &mut self.phase else { return };
        if bound.generation != generation {
            cx.mark(marks::CONSUMER_STALE_GENERATION);
            return;
        }

        match end {
            PullEnd::Served => {
                bound.record_activity(now);
                bound.pulls.retain(|open_pull| open_pull.token != pull);
                self.fetch(now, cx);
            }
            PullEnd::LeaderChanged => {
                // Another server is the leader now, and its log may lack messages that the old leader had.
                cx.mark(marks::CONSUMER_MOVED);
                self.rebind_later(now, 1);
            }
            PullEnd::ConsumerGone | PullEnd::Refused => {
                cx.mark(marks::CONSUMER_LOST);
                self.rebind_later(now, 1);
            }
        }
    }

    /// Handles a heartbeat of an idle pull. `last_consumer_seq` is the last delivery that the broker has sent.
    pub(super) fn on_heartbeat<I>(
        &mut self,
        now: Now,
        generation: Token,
        last_consumer_seq: u64,
        cx: &mut Cx<'_, I, Output>,
    ) {
        let Phase::Bound(bound) = &mut self.phase else { return };
        if bound.generation != generation {
            cx.mark(marks::CONSUMER_STALE_GENERATION);
            return;
        }
        if last_consumer_seq >= bound.next_consumer_seq {
            // The connection preserves order, so the deliveries before this heartbeat are lost.
            cx.mark(marks::CONSUMER_TAIL_GAP);
            self.rebind_later(now, 1);
            return;
        }

        bound.record_activity(now);
        self.silent_reuses = 0;

        // The broker has sent no message since the positioning, so there is none.
        let is_idle = bound.next_consumer_seq == bound.first_consumer_seq;
        if is_idle || self.is_past_stored_by(0) {
            self.end_past_events(cx);
        }
    }
}
