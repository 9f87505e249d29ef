//! Binding a consumer: check that the stream is the one our checkpoint belongs to, then position the cursor after the
//! checkpoint.

use super::audit::sequences_of;
use super::checkpoint::{self, Checkpoint, ObservedMessage};
use super::registry::{faults, marks};
use super::{
    CheckpointedConsumer, EXPIRY_MS, NoStream, Output, Overlap, Phase, PositionRefused, Positioned,
    StreamFacts,
};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::backoff::full_jitter_ms;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::outcome::{Outcome, Token, Tokens};
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::jetstream::{AckPolicy, ConsumerConfig, DeliverPolicy, ReplayPolicy};
use cloudlysis_machine::wire::stream::{
    ConsumerRole, EARLIER_RELEASE_METADATA, LAST_DELIVERED_METADATA, OWNER_METADATA, PlatformStream,
    TENANTS_METADATA,
};

const NS_PER_MS: u64 = 1_000_000;

/// Not bound yet.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Unbound {
    /// Will inspect at this time.
    Waiting { at: Mono, attempt: u32 },
    /// The stream did not exist. Will inspect again.
    NoStream { at: Mono, attempt: u32 },
    /// Not connected to the broker.
    Disconnected,
    /// Waits for the response to an inspection. `seen` is from the time of the request; more messages of our own may be
    /// stored since.
    Inspecting { token: Token, give_up_at: Mono, attempt: u32, seen: Vec<ObservedMessage> },
    /// Waits for the response to a positioning.
    Positioning { token: Token, give_up_at: Mono, attempt: u32 },
}

impl Unbound {
    pub(super) const fn at_once() -> Self {
        Self::Waiting { at: Mono::ZERO, attempt: 0 }
    }

    pub(super) const fn deadline(&self) -> Option<Mono> {
        match self {
            Self::Waiting { at, .. } | Self::NoStream { at, .. } => Some(*at),
            Self::Inspecting { give_up_at, .. } | Self::Positioning { give_up_at, .. } => Some(*give_up_at),
            Self::Disconnected => None,
        }
    }
}

impl CheckpointedConsumer {
    /// Inspects the stream when the pause of an unbound consumer is over, or when its last request has timed out.
    pub(super) fn bind_if_due<I>(&mut self, now: Now, cx: &mut Cx<'_, I, Output>) {
        let Phase::Unbound(unbound) = &self.phase else { return };
        match *unbound {
            Unbound::Waiting { at, attempt } | Unbound::NoStream { at, attempt } if at <= now.mono => {
                self.inspect(now, attempt, cx);
            }
            Unbound::Inspecting { give_up_at, attempt, .. }
            | Unbound::Positioning { give_up_at, attempt, .. }
                if give_up_at <= now.mono =>
            {
                cx.mark(marks::CONSUMER_BIND_UNKNOWN);

                // A contradiction is confirmed only if the broker answers all the time.
                self.contradicted_since = None;
                self.inspect(now, attempt, cx);
            }
            Unbound::Waiting { .. }
            | Unbound::NoStream { .. }
            | Unbound::Inspecting { .. }
            | Unbound::Positioning { .. }
            | Unbound::Disconnected => {}
        }
    }

    /// The first step of a binding: asks the broker about the stream. `attempt` counts the earlier tries, for the backoff.
    fn inspect<I>(&mut self, now: Now, attempt: u32, cx: &mut Cx<'_, I, Output>) {
        let token = self.tokens.issue();
        let give_up_at = now.mono.plus_ms(self.config.limits.request_timeout_ms);
        let seen = self.checkpoint.evidence();
        let mut look_at = sequences_of(&seen);

        // A catch-up needs the subject of the message at the checkpoint for its filters.
        if self.has_joining_tenants() && self.checkpoint.seq > 0 && !look_at.contains(&self.checkpoint.seq) {
            look_at.push(self.checkpoint.seq);
        }

        self.phase = Phase::Unbound(Unbound::Inspecting { token, give_up_at, attempt: attempt + 1, seen });
        cx.emit(Output::Inspect {
            token,
            stream: self.config.stream,
            consumer: self.config.consumer.clone(),
            look_at,
            tenants: Some(self.exclusive_tenants()),
            losses: self.reads_losses || self.contradicted_since.is_some(),
            may_repeat: self.contradicted_since.is_none(),
        });
    }

    /// Makes every binding read the losses of erasures. A caller that wants to read the stream from its beginning must
    /// know whether the beginning is still there, or was removed by erasures only.
    pub const fn always_read_losses(&mut self) {
        self.reads_losses = true;
    }

    /// Gives a consumer that has not bound yet tokens that differ from those of an earlier one with its name.
    pub const fn use_tokens(&mut self, tokens: Tokens) {
        self.tokens = tokens;
    }

    /// Makes a new consumer skip the messages up to this sequence. The stream must have reached it.
    pub fn begin_after<I>(&mut self, seq: u64, cx: &mut Cx<'_, I, Output>) {
        self.checkpoint.seq = seq;
        self.stage_checkpoint(cx);
    }

    /// A sequence that the stream has certainly reached.
    #[must_use]
    pub fn known_end(&self) -> u64 {
        self.checkpoint.seq.max(self.end_at_binding)
    }

    /// The sequence up to which no message is missing; `None` while the consumer is not bound, or a tenant joins. It can be
    /// after the checkpoint, because of the filters.
    #[must_use]
    pub fn reach(&self) -> Option<u64> {
        let is_known = matches!(self.phase, Phase::Bound(_)) && self.catch_up().is_none();
        if !is_known {
            return None;
        }
        Some(if self.pending == 0 { self.known_end() } else { self.checkpoint.seq })
    }

    /// Binds again after a pause that grows with every failed attempt.
    pub(super) fn rebind_later(&mut self, now: Now, attempt: u32) {
        self.keep_watermark();

        let limits = &self.config.limits;
        let pause = full_jitter_ms(attempt, limits.rebind_ms, limits.rebind_ms_max, self.config.seed);
        self.phase = Phase::Unbound(Unbound::Waiting { at: now.mono.plus_ms(pause), attempt });
    }

    pub(super) fn on_connection_changed(&mut self, connected: bool) {
        self.keep_watermark();
        match (&self.phase, connected) {
            (Phase::Unbound(_) | Phase::Bound(_), false) => {
                self.phase = Phase::Unbound(Unbound::Disconnected);

                // A contradiction is confirmed only if the broker answers all the time.
                self.contradicted_since = None;
            }
            (Phase::Unbound(Unbound::Disconnected), true) => self.phase = Phase::Unbound(Unbound::at_once()),
            (Phase::Unbound(_) | Phase::Bound(_), true) | (Phase::Stopped, _) => {}
        }
    }

    /// Handles the response to an inspection, of a binding or of an audit. A response to an earlier request is ignored.
    pub(super) fn on_inspected<I>(
        &mut self,
        now: Now,
        token: Token,
        outcome: Outcome<StreamFacts, NoStream>,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<(), Halt> {
        if let Outcome::Done(facts) = &outcome {
            self.note_outage(now, facts);
        }

        let (attempt, seen) = match &self.phase {
            Phase::Unbound(Unbound::Inspecting { token: current, attempt, seen, .. })
                if *current == token =>
            {
                (*attempt, seen.clone())
            }
            Phase::Bound(_) => return self.on_audited(now, token, outcome, cx),
            Phase::Unbound(_) | Phase::Stopped => return Ok(()),
        };

        match outcome {
            Outcome::Done(facts) => self.on_stream_found(now, attempt, &seen, &facts, cx)?,
            Outcome::Refused(NoStream) => {
                // A stream that was never seen may not be created yet. One that was seen is lost.
                if self.checkpoint.incarnation.is_some() && !self.adopts_replaced_stream() {
                    return self.doubt(now, attempt, self.stream_gone(), cx);
                }
                self.rebind_later(now, attempt);

                // The pause is the same, but readiness must report that the stream is missing.
                if let Phase::Unbound(Unbound::Waiting { at, attempt }) = self.phase {
                    self.phase = Phase::Unbound(Unbound::NoStream { at, attempt });
                }
            }
            Outcome::Unknown => {
                cx.mark(marks::CONSUMER_BIND_UNKNOWN);

                // A contradiction is confirmed only if the broker answers all the time.
                self.contradicted_since = None;
                self.rebind_later(now, attempt);
            }
        }
        Ok(())
    }

    const fn adopts_replaced_stream(&self) -> bool {
        self.config.adopt && self.config.accepts_replaced_stream
    }

    /// Positions the consumer, unless the stream contradicts what was seen of it and cannot be adopted.
    fn on_stream_found<I>(
        &mut self,
        now: Now,
        attempt: u32,
        seen: &[ObservedMessage],
        facts: &StreamFacts,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<(), Halt> {
        self.forget_released_tenants(facts);
        if let Err(fence) = self.compare(seen, facts).and_then(|()| self.check_foreign_owner(facts)) {
            let may_adopt = self.adopts_replaced_stream() && !matches!(fence, Fence::TenantsShared { .. });
            if !may_adopt {
                return self.doubt(now, attempt, fence, cx);
            }
            cx.mark(marks::CONSUMER_ADOPTED);

            // The stream counts as a new one: nothing of it was applied or seen.
            self.checkpoint = Checkpoint::default();
            self.forget_previous_owner(cx);
            self.clear_catch_up(cx);
        }
        self.contradicted_since = None;

        // The next two steps read the checkpoint of the last binding, so they come before it is updated.
        self.record_previous_owner(now, facts, cx);
        self.record_by_cause(facts, cx);
        self.join(cx);
        self.accept_missing_messages(facts, cx);

        // Injected fault: everything up to the broker's ack floor counts as applied.
        if let Some(consumer) = &facts.consumer
            && self.config.faults.has(faults::CONSUMER_TRUST_ACK_FLOOR)
            && consumer.ack_floor_seq > self.checkpoint.seq
        {
            self.checkpoint.seq = consumer.ack_floor_seq;
            self.checkpoint.applied = None;
            self.stage_checkpoint(cx);
        }

        self.position(now, attempt, facts, cx);
        Ok(())
    }

    /// What is missing now is accepted for good, so that the next binding does not report the same gap.
    fn accept_missing_messages<I>(&mut self, facts: &StreamFacts, cx: &mut Cx<'_, I, Output>) {
        let skipped_seq = facts.first_seq.saturating_sub(1);
        let removed = checkpoint::removed(self.config.stream, facts);
        let is_up_to_date = self.checkpoint.incarnation.as_ref() == Some(&facts.incarnation)
            && skipped_seq <= self.checkpoint.seq
            && removed == self.checkpoint.removed;
        if is_up_to_date {
            return;
        }

        self.checkpoint.incarnation = Some(facts.incarnation.clone());
        self.checkpoint.removed = removed;
        if skipped_seq > self.checkpoint.seq {
            self.checkpoint.seq = skipped_seq;
            self.checkpoint.applied = None;
        }
        self.stage_checkpoint(cx);
    }

    /// Forgets a partition that had one of our tenants and has released it.
    fn forget_released_tenants(&mut self, facts: &StreamFacts) {
        if let Some(Fence::TenantsShared { consumer, .. }) = &self.foreign_owner
            && facts.siblings.without_our_tenants.contains(consumer)
        {
            (self.foreign_owner, self.contradicted_since) = (None, None);
        }
    }

    /// INV-CONSUMER-7: the other owner still exists even if its consumer is missing at the moment.
    /// Fails while an owner that was found earlier is not known to be gone.
    fn check_foreign_owner(&self, facts: &StreamFacts) -> Result<(), Fence> {
        let Some(fence) = &self.foreign_owner else { return Ok(()) };
        let overlaps = matches!(fence, Fence::TenantsShared { .. });
        if overlaps || facts.consumer.is_none() { Err(fence.clone()) } else { Ok(()) }
    }

    /// Checks that the checkpoint is valid for this stream.
    pub(super) fn compare(&self, seen: &[ObservedMessage], facts: &StreamFacts) -> Result<(), Fence> {
        self.check_ownership(facts)?;
        self.check_messages(seen, facts)
    }

    /// Checks that no other store owns our consumers, and that no other partition has one of our tenants.
    fn check_ownership(&self, facts: &StreamFacts) -> Result<(), Fence> {
        let owner = facts.consumer.as_ref().and_then(|consumer| consumer.owner.as_ref());
        // The consumers of other versions of the view must be ours too.
        let versions = facts.siblings.versions.iter().map(|(consumer, owner)| (consumer, owner));
        let mut owners = owner.map(|owner| (&self.config.consumer, owner)).into_iter().chain(versions);
        if let Some((consumer, owner)) = owners.find(|(_, owner)| **owner != self.config.store_id)
            && !self.config.adopt
            && !self.config.faults.has(faults::CONSUMER_IGNORE_OWNER)
        {
            return Err(Fence::ForeignConsumer {
                consumer: consumer.to_string(),
                owner: owner.clone(),
                own: self.config.store_id.clone(),
            });
        }

        if let Some(Overlap { consumer, tenants }) = facts.siblings.overlap.as_deref()
            && !self.config.faults.has(faults::CONSUMER_IGNORE_OVERLAP)
        {
            return Err(Fence::TenantsShared { consumer: consumer.clone(), tenants: tenants.clone() });
        }
        Ok(())
    }

    /// Checks that the stream is the one of the checkpoint, and has lost no message.
    fn check_messages(&self, seen: &[ObservedMessage], facts: &StreamFacts) -> Result<(), Fence> {
        let stream = self.config.stream.to_string();
        if let Some(expected) = &self.checkpoint.incarnation
            && !self.checkpoint.may_continue_on(&facts.incarnation)
        {
            return Err(Fence::StreamReplaced {
                stream,
                expected: expected.clone(),
                found: facts.incarnation.clone(),
            });
        }

        let next_seq = facts.losses.next_seq(self.checkpoint.seq + 1);
        // The messages of workflow streams expire, so a new store may begin in the middle. Events never expire, so none
        // may be missing.
        let may_begin_later =
            self.checkpoint.incarnation.is_none() && self.config.stream != PlatformStream::AggregateEvents;
        if facts.first_seq > next_seq && !may_begin_later && !self.config.adopt {
            return Err(Fence::StreamTrimmed { stream, next_seq, first_seq: facts.first_seq });
        }

        // Messages that are missing when a store begins, or is adopted, are accepted for good.
        let faults = self.config.faults;
        let accepts_missing = self.checkpoint.incarnation.is_none()
            || self.config.adopt
            || faults.has(faults::CONSUMER_IGNORE_HOLE);
        let known_removed = if accepts_missing { u64::MAX } else { self.checkpoint.removed };
        let seen = if faults.has(faults::CONSUMER_TRUST_SEQUENCE) { &[] } else { seen };
        checkpoint::compare(self.config.stream, seen, known_removed, facts)
    }

    /// Requests a durable consumer that starts after the checkpoint.
    fn position<I>(&mut self, now: Now, attempt: u32, facts: &StreamFacts, cx: &mut Cx<'_, I, Output>) {
        let token = self.tokens.issue();
        let give_up_at = now.mono.plus_ms(self.config.limits.request_timeout_ms);
        self.phase = Phase::Unbound(Unbound::Positioning { token, give_up_at, attempt });
        self.end_at_binding = facts.last_seq;

        // The store that we replace had other versions of the view.
        let foreign_versions =
            facts.siblings.versions.iter().filter(|(_, owner)| *owner != self.config.store_id);
        for (consumer, _) in foreign_versions {
            cx.emit(Output::Remove { stream: self.config.stream, consumer: consumer.clone() });
        }

        let consumer = Box::new(self.consumer_config(facts));
        // A consumer that looks right and stays silent may be broken.
        let may_reuse = facts.consumer.is_some() && self.silent_reuses < self.config.limits.reuses_max;
        cx.emit(Output::Position { token, stream: self.config.stream, consumer, may_reuse });
    }

    /// The configuration of the durable consumer.
    /// Its metadata is for other partitions, and for a store that replaces ours.
    fn consumer_config(&self, facts: &StreamFacts) -> ConsumerConfig {
        let limits = &self.config.limits;
        // Views settle their messages in order, so an adapter needs to send only the last ack of a turn.
        let is_of_view = ConsumerRole::Projection.is_of(self.config.consumer.as_str());
        let (filters, next_seq) = self.filters_and_start(facts);
        let resume_at = next_seq + u64::from(self.config.faults.has(faults::CONSUMER_RESUME_TOO_FAR));

        ConsumerConfig {
            durable_name: Some(self.config.consumer.to_string()),
            name: Some(self.config.consumer.to_string()),
            deliver_policy: DeliverPolicy::ByStartSequence,
            opt_start_seq: Some(resume_at),
            ack_policy: if is_of_view { AckPolicy::All } else { AckPolicy::Explicit },
            ack_wait_ns: limits.ack_wait_ms * NS_PER_MS,
            // The broker would drop a message silently. The node itself counts deliveries: see `delivery_count`.
            max_deliver: -1,
            filter_subjects: filters.iter().map(ToString::to_string).collect(),
            replay_policy: ReplayPolicy::Instant,
            max_ack_pending: i64::try_from(limits.in_flight_max).unwrap_or(i64::MAX),
            inactive_threshold_ns: if self.config.expires { EXPIRY_MS * NS_PER_MS } else { 0 },
            metadata: [
                (OWNER_METADATA.to_owned(), self.config.store_id.clone()),
                (TENANTS_METADATA.to_owned(), self.exclusive_tenants().encode()),
                (LAST_DELIVERED_METADATA.to_owned(), self.seen_so_far().to_string()),
                (EARLIER_RELEASE_METADATA.to_owned(), self.by_cause().to_string()),
            ]
            .collect_tree(),
            ..ConsumerConfig::default()
        }
    }

    /// The last step of a binding: begins to pull, or binds again.
    pub(super) fn on_positioned<I>(
        &mut self,
        now: Now,
        token: Token,
        outcome: &Outcome<Positioned, PositionRefused>,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<(), Halt> {
        let attempt = match &self.phase {
            Phase::Unbound(Unbound::Positioning { token: current, attempt, .. }) if *current == token => {
                *attempt
            }
            Phase::Unbound(_) | Phase::Bound(_) | Phase::Stopped => return Ok(()),
        };

        self.refusal = None;
        match outcome {
            Outcome::Done(Positioned { pending, reused_after }) => {
                self.pending = *pending;
                self.silent_reuses = reused_after.map_or(0, |_| self.silent_reuses + 1);
                if reused_after.is_some() {
                    cx.mark(marks::CONSUMER_REUSED);
                }
                self.begin_pulling(now, token, reused_after.unwrap_or(0) + 1, cx);
            }
            Outcome::Refused(PositionRefused { detail }) => {
                self.refusal = Some(detail.clone());
                self.rebind_later(now, attempt);
            }
            Outcome::Unknown => {
                cx.mark(marks::CONSUMER_BIND_UNKNOWN);
                self.rebind_later(now, attempt);
            }
        }
        Ok(())
    }
}
