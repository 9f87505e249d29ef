//! What the adapter of an aggregate node does after the event `erased`: it deletes the other messages and the claims of the
//! aggregate when all members have read them, and announces that.

use super::clients::Step;
use super::{MS, World};
use crate::node_id::NodeId;
use crate::oracles::{Injected, Violation};
use cloudlysis_core::aggregate::{Aggregate, AggregateKey, Input, erasures_applied};
use cloudlysis_core::erasure::losses::{Extent, Purge};
use cloudlysis_core::manifest::CLAIMS;
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_nats_core::jetstream::{self, JetStream, Publish, Request};
use std::collections::BTreeMap;

const EVENTS: PlatformStream = PlatformStream::AggregateEvents;
/// The interval at which aggregate nodes look for work, and read the announcements.
const ANNOUNCE_NS: u64 = 1_000 * MS;

/// Whether a message is one of the erased aggregate, or one of its claims.
fn is_deleted_by(erasure: &EventMessage, message: &EventMessage) -> bool {
    let is_own = (&message.aggregate, &message.id) == (&erasure.aggregate, &erasure.id);
    let is_claim =
        message.aggregate.as_str() == CLAIMS && message.events[0].payload["holder"] == erasure.id.as_str();
    message.tenant == erasure.tenant && ((is_own && !message.is_erasure()) || is_claim)
}

fn have_all_read(engine: &JetStream, seq: u64) -> bool {
    let mut consumers =
        engine.consumer_names(EVENTS.name()).filter_map(|name| engine.consumer(EVENTS.name(), name));
    consumers.all(|info| info.num_pending + info.num_ack_pending == 0 || info.ack_floor.stream_seq >= seq)
}

impl World {
    pub(super) fn delete_erased_later(&mut self) {
        if self.plan.deletes_events() {
            self.step_later(ANNOUNCE_NS / 4, Step::DeleteErased);
        }
    }

    pub(super) fn delete_erased(&mut self) -> Result<(), Violation> {
        // After a restore, the oracle of views needs the events once more.
        if !self.broker.is_up() || !self.oracles.views.was_checked() {
            self.step_later(ANNOUNCE_NS, Step::DeleteErased);
            return Ok(());
        }

        let log =
            self.broker.log(EVENTS.name(), 1).map_err(|halt| Violation::of_broker(&halt, self.now_ns))?;
        let decoded = Vec::from_iter(log.iter().filter_map(|stored| {
            Some((stored.seq, EventMessage::decode_without_context(&stored.subject, &stored.payload).ok()?))
        }));

        let mut must_wait = false;
        let erasures = decoded.iter().filter(|(_, message)| message.is_erasure());
        let by_subject = erasures.map(|entry @ (_, erasure)| (erasure.route().subject().to_string(), entry));
        for (erased_seq, erasure) in BTreeMap::from_iter(by_subject).into_values() {
            let deleted = decoded.iter().filter(|(_, message)| is_deleted_by(erasure, message));
            let is_overtaken = deleted
                .clone()
                .any(|(seq, message)| seq > erased_seq && message.aggregate == erasure.aggregate);
            let seqs = Vec::from_iter(deleted.map(|(seq, _)| *seq));
            let key = AggregateKey {
                tenant: erasure.tenant.clone(),
                kind: erasure.aggregate.clone(),
                id: erasure.id.clone(),
            };

            if seqs.is_empty() && self.clients.erased.contains(&key) {
                continue;
            }
            if is_overtaken {
                self.repeat_erasure(erasure)?;
                must_wait = true;
            } else if self.broker.engine().is_some_and(|engine| have_all_read(engine, *erased_seq))
                && self.pass_missing_members(*erased_seq)?
            {
                for message in log.iter().filter(|message| seqs.contains(&message.seq)) {
                    self.oracles.views.on_deleted(message);
                    self.delete_event(message.seq)?;
                }
                let line = format!("the events of the erased {} {} are deleted", key.kind, key.id);
                self.oracles.findings.erasures.add(self.now_ns, line);
                self.announce_later(key);
            } else {
                must_wait = true;
            }
        }

        if must_wait {
            self.look_at_members();
            self.step_later(ANNOUNCE_NS, Step::DeleteErased);
        }
        Ok(())
    }

    /// Appends a copy of `erased` behind the messages of another producer.
    fn repeat_erasure(&mut self, erasure: &EventMessage) -> Result<(), Violation> {
        let mut headers = Context::generate("erasure").headers(&erasure.tenant);
        headers.append(Injected::Again.header(), "1");

        let subject = erasure.route().subject().to_string();
        let copy =
            Publish { subject, reply: None, headers: headers.into(), payload: erasure.encode().into() };
        self.broker_turn(jetstream::Input::Published(copy))
    }

    fn delete_event(&mut self, seq: u64) -> Result<(), Violation> {
        let before = self.extent_of_events();
        let request = Request::MessageDelete { stream: EVENTS.name().to_owned(), seq };
        self.broker_turn(jetstream::Input::Requested { reply: "erasure".to_owned(), request })?;

        let purge = Purge::planned(EVENTS, &before, 1).done(EVENTS, &self.extent_of_events());
        self.clients.erased_events.push(EVENTS, before.first_seq, purge);
        self.note(|| format!("the erased event {seq} is deleted"));
        Ok(())
    }

    fn extent_of_events(&self) -> Extent {
        let state = self
            .broker
            .engine()
            .and_then(|engine| engine.stream(EVENTS.name()))
            .expect("the broker is up")
            .state;
        Extent { first_seq: state.first_seq, last_seq: state.last_seq, messages: state.messages }
    }

    fn announce_later(&mut self, erased: AggregateKey) {
        self.clients.erased.push(erased);
        self.step_later(ANNOUNCE_NS, Step::AnnounceErasures);
    }

    /// Gives each aggregate node the next erasure that its store has not applied, until all have the last one.
    pub(super) fn announce_erasures(&mut self) {
        let mut is_any_behind = false;
        for node in (0..self.plan.owners).map(NodeId::Aggregate) {
            let applied = erasures_applied(&self.rows_of(node)).expect("a simulated store can be read");
            let Some(next) = self.clients.erased.get(applied as usize).cloned() else { continue };

            is_any_behind = true;
            self.push::<Aggregate>(
                node,
                Input::Erased { aggregates: vec![next], revision: Some(applied + 1) },
            );
        }

        if is_any_behind {
            self.step_later(ANNOUNCE_NS, Step::AnnounceErasures);
        }
    }
}
