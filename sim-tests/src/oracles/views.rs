//! Checks views: every row is compared with the result of the log up to the view's checkpoint.
//!
//! The rows are computed with the definition that the store names for them, and with the upcasts of its edition. If it changes,
//! the computation starts again from the first event. So after any deployments, rollbacks and crashes, each version must equal
//! a fresh fold (INV-PRJ-2). Rows of a view that is being removed are not checked. When a view becomes complete, all its rows
//! are checked (INV-PRJ-4).

mod commits;
mod erased;
mod new_build;
mod queries;
mod reports;

pub use commits::Views;

use super::postponed::deferred_for;
use super::progress::Progress;
use super::{Turn, Violation};
use cloudlysis_core::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_core::manifest::{EventNames, ProjectionDef};
use cloudlysis_core::program::contract::{self, RowChange};
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas};
use cloudlysis_core::projection::{self, ViewRow, ViewState, keys};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::envelope::{EventMessage, GapsAccepted};
use cloudlysis_core::wire::id::{EntityId, Name, derive_hex};
use cloudlysis_core::wire::stream::{ConsumerName, ConsumerRole, PlatformStream};
use cloudlysis_core::wire::subject::Route;
use cloudlysis_core::{Halt, Invariant, ReadTxn, Table};
use cloudlysis_io_sim::store::{Change, Committed};
use cloudlysis_nats_core::jetstream::StoredMessage;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The sequence of the last message that changed a row, and its value.
type ExpectedRow = (u64, Value);

/// The expected state of one view.
#[derive(Clone, Debug)]
struct Fold {
    name: Name,
    /// The definition that makes its rows; `None` while they are being removed.
    definition: Option<Arc<ProjectionDef>>,
    /// Its own names of events, and those of each later version of the view. It follows their renamings.
    names: Vec<EventNames>,
    consumer: ConsumerName,
    /// The messages that are applied so far.
    reach: Progress,
    rows: BTreeMap<Vec<u8>, ExpectedRow>,
    /// The state of every source aggregate.
    sources: BTreeMap<String, Source>,
    /// Blocked sources, with the messages that must be dead letters.
    blocked: BTreeMap<String, Vec<StoredMessage>>,
    /// Messages before the checkpoint that are deferred.
    deferred: BTreeMap<u64, StoredMessage>,
    /// Messages that an erasure has deleted from the stream. A consumer that was deleted before may still have them in flight.
    deleted: BTreeMap<u64, StoredMessage>,
    /// Sources with a gap that an operator has accepted.
    accepted: BTreeSet<String>,
    /// Sources whose aggregates are erased.
    erased: BTreeSet<String>,
    /// Sources of which an event is applied.
    applied: BTreeSet<String>,
    /// Erased sources whose events are in the rows.
    included: BTreeSet<String>,
    /// Those of them whose record was not checked yet.
    unchecked: Vec<String>,
    /// Rows that cannot be checked, because it is unknown which messages operators discarded.
    unknown: BTreeSet<Vec<u8>>,
}

/// The state of one source aggregate in a view.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Source {
    version: u64,
    /// Number of versions that operators discarded.
    dropped: u64,
    /// Whether the last discarded message had no readable version.
    open: bool,
}

fn broken(invariant: Invariant, fold: &Fold, detail: &str) -> Violation {
    Violation::new(invariant, format!("view {} at {}: {detail}", fold.name, fold.reach.seq))
}

fn text(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}

/// Whether this is the key of a row of the view.
fn is_of(view: &Name, key: &[u8]) -> bool {
    text(key).split(':').nth(2) == Some(view.as_str())
}

/// The subject of the message, if it records that an operator accepted a gap.
fn accepted_by(message: &StoredMessage) -> Option<String> {
    let subject = message.subject.to_string();
    let headers = message.headers.to_headers();
    let decoded = EventMessage::decode(&subject, &headers, &message.payload, "oracle").ok()?;
    GapsAccepted::of(&decoded).map(|_| subject)
}

/// A version gets another hash when a deployment keeps its manifest, and changes the names or the upcasts of its events.
fn is_named_by(definition: &ProjectionDef, hash: &str) -> bool {
    definition.hash == hash || derive_hex(&["other events", &definition.hash]) == hash
}

fn decode(message: &StoredMessage) -> Option<EventMessage> {
    EventMessage::decode(&message.subject, &message.headers.to_headers(), &message.payload, "oracle").ok()
}

impl Source {
    /// The state after a message was discarded.
    fn without(self, message: &StoredMessage) -> Self {
        match decode(message) {
            Some(event) if event.last_version() <= self.version => self,
            Some(event) => {
                let version = event.last_version();
                Self { version, dropped: self.dropped + version - self.version, open: false }
            }
            None => Self { open: true, ..self },
        }
    }
}

impl Fold {
    fn new(name: Name, definition: Option<Arc<ProjectionDef>>) -> Self {
        Self {
            consumer: ConsumerName::new(ConsumerRole::Projection, Some(&name), 0),
            name,
            names: definition.iter().map(|definition| definition.names.clone()).collect(),
            definition,
            reach: Progress::default(),
            rows: BTreeMap::new(),
            sources: BTreeMap::new(),
            blocked: BTreeMap::new(),
            deferred: BTreeMap::new(),
            deleted: BTreeMap::new(),
            accepted: BTreeSet::new(),
            erased: BTreeSet::new(),
            applied: BTreeSet::new(),
            included: BTreeSet::new(),
            unchecked: Vec::new(),
            unknown: BTreeSet::new(),
        }
    }

    /// Starts again if the store names another definition. Returns whether earlier rows may be removed.
    fn update_definition(&mut self, turn: &Turn<'_>) -> Result<bool, Violation> {
        let status = ViewState::read(&turn.rows, &self.name);
        let hash = match status.map_err(|halt| Violation::of_halt(turn.node, &halt))? {
            Some(ViewState::Complete { hash } | ViewState::Building { hash, .. }) => hash,
            Some(ViewState::Clearing) | None => {
                *self = Self::new(self.name.clone(), None);
                return Ok(true);
            }
        };
        if let Some(definition) = self.definition.as_ref().filter(|definition| is_named_by(definition, &hash))
        {
            let active = turn.editions.active().projections.get(&definition.name).map(|view| &view.names);
            self.names.extend(active.filter(|names| !self.names.contains(names)).cloned());
            return Ok(false);
        }

        let definition = turn
            .editions
            .all()
            .flat_map(|app| app.projections.values())
            .find(|definition| is_named_by(definition, &hash));
        let Some(definition) = definition else {
            return Err(broken(invariants::PRJ_4, self, &format!("no edition has its definition {hash}")));
        };
        *self = Self::new(self.name.clone(), Some(Arc::clone(definition)));

        // A store that was rolled back can have an earlier version, which has followed the renamings since.
        let views = turn
            .editions
            .deployed
            .iter()
            .filter_map(|deployed| deployed.app.projections.get(&definition.name));
        self.names
            .extend(views.skip_while(|view| view.hash != definition.hash).map(|view| view.names.clone()));
        Ok(true)
    }

    /// Checks INV-PRJ-4: a complete view has all its rows, and no others.
    fn check_complete(&self, turn: &Turn<'_>, changes: &[Change]) -> Result<(), Violation> {
        let key = format!("definition:view:{}", self.name).into_bytes();
        let change = changes.iter().find(|change| change.table == Table::Meta && change.key == key);
        let status_in = |row: Option<&Vec<u8>>| row.and_then(|row| ViewState::decode(&self.name, row).ok());
        let Some(ViewState::Complete { .. }) = status_in(change.and_then(|change| change.after.as_ref()))
        else {
            return Ok(());
        };
        let until = match status_in(change.and_then(|change| change.before.as_ref())) {
            Some(ViewState::Building { until, .. }) => until.unwrap_or(0),
            Some(ViewState::Complete { .. } | ViewState::Clearing) | None => 0,
        };

        let stream = PlatformStream::AggregateEvents.name();
        let messages = turn.broker.log(stream, 1).map_err(|halt| Violation::of_broker(&halt, turn.now_ns))?;
        for message in messages.iter().take_while(|message| message.seq <= until) {
            if self.reads(&message.subject) && self.reach.lacks(&message.subject, message.seq) {
                let detail = format!("it is said to be complete, and {} is not applied", message.seq);
                return Err(broken(invariants::PRJ_4, self, &detail));
            }
        }

        // A view may be complete while messages are deferred, but only if a row marks it as late up to the same sequence.
        let late = turn.rows.get(Table::Meta, format!("late:view:{}", self.name).as_bytes()).ok().flatten();
        if let Some(seq) = self.deferred.keys().find(|seq| **seq <= until)
            && late.and_then(keys::parse_position) != Some(until)
        {
            let detail = format!("it is said to be complete for all, and {seq} is deferred");
            return Err(broken(invariants::PRJ_4, self, &detail));
        }

        turn.rows.table(Table::View).try_for_each(|(key, _)| self.compare(key, &turn.rows))
    }

    /// Whether the view uses events on this subject.
    fn reads(&self, subject: &str) -> bool {
        let Some(Route::Aggregate { kind, .. }) = Route::parse(subject) else { return false };
        self.definition.as_ref().is_some_and(|definition| definition.aggregates().contains(&kind))
    }

    /// Applies messages that are no longer deferred, in order.
    fn apply_released(&mut self, turn: &Turn<'_>, touched: &mut BTreeSet<Vec<u8>>) -> Result<(), Violation> {
        if self.deferred.is_empty() {
            return Ok(());
        }
        let still_deferred = deferred_for(turn, &self.name)?;
        let (deferred, released): (_, BTreeMap<_, _>) =
            std::mem::take(&mut self.deferred).into_iter().partition(|(seq, _)| still_deferred.contains(seq));
        self.deferred = deferred;
        released.values().try_for_each(|message| self.follow(message, turn, touched))
    }

    /// Applies or defers the messages that are new in `to`. `touched` collects the keys of the rows that they concern.
    fn advance(
        &mut self,
        to: Progress,
        turn: &Turn<'_>,
        touched: &mut BTreeSet<Vec<u8>>,
    ) -> Result<(), Violation> {
        let unreadable = |halt: Halt| Violation::of_broker(&halt, turn.now_ns);
        let stream = PlatformStream::AggregateEvents.name();
        let mut messages = turn.broker.log(stream, self.reach.common(&to) + 1).map_err(unreadable)?;
        for message in self.deleted.values().filter(|message| message.seq > self.reach.seq) {
            if self.dead_letters(&message.subject, &turn.rows)?.contains(&message.seq) {
                messages.push(message.clone());
            }
        }
        messages.sort_by_key(|message| message.seq);

        // A gap before such a message no longer blocks the source.
        self.accepted.extend(messages.iter().filter(|message| message.seq <= to.seq).filter_map(accepted_by));

        let deferred = deferred_for(turn, &self.name)?;
        for message in messages.into_iter().take_while(|message| message.seq <= to.seq) {
            // Only a message that was not applied before, and is now.
            if self.reach.has(&message.subject, message.seq) || !to.has(&message.subject, message.seq) {
                continue;
            }
            if deferred.contains(&message.seq) {
                self.deferred.insert(message.seq, message);
            } else {
                self.follow(&message, turn, touched)?;
            }
        }
        self.reach = to;
        Ok(())
    }

    /// Applies a message, or expects it as a dead letter if that fails or its source is blocked.
    fn apply(&mut self, message: &StoredMessage, touched: &mut BTreeSet<Vec<u8>>) -> Result<(), Violation> {
        let subject = message.subject.to_string();
        if !self.reads(&subject) {
            return Ok(());
        }
        // An erasure removes the dead letters of its aggregate.
        if decode(message).is_some_and(|event| event.is_erasure()) {
            self.blocked.remove(&subject);
        }
        if self.blocked.contains_key(&subject) || !self.project(message, touched)? {
            self.blocked.entry(subject).or_default().push(message.clone());
        }
        Ok(())
    }

    /// Checks INV-PRJ-3 and INV-DEAD-1: the messages of a blocked source are dead letters in the right order, except those
    /// that operators released. Each of these was applied, or is recorded as discarded.
    fn check_blocked_sources(
        &mut self,
        turn: &Turn<'_>,
        is_new: bool,
        seq_before: u64,
        touched: &mut BTreeSet<Vec<u8>>,
    ) -> Result<(), Violation> {
        for (subject, blocked) in std::mem::take(&mut self.blocked) {
            let dead_letters = self.dead_letters(&subject, &turn.rows)?;
            let seqs: Vec<u64> = blocked.iter().map(|message| message.seq).collect();
            if !seqs.ends_with(&dead_letters) {
                let detail =
                    format!("{seqs:?} of {subject} should be held back, and {dead_letters:?} are parked");
                return Err(broken(invariants::DEAD_1, self, &detail));
            }

            let (released, still_blocked) = blocked.split_at(blocked.len() - dead_letters.len());
            self.follow_release(turn, &subject, released, is_new, seq_before, touched)?;
            if !still_blocked.is_empty() {
                self.blocked.insert(subject, still_blocked.to_vec());
            }
        }
        Ok(())
    }

    /// Discards or applies the released messages of a source, as its row says that the node did.
    fn follow_release(
        &mut self,
        turn: &Turn<'_>,
        subject: &str,
        released: &[StoredMessage],
        is_new: bool,
        seq_before: u64,
        touched: &mut BTreeSet<Vec<u8>>,
    ) -> Result<(), Violation> {
        let source = self.source_of(subject, &turn.rows)?;
        let Some(first) = released.first() else { return Ok(()) };
        if is_new {
            // The messages were released before this check began, so it is unknown which of them were discarded.
            self.unknown.extend(self.row_of(subject));
        }

        let before = self.sources.get(subject).copied().unwrap_or_default();
        let were_discarded = released.iter().fold(before, Source::without) == source;

        // The first event of an aggregate can be replayed in a replacement after the old copy has applied its erasure.
        let is_left_out = !self.applied.contains(subject) && self.note_if_left_out(subject, turn)?;
        if !were_discarded && !is_left_out {
            let mut all_applied = true;
            for message in released {
                all_applied &= self.project(message, touched)?;
            }

            let state = self.sources.get(subject).copied().unwrap_or_default();
            if !is_new && (!all_applied || state != source) {
                let detail = format!(
                    "{} messages of {subject} left; it says {source:?}, was {before:?}",
                    released.len()
                );
                // A message that the checkpoint has only just passed was not released: it was never stored.
                let invariant = if first.seq > seq_before { invariants::DEAD_2 } else { invariants::PRJ_3 };
                return Err(broken(invariant, self, &detail));
            }
        }

        self.sources.insert(subject.to_owned(), source);
        Ok(())
    }

    fn source_of(&self, subject: &str, rows: &Committed<'_>) -> Result<Source, Violation> {
        let Some(Route::Aggregate { tenant, kind, id }) = Route::parse(subject) else {
            return Ok(Source::default());
        };
        let row = rows.get(Table::ViewSource, &keys::view_source(&tenant, &self.name, &kind, &id));
        let source = row.ok().flatten().map_or(Ok(projection::Source::default()), projection::Source::decode);
        let source = source.map_err(|halt| broken(invariants::PRJ_3, self, &halt.to_string()))?;
        Ok(Source { version: source.version, dropped: source.dropped, open: source.open })
    }

    /// The key of the view's row for an aggregate.
    fn row_of(&self, subject: &str) -> Option<Vec<u8>> {
        let Some(Route::Aggregate { tenant, id, .. }) = Route::parse(subject) else { return None };
        Some(keys::view(&tenant, &self.name, &id))
    }

    /// Applies a message. Returns `false` if that is not possible.
    fn project(
        &mut self,
        message: &StoredMessage,
        touched: &mut BTreeSet<Vec<u8>>,
    ) -> Result<bool, Violation> {
        let subject = message.subject.to_string();
        let Some(definition) = self.definition.clone() else { return Ok(true) };
        let Some(decoded) = decode(message) else { return Ok(false) };

        if decoded.is_erasure() {
            self.sources.insert(subject.clone(), Source { version: decoded.version, ..Source::default() });

            // A version whose program fails is built again all the same. No generated view that keeps its rows fails.
            if self.erase(&decoded, touched) {
                self.run_programs(&definition, &decoded, message.seq, touched);
            }
            return Ok(true);
        }

        let is_accepted = self.accepted.contains(&subject);
        let state = self.sources.entry(subject.clone()).or_default();
        let source_before = *state;

        let is_repeated = decoded.version > 0 && decoded.last_version() <= state.version;
        if is_repeated || self.erased.contains(&subject) {
            return Ok(true);
        }

        // Events from other programs have no version.
        if decoded.version > 0 {
            // A gap blocks the source, unless an operator has discarded an unreadable message in it or accepted it.
            if decoded.version > state.version + 1 && !state.open && !is_accepted {
                return Ok(false);
            }
            let skipped = decoded.version - 1 - state.version;
            *state =
                Source { version: decoded.last_version(), dropped: state.dropped + skipped, open: false };
        }

        let is_applied = self.run_programs(&definition, &decoded, message.seq, touched);
        if is_applied {
            self.applied.insert(subject);
        } else {
            self.sources.insert(subject, source_before);
        }
        Ok(is_applied)
    }

    /// Changes the rows for all events of a message, or none. Returns `false` if a program fails.
    fn run_programs(
        &mut self,
        definition: &ProjectionDef,
        decoded: &EventMessage,
        seq: u64,
        touched: &mut BTreeSet<Vec<u8>>,
    ) -> bool {
        let mut rows_before = Vec::new();
        for (at, event) in decoded.events.iter().enumerate() {
            let has_program =
                |kind: &Name| definition.on.contains_key(&(decoded.aggregate.clone(), kind.clone()));
            let mut all_names = self.names.iter().rev();
            let known = all_names.find_map(|names| names.known(&decoded.aggregate, &event.kind, has_program));
            let Some(kind) = known else { continue };
            let trigger = (decoded.aggregate.clone(), kind.clone());
            let Some(source) = definition.on.get(&trigger) else { continue };
            let event = json!({
                "type": kind,
                "payload": event.payload,
                "version": decoded.version + at as u64,
                "aggregate_type": decoded.aggregate,
                "aggregate_id": decoded.id,
                "tenant_id": decoded.tenant,
                "timestamp": decoded.timestamp,
            });

            let mut gas = Gas::new(GAS_MAX_DEFAULT);
            let Ok(event) = definition.names.upcast(&trigger.0, &trigger.1, event, &mut gas) else {
                self.restore(rows_before);
                return false;
            };
            let Ok(id) = source.view_id.run(&[("event", &event)], &mut gas) else {
                self.restore(rows_before);
                return false;
            };
            let Some(id) = id.as_str().and_then(|id| EntityId::parse(id).ok()) else { continue };
            let key = keys::view(&decoded.tenant, &self.name, &id);
            touched.insert(key.clone());

            let row = self.rows.get(&key).map_or(Value::Null, |(_, row)| row.clone());
            let Ok(projected) = contract::project(&source.project, &row, (&event, None), &mut gas) else {
                // The whole message is not applied. This happens, for example, if the first event of a row was lost.
                self.restore(rows_before);
                return false;
            };

            rows_before.push((key.clone(), self.rows.get(&key).cloned()));
            match projected {
                RowChange::Row(row) => {
                    let last = self.rows.get(&key).map_or(0, |(seq, _)| *seq);
                    self.rows.insert(key, (seq.max(last), row));
                }
                RowChange::Deleted => drop(self.rows.remove(&key)),
                RowChange::Unchanged => {}
            }
        }
        true
    }

    /// Undoes changes of rows, the last one first.
    fn restore(&mut self, rows_before: Vec<(Vec<u8>, Option<ExpectedRow>)>) {
        for (key, row) in rows_before.into_iter().rev() {
            match row {
                Some(row) => self.rows.insert(key, row),
                None => self.rows.remove(&key),
            };
        }
    }

    /// The sequences of a source's dead letters, in order.
    fn dead_letters(&self, subject: &str, rows: &Committed<'_>) -> Result<Vec<u64>, Violation> {
        let Some(key) = DeadLetterKey::source(self.consumer.as_str(), subject) else { return Ok(Vec::new()) };
        let messages = DeadLetters::messages(rows, &key, 0, usize::MAX);
        let messages = messages.map_err(|halt| broken(invariants::DEAD_1, self, &halt.to_string()))?;
        Ok(messages.into_iter().map(|message| message.stream_seq).collect())
    }

    /// Checks INV-PRJ-2: the row has the expected value.
    fn compare(&self, key: &[u8], rows: &Committed<'_>) -> Result<(), Violation> {
        if !is_of(&self.name, key) || self.definition.is_none() || self.unknown.contains(key) {
            return Ok(());
        }
        let row = rows.get(Table::View, key).ok().flatten().map(ViewRow::decode).transpose();
        let row = row.map_err(|halt| broken(invariants::PRJ_2, self, &halt.to_string()))?;
        let expected = self.rows.get(key);

        let agrees = match (&row, expected) {
            (Some(row), Some((seq, value))) => row.seq == *seq && row.value == *value,
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        };
        if agrees {
            return Ok(());
        }
        let detail = format!("row {} is {row:?}, the log says {expected:?}", text(key));
        Err(broken(invariants::PRJ_2, self, &detail))
    }
}
