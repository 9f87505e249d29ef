//! Queries about a runner: its parts, whether it is ready, and what remains during a drain.

use super::streams::order::Stream;
use super::{Runner, Source};
use crate::saga::queries::Delays;
use crate::schedules::Schedules;
use crate::timers::Timers;
use cloudlysis_consumer::consumer::{CheckpointedConsumer, ConsumerStatus};
use cloudlysis_consumer::dead_letters::DeadLetters;
use cloudlysis_consumer::fairness::Fairness;
use cloudlysis_consumer::placement::Tenants;
use cloudlysis_delivery::effect::Effects;
use cloudlysis_delivery::outbox::Outbox;
use cloudlysis_machine::Now;
use cloudlysis_machine::drain::Remaining;

impl Runner {
    /// Whether a schedule for all tenants waits for [`Input::TenantsListed`](super::Input::TenantsListed).
    #[must_use]
    pub fn needs_tenants(&self) -> bool {
        self.schedules.needs_tenants()
    }

    /// The last event that its sagas know of: one that it has read, or that one of their commands has stored. The second
    /// value identifies the stream.
    #[must_use]
    pub fn last_known_event(&self) -> Option<(u64, u32)> {
        let checkpoint = self.streams.consumers.get(&Source::Events)?.checkpoint();
        let published = checkpoint.published.map_or(0, |(seq, _)| seq);
        Some((checkpoint.seq.max(published), checkpoint.stream_hash()))
    }

    /// The consumers, with their state.
    pub fn consumers(&self) -> impl Iterator<Item = (&Source, &CheckpointedConsumer)> {
        self.streams.consumers.iter()
    }

    #[must_use]
    pub const fn fairness(&self) -> &Fairness {
        &self.fairness
    }

    #[must_use]
    pub const fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    #[must_use]
    pub const fn effects(&self) -> &Effects {
        &self.effects
    }

    /// The timers of sagas.
    #[must_use]
    pub const fn timers(&self) -> &Timers {
        &self.timers
    }

    #[must_use]
    pub const fn schedules(&self) -> &Schedules {
        &self.schedules
    }

    /// The time of the oldest erasure that still waits for an instance.
    #[must_use]
    pub const fn oldest_unfinished_erasure(&self) -> Option<cloudlysis_machine::Wall> {
        self.erasures.unerased_since()
    }

    #[must_use]
    pub const fn dead_letters(&self) -> &DeadLetters {
        &self.dead_letters
    }

    /// The reasons why it is not ready; empty if it is ready.
    #[must_use]
    pub fn not_ready(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        if self.drain.is_stopping() {
            reasons.push("draining".to_owned());
        }
        if self.streams.reads_past_events() {
            reasons.push("learning_what_was_done".to_owned());
        }

        for (source, consumer) in &self.streams.consumers {
            let stream = source.stream();
            match consumer.status() {
                ConsumerStatus::Bound | ConsumerStatus::Stopped => {}
                ConsumerStatus::NoStream => reasons.push(format!("{stream}: stream_missing")),
                ConsumerStatus::Unbound => reasons.push(format!("{stream}: {}", consumer.why_unbound())),
            }
        }
        reasons.extend(self.outbox.all_commands_denied().map(|error| format!("commands_denied: {error}")));
        reasons
    }

    /// Why calls and commands are delayed at this moment.
    #[must_use]
    pub fn delays(&self, now: Now) -> Delays {
        Delays { calls: self.effects.delays(now), sends: self.outbox.delays(now), faults: self.config.faults }
    }

    /// Whether any instance may lack stored events: in a recovery, or after an outage.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.streams.reads_past_events() || self.streams.has_backlog(Stream::Events)
    }

    /// The tenants that have used up their time, so that their messages wait.
    #[must_use]
    pub fn deferred_tenants(&self) -> Tenants {
        self.fairness.flows().map(|flow| flow.tenant.clone()).collect()
    }

    /// The work that a drain still waits for.
    pub(super) fn remaining(&self) -> Remaining {
        Remaining {
            in_flight: self.outbox.in_flight() + self.effects.in_flight(),
            waiting: self.outbox.depth(),
            // A drain binds no consumer, so a suspension lasts.
            is_suspended: self.outbox.is_suspended(),
        }
    }
}
