//! Disasters violate the broker's contract: acknowledged messages are lost, replaced or removed, and streams disappear and
//! return.
//!
//! ```text
//!  normal work ─► disaster starts ────► log replaced ──────────► reactions checked ─► runbook ─► new work ─► end
//!                 no leader, some       the log is different,    INV-DIV-1                                   INV-LIVE-1
//!                 nodes are down        the leader is back       see `runbook`
//! ```
//!
//! While a log is replaced, it has no leader for longer than the time between two audits of a node. Detection relies on this
//! assumption (docs/special/lost-data.md). Holes in a log appear without any sign.

use super::event::Event;
use super::{MS, World};
use crate::disaster::Disaster;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::{Event as DomainEvent, EventMessage};
use cloudlysis_core::wire::headers::{Headers, NATS_MSG_ID};
use cloudlysis_core::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::wire::subject::Route;
use cloudlysis_nats_core::jetstream::{Fault, Input, Publish, Request, StoredMessage};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The shortest and the longest time without a leader: an audit, a request timeout, and delays of both.
const WINDOW_NS: (u64, u64) = (20_000 * MS, 30_000 * MS);
/// The time after which all nodes must have noticed: an audit, the time until a node is certain, and request timeouts.
const NOTICED_NS: u64 = 120_000 * MS;
/// The maximum number of messages that are lost at the end of a log.
const SUFFIX_MAX: u64 = 6;

/// The progress of a disaster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stage {
    /// It has not happened yet.
    Pending,
    /// It is happening, or has happened: the log is different.
    Struck,
    /// The operators have followed the runbook.
    Repaired,
    /// A stream has one version of an aggregate twice, as if two leaders had written it. Only a backup of the stream helps.
    Irreparable,
}

/// The disaster of a run, and its state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DisasterState {
    pub disaster: Disaster,
    /// The damaged stream. A power loss damages all streams.
    pub stream: PlatformStream,
    pub stage: Stage,
}

impl World {
    /// Whether the disaster has changed the logs, so that the oracles' copies are no longer valid.
    pub(super) fn had_disaster(&self) -> bool {
        self.disaster_state.is_some_and(|disaster| disaster.stage != Stage::Pending)
    }

    pub(super) fn last_of(&self, stream: PlatformStream) -> u64 {
        let engine = self.broker.engine();
        engine.and_then(|engine| engine.stream(stream.name())).map_or(0, |info| info.state.last_seq)
    }

    /// Begins the disaster: suspends the oracles, keeps some nodes down, and takes the leader from the stream.
    pub(super) fn on_disaster_started(&mut self) -> Result<(), Violation> {
        let Some(mut disaster_state) = self.disaster_state else { return Ok(()) };

        // A disaster needs a running broker, so it waits for the restart.
        if !self.broker.is_up() {
            self.after(100 * MS, Event::DisasterStarted);
            return Ok(());
        }

        // An empty stream has nothing to lose.
        if self.last_of(disaster_state.stream) == 0 {
            disaster_state.stream = PlatformStream::AggregateEvents;
        }
        disaster_state.stage = Stage::Struck;
        self.disaster_state = Some(disaster_state);
        self.oracles.suspended = true;

        let window = self.random.disaster.within(WINDOW_NS.0, WINDOW_NS.1);
        let until = self.now_ns + window;
        self.note(|| format!("{disaster_state:?}"));
        for id in self.node_ids() {
            if self.random.disaster.one_in(3) {
                let longer = self.random.disaster.within(0, 5_000) * MS;
                self.keep_down(id, until + longer)?;
            }
        }

        match disaster_state.disaster {
            Disaster::SuffixLost | Disaster::SuffixReplaced | Disaster::StreamRestored => {
                self.lose_leader(disaster_state.stream, until, &mut self.random.disaster.fork("leader"))?;

                // The log changes just before the leader is back.
                self.after(window - 1, Event::LogReplaced);
            }
            Disaster::StreamRecreated => {
                self.delete_stream(disaster_state.stream)?;
                self.lose_leader(disaster_state.stream, until, &mut self.random.disaster.fork("leader"))?;
                self.after(window - 1, Event::LogReplaced);
            }
            Disaster::Hole | Disaster::MessageRemoved | Disaster::StreamGone => return self.replace_log(),
            Disaster::PowerLost => {
                // The messages are lost when the broker starts again: see `lose_unsynced_messages`.
                self.crash_broker();
                self.after(NOTICED_NS, Event::ReactionsChecked);
            }
        }
        Ok(())
    }

    /// Kills a node, and keeps it down.
    pub(super) fn keep_down(&mut self, id: NodeId, until_ns: u64) -> Result<(), Violation> {
        let start_after = self.start_after.entry(id).or_default();
        *start_after = until_ns.max(*start_after);
        if self.is_up(id) { self.kill_between_turns(id) } else { Ok(()) }
    }

    /// The sequence of the first stock message from `seq` on. An aggregate that continues after the disaster will miss it.
    fn next_stock_message(&self, stream: PlatformStream, seq: u64) -> u64 {
        let log = self.broker.log(stream.name(), seq).unwrap_or_default();
        log.iter().find(|message| message.subject.contains(".stock.")).map_or(seq, |message| message.seq)
    }

    fn delete_stream(&mut self, stream: PlatformStream) -> Result<(), Violation> {
        let request = Request::StreamDelete { stream: stream.name().to_owned() };
        self.broker_turn(Input::Requested { reply: "nobody".to_owned(), request })
    }

    /// Changes the log. From now on there are no other faults, and all nodes have time to notice.
    pub(super) fn replace_log(&mut self) -> Result<(), Violation> {
        let Some(DisasterState { disaster, stream, .. }) = self.disaster_state else { return Ok(()) };

        // Only a running broker can change its log, so this waits for the restart.
        if !self.broker.is_up() {
            self.after(100 * MS, Event::LogReplaced);
            return Ok(());
        }

        self.end_faults();
        let last = self.last_of(stream);
        match disaster {
            Disaster::SuffixLost => {
                let lost = self.random.disaster.within(1, SUFFIX_MAX.min(last.max(1)));
                self.truncate(stream, last.saturating_sub(lost))?;
            }
            Disaster::SuffixReplaced => {
                let lost = self.random.disaster.within(1, SUFFIX_MAX.min(last.max(1)));
                let more = self.random.disaster.within(0, 3);
                self.replace(stream, last.saturating_sub(lost), last + more)?;
            }
            Disaster::StreamRestored => {
                let to = self.random.disaster.within(0, last.saturating_sub(1));
                let new_messages = self.random.disaster.within(0, last - to + 2);
                for consumer in super::cluster::consumers_of(&self.editions, stream) {
                    let request = Request::ConsumerDelete { stream: stream.name().to_owned(), consumer };
                    self.broker_turn(Input::Requested { reply: "nobody".to_owned(), request })?;
                }
                self.replace(stream, to, to + new_messages)?;
            }
            Disaster::Hole => {
                let mut from_seq = self.random.disaster.within(1, last.max(1));
                if self.random.disaster.below(2) == 0 {
                    from_seq = self.next_stock_message(stream, from_seq);
                }
                let to_seq = from_seq + self.random.disaster.below(4);
                let stream = stream.name().to_owned();
                self.broker_turn(Input::Faulted(Fault::MessagesLost { stream, from_seq, to_seq }))?;
            }
            Disaster::MessageRemoved => {
                let stream = stream.name().to_owned();
                let hole = Fault::MessagesLost { stream, from_seq: last, to_seq: last };
                self.broker_turn(Input::Faulted(hole))?;
            }
            Disaster::StreamGone => self.delete_stream(stream)?,
            Disaster::StreamRecreated => self.make_stream(stream, "again")?,
            Disaster::PowerLost => {}
        }

        self.after(NOTICED_NS, Event::ReactionsChecked);
        Ok(())
    }

    /// After a power loss, the unsynced messages are removed before the server answers any request.
    pub(super) fn lose_unsynced_messages(&mut self) -> Result<(), Violation> {
        let is_power_loss = |disaster: DisasterState| {
            disaster.disaster == Disaster::PowerLost && disaster.stage == Stage::Struck
        };

        // Only the first start of the broker after the power loss loses messages.
        if !self.disaster_state.is_some_and(is_power_loss) || self.power_lost {
            return Ok(());
        }

        self.power_lost = true;
        self.end_faults();
        for stream in PlatformStream::ALL {
            let last = self.last_of(stream);
            let last_synced = self.replicas.after_power_loss(stream.name(), last, &mut self.random.cluster);
            self.truncate(stream, last_synced)?;
        }
        Ok(())
    }

    fn truncate(&mut self, stream: PlatformStream, last_seq: u64) -> Result<(), Violation> {
        self.note(|| format!("{stream} ends at {last_seq}"));
        let stream = stream.name().to_owned();
        self.broker_turn(Input::Faulted(Fault::LogTruncated { stream, last_seq }))
    }

    /// Replaces the end of a log after `keep_to`, and fills it up to `until`: some of the old messages return at other
    /// sequences, and others are replaced by invented ones.
    fn replace(&mut self, stream: PlatformStream, keep_to: u64, until: u64) -> Result<(), Violation> {
        let lost: Vec<StoredMessage> = self.broker.log(stream.name(), keep_to + 1).unwrap_or_default();
        self.truncate(stream, keep_to)?;

        let mut dropped = BTreeSet::new();
        for message in &lost {
            // Later events of an aggregate are useless without the earlier ones.
            let can_return = !dropped.contains(&message.subject) && self.last_of(stream) < until;
            if can_return && self.random.disaster.one_in(2) {
                let headers = message.headers.to_headers();
                let without_expectations =
                    headers.iter().filter(|(name, _)| !name.starts_with("Nats-Expected"));
                self.store(&message.subject, without_expectations.collect(), message.payload.clone())?;
            } else {
                dropped.insert(message.subject.clone());
            }
        }

        // In reverse, so that the first lost message of each subject remains.
        let mut conflicting: BTreeMap<_, _> = lost
            .iter()
            .rev()
            .filter(|message| dropped.contains(&message.subject))
            .map(|message| (&message.subject, message))
            .collect();
        while self.last_of(stream) < until {
            let replacement = conflicting.pop_first().and_then(|(_, lost)| self.conflicting_message(lost));
            let (subject, payload) = replacement.unwrap_or_else(|| self.invented_message(stream));
            let mut headers = Headers::default();
            headers.append("tenant-id", "t1");
            self.store(&subject, headers, payload)?;
        }
        Ok(())
    }

    /// Appends a message to the stream of its subject.
    fn store(&mut self, subject: &str, headers: Headers, payload: bytes::Bytes) -> Result<(), Violation> {
        // The message must be stored even if its id is already known.
        let ids = headers.get(NATS_MSG_ID).map(str::to_owned).into_iter().collect();
        for stream in PlatformStream::ALL {
            let forgotten = Fault::MessageIdsLost { stream: stream.name().to_owned(), ids: Vec::clone(&ids) };
            self.broker_turn(Input::Faulted(forgotten))?;
        }
        self.broker_turn(Input::Published(Publish {
            subject: subject.to_owned(),
            reply: None,
            headers: headers.into(),
            payload,
        }))
    }

    /// A different stock message with the same version as the lost one.
    fn conflicting_message(&mut self, lost: &StoredMessage) -> Option<(String, bytes::Bytes)> {
        let subject = lost.subject.to_string();
        let headers = lost.headers.to_headers();
        let decoded = EventMessage::decode(&subject, &headers, &lost.payload, "disaster").ok()?;
        if decoded.aggregate.as_str() != "stock" || decoded.tenant.as_str() != "t1" {
            return None;
        }
        let message = self.stock_message(decoded.tenant, decoded.id, decoded.version, 99);
        Some((subject, message.encode().into()))
    }

    /// An invented message: for an article that nobody orders, or on a subject that no node reads.
    fn invented_message(&mut self, stream: PlatformStream) -> (String, bytes::Bytes) {
        self.invented += 1;
        let number = self.invented;
        match stream {
            PlatformStream::AggregateEvents => {
                let tenant = TenantId::parse("t1").expect("a tenant");
                let id = EntityId::parse(&format!("ghost-{number}")).expect("an id");
                let kind = Name::parse("stock").expect("a name");
                let route = Route::Aggregate { tenant: tenant.clone(), kind, id: id.clone() };
                (route.subject().to_string(), self.stock_message(tenant, id, 1, 1).encode().into())
            }
            PlatformStream::WorkflowCommands => (format!("tenant.t1.workflow.ghost.{number}"), "{}".into()),
            PlatformStream::WorkflowEvents => {
                (format!("tenant.t1.workflow_event.ghost.{number}.x"), "{}".into())
            }
        }
    }

    fn stock_message(&mut self, tenant: TenantId, id: EntityId, version: u64, qty: u64) -> EventMessage {
        self.invented += 1;
        let kind = Name::parse("stock_added").expect("a name");
        EventMessage {
            tenant,
            aggregate: Name::parse("stock").expect("a name"),
            id,
            version,
            events: vec![DomainEvent { kind, payload: json!({ "qty": qty }) }],
            command_id: CommandId::parse(&format!("ghost-{}", self.invented)).ok(),
            timestamp: None,
            context: Context::generate("ghost"),
            caller: None,
            reply: None,
        }
    }
}
