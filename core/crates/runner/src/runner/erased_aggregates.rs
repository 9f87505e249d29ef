//! Removes the data of erased aggregates from the instances and dead letters that have it.
//!
//! ```text
//! `erased` ─► pending ─► a pass: dead letters ─► instances ─► dead letters ─► no longer pending ─► unerased ones
//!                                      └────────── those with its data are *unerased* ───────────────┘
//! ```
//!
//! One pass searches for all pending aggregates together. The index of sources gives it their instances. It reads the dead
//! letters twice, because messages can move between them and the instances meanwhile.
//!
//! An unerased instance loses its data when it has finished. Until then it is checked again whenever something ends. So are
//! the [removals](crate::saga::removals), at the end of each pass.
//!
//! Durable: `erasure`, and the sequence of each `erased` in `saga_forgotten`.
//! Lost on purpose: the progress of a pass. It begins again after a start.
//!
//! - INV-ERS-3: after the erasure of an aggregate, no store has its data, and other aggregates keep theirs.
//! - INV-ERS-4: an erasure is not clean while a saga that it has started is open, or a descendant of that saga.
//!
//! Limits: `ROWS_MAX` rows in one step, and `AGGREGATES_MAX` aggregates in one pass. The pause after a pass is
//! `PAUSE_FACTOR` times as long as the pass.

use super::erasure_report::{Times, UnerasedInstance, with_data};
use super::registry::faults;
use super::removal_progress::Progress;
use super::route::correlate::deliver_stored_to_saga;
use super::{Cx, Input, Runner};
use crate::pass::Pass;
use crate::saga::correlate::is_start;
use crate::saga::index::lookup::{Found, Lookup};
use crate::saga::instance::compressed;
use crate::saga::keys::{self, Source};
use crate::saga::recovery::erase_kept_messages;
use crate::saga::removals::{REMOVALS, Removal};
use crate::saga::sources::rows as source_rows;
use crate::saga::store::{earlier_runs, erase};
use crate::saga::{Incoming, Instance, InstanceKey, Sagas, Sources, cause_of};
use cloudlysis_consumer::dead_letters::release::ReleasedMessage;
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters, Subject};
use cloudlysis_consumer::fairness::Fairness;
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::id::{Name, TenantId};
use cloudlysis_machine::wire::keys::parse_named;
use cloudlysis_machine::wire::subject::Route;
use cloudlysis_machine::{CollectTree, InjectedFaults, Mono, Now, ReadTxn, Result, StoreCx, Table, Wall};
use cloudlysis_manifest::manifest::Trigger;
use std::collections::BTreeSet;

const ROWS_MAX: usize = 64;
/// A step also ends after instances of this size, without compression.
const BYTES_MAX: usize = 1 << 20;
const AGGREGATES_MAX: usize = 100_000;
const PAUSE_FACTOR: u64 = 10;
/// The pause between two steps, in milliseconds.
const STEP_PAUSE_MS: u64 = 1;
/// The time for which a pass waits for further erasures, or for deferred messages, in milliseconds.
const DELAY_MS: u64 = 250;

/// When the next step is due, and what the running pass searches for.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Erasures {
    /// How long a failed removal stays listed.
    retention_ms: u64,
    pass: Pass,
    search: Option<Search>,
    /// No pass begins before this time.
    paused_until: Mono,
    /// Whether the table may have rows.
    has_rows: bool,
    /// Something has happened that needs another pass after the running one.
    needs_pass: bool,
    /// The time of the oldest erasure that still had an unerased instance in the last pass.
    unerased_since: Option<Wall>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Search {
    began_at: Mono,
    /// The keys of the pending rows at its beginning.
    aggregates: BTreeSet<Vec<u8>>,
    /// The lookups that it has not finished.
    lookups: BTreeSet<(TenantId, Lookup)>,
    stage: Stage,
    /// The last key that this stage has read.
    after: Vec<u8>,
    /// The time of the oldest erasure whose instance had to stay.
    unerased_since: Option<Wall>,
    /// A removal may be deferred. Nothing says when it no longer is.
    awaits_deferred: bool,
    /// The earliest end of the retention of a failed removal.
    next_expiry: Option<Wall>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    DeadLetters,
    Instances,
    DeadLettersAgain,
    Unerased,
    Removals,
}

impl Erasures {
    pub(super) fn recover(retention_ms: u64, txn: &dyn ReadTxn) -> Result<Self> {
        let has_rows = Table::Erasure.has_any(txn, b"")?;
        Ok(Self { retention_ms, pass: Pass::new(has_rows), has_rows, ..Self::default() })
    }

    pub(super) const fn deadline(&self) -> Option<Mono> {
        self.pass.deadline()
    }

    pub(super) const fn unerased_since(&self) -> Option<Wall> {
        self.unerased_since
    }

    /// Records an erased aggregate.
    pub(super) fn add(&mut self, now: Now, message: &EventMessage, stream_seq: u64, cx: &mut StoreCx<'_>) {
        let source = (message.aggregate.clone(), message.id.clone());
        let key = keys::erased(&message.tenant, &source);
        cx.put(Table::Erasure, &key, b"");
        cx.put(Table::SagaForgotten, &key, &keys::position(stream_seq));

        // If it is recorded again, the running pass may be past its new instances. So it is left to the next one.
        if let Some(search) = &mut self.search {
            search.aggregates.remove(&key);
        }

        self.on_row_added(now);
    }

    /// The table has got a pending aggregate, or an unerased instance.
    pub(super) fn on_row_added(&mut self, now: Now) {
        self.has_rows = true;
        self.check_again(now);
    }

    /// Something has ended that an unerased instance may have waited for.
    pub(super) fn check_again(&mut self, now: Now) {
        if self.has_rows {
            self.needs_pass = true;
            self.pass.schedule(self.paused_until.max(now.mono.plus_ms(DELAY_MS)));
        }
    }

    /// Whether a step is due.
    pub(super) fn take_step(&mut self, now: Now) -> bool {
        self.pass.take_step(now)
    }

    fn end_pass(&mut self, now: Now, search: &Search, txn: &dyn ReadTxn) -> Result<()> {
        let took_ms = now.mono.as_ns().saturating_sub(search.began_at.as_ns()) / 1_000_000;
        self.paused_until = now.mono.plus_ms(took_ms * PAUSE_FACTOR);
        self.has_rows = Table::Erasure.has_any(txn, b"")?;
        self.unerased_since = search.unerased_since;
        self.pass = Pass::default();
        if let Some(at) = search.next_expiry {
            self.pass.schedule(self.paused_until.max(now.mono.plus_ms(at.ms_since(now.wall))));
        }
        if self.needs_pass || search.awaits_deferred {
            self.check_again(now);
        }
        Ok(())
    }

    /// Does the next step of a pass, or begins one.
    pub(super) fn step(
        &mut self,
        now: Now,
        sagas: &mut Sagas,
        dead_letters: &mut DeadLetters,
        fairness: &Fairness,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        self.pass.schedule(now.mono.plus_ms(STEP_PAUSE_MS));
        let Some(mut search) = self.search.take() else { return self.begin_pass(now, sagas, fairness, cx) };

        let has_more = match search.stage {
            Stage::DeadLetters | Stage::DeadLettersAgain => {
                search.search_dead_letters(now, sagas, dead_letters, cx)?
            }
            Stage::Instances => search.search_instances(now, sagas, cx)?,
            Stage::Unerased => search.erase_unerased(now, sagas, cx)?,
            Stage::Removals => search.check_removals(now, self.retention_ms, sagas.settings.faults, cx)?,
        };
        if !has_more {
            search.after.clear();
            search.stage = match search.stage {
                Stage::DeadLetters => Stage::Instances,
                Stage::Instances => Stage::DeadLettersAgain,
                Stage::DeadLettersAgain => Stage::Unerased,
                Stage::Unerased if Table::Erasure.has_any(cx.txn(), keys::REMOVALS)? => Stage::Removals,
                Stage::Unerased | Stage::Removals => {
                    search.finish(now, sagas.settings.faults, cx)?;
                    return self.end_pass(now, &search, cx.txn());
                }
            };
        }

        self.search = Some(search);
        Ok(())
    }

    /// Begins a pass. It leaves out the tenants with deferred messages, because an earlier event may be among them. It leaves
    /// out all while the index is being built.
    fn begin_pass(&mut self, now: Now, sagas: &Sagas, fairness: &Fairness, cx: &mut Cx<'_>) -> Result<()> {
        let pending = Table::Erasure.rows(cx.txn(), keys::ERASED.as_bytes()).take(AGGREGATES_MAX);
        let pending = pending.collect::<Result<Vec<_>>>()?;
        let can_search = |tenant: &TenantId| {
            sagas.instances.index.is_complete() && fairness.deadline(|flow| flow.tenant == *tenant).is_none()
        };

        let mut search = Search::begin(now);
        for (key, _) in &pending {
            if let Some((tenant, kind, id)) =
                parse_named(keys::ERASED, key).filter(|(tenant, ..)| can_search(tenant))
            {
                search.add(&tenant, &(kind, id));
            }
        }

        erase_kept_messages(now, |tenant, source| search.is_erased(tenant, source), cx)?;

        self.needs_pass = pending.len() == AGGREGATES_MAX || search.aggregates.len() < pending.len();
        self.search = Some(search);
        Ok(())
    }
}

impl Search {
    /// A pass that only checks the unerased instances.
    const fn begin(now: Now) -> Self {
        Self {
            began_at: now.mono,
            aggregates: BTreeSet::new(),
            lookups: BTreeSet::new(),
            stage: Stage::Unerased,
            after: Vec::new(),
            unerased_since: None,
            awaits_deferred: false,
            next_expiry: None,
        }
    }

    /// Makes it search for this aggregate too.
    fn add(&mut self, tenant: &TenantId, source: &Source) {
        self.aggregates.insert(keys::erased(tenant, source));
        self.lookups.extend(Lookup::all_for(source).map(|lookup| (tenant.clone(), lookup)));
        self.stage = Stage::DeadLetters;
    }

    fn is_erased(&self, tenant: &TenantId, source: &Source) -> bool {
        self.aggregates.contains(&keys::erased(tenant, source))
    }

    /// Its aggregates of these types.
    fn of_types<'t>(&self, tenant: &TenantId, types: impl IntoIterator<Item = &'t Name>) -> Vec<Source> {
        let mut found = Vec::new();
        for prefix in types.into_iter().map(|kind| keys::erased_of_type(tenant, kind)) {
            let keys = self.aggregates.range(prefix.clone()..).take_while(|key| key.starts_with(&prefix));
            found.extend(
                keys.filter_map(|key| parse_named(keys::ERASED, key)).map(|(_, kind, id)| (kind, id)),
            );
        }
        found
    }

    /// Its aggregates among these sources.
    fn among(&self, tenant: &TenantId, sources: &Sources, txn: &dyn ReadTxn) -> Result<Vec<Source>> {
        let mut found = self.of_types(tenant, &sources.types);
        found.extend(sources.ids().filter(|source| self.is_erased(tenant, source)).cloned());

        for reference in &sources.references {
            for source in self.of_types(tenant, &reference.types) {
                if reference.may_have(tenant, &keys::source_hash(&source), txn)? {
                    found.push(source);
                }
            }
        }
        Ok(found)
    }

    /// Its aggregates are no longer pending.
    fn finish(&self, now: Now, injected: InjectedFaults, cx: &mut StoreCx<'_>) -> Result<()> {
        for key in &self.aggregates {
            cx.delete(Table::Erasure, key);
            if let Some((tenant, kind, id)) = parse_named(keys::ERASED, key) {
                Times::note_change(now, &keys::unerased_of(&tenant, &(kind, id)), injected, cx)?;
            }
        }
        Ok(())
    }

    /// Reads the next instances of the lookups. Returns whether there may be more.
    fn search_instances(&mut self, now: Now, sagas: &mut Sagas, cx: &mut StoreCx<'_>) -> Result<bool> {
        let mut bytes = 0;
        for _ in 0..ROWS_MAX {
            let Some((tenant, lookup)) = self.lookups.first().cloned() else { return Ok(false) };
            let Some(Found { position, saga, correlation }) = lookup.next(&tenant, &self.after, cx.txn())?
            else {
                self.lookups.pop_first();
                self.after.clear();
                continue;
            };
            self.after = position;

            let Some(row) = cx.txn().get(Table::Saga, &keys::saga(&tenant, &saga, &correlation))? else {
                continue;
            };
            let key = (&tenant, &saga, &correlation);
            let instance = Instance::decode(row)?;
            self.examine_instance(now, key, &instance, sagas, cx)?;

            // A lookup by type finds each instance with rows. It is sorted before the new lookup, so it stays the first.
            // Injected fault: the receivers are not looked for.
            if matches!(lookup, Lookup::Type(_))
                && self.examine_source_rows(key, &instance, cx)?
                && !sagas.settings.faults.has(faults::RUNNER_ERASURE_SKIPS_RECEIVERS)
            {
                self.lookups.insert((tenant, Lookup::Receivers(saga, correlation)));
            }

            bytes += compressed::content_bytes(row).unwrap_or(row.len());
            if bytes > BYTES_MAX {
                break;
            }
        }
        Ok(true)
    }

    /// Records the erased sources of an instance, and removes their earlier results.
    fn examine_instance(
        &self,
        now: Now,
        key: InstanceKey<'_>,
        instance: &Instance,
        sagas: &mut Sagas,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        let (tenant, saga, correlation) = key;
        let row_key = keys::saga(tenant, saga, correlation);
        let txn = cx.txn();

        let mut sources = erase::sources(key, instance, &sagas.definitions, txn)?;
        if instance.earlier_runs() > 0 {
            let has_erased = |run: &Sources| Ok(!self.among(tenant, run, txn)?.is_empty());
            sources.add_all(&earlier_runs::erase(now, &row_key, has_erased, cx)?);
        }
        self.among(tenant, &sources, txn)?.iter().for_each(|source| erase::add_unerased(key, source, cx));

        if let Some(unlisted) = self.of_types(tenant, &sources.types).first()
            && !instance.status.is_final()
        {
            sagas.instances.name_erased(&row_key, unlisted, cx)?;
        }
        Ok(())
    }

    /// Records which of the sources that an instance has in rows are erased. Returns whether there are any.
    fn examine_source_rows(
        &self,
        (tenant, saga, correlation): InstanceKey<'_>,
        instance: &Instance,
        cx: &mut StoreCx<'_>,
    ) -> Result<bool> {
        let row_key = keys::saga(tenant, saga, correlation);
        let mut has_erased = false;
        for source in self.of_types(tenant, &instance.types_in_rows()) {
            has_erased |= source_rows::note_erased(&row_key, &source, cx)?;
        }
        Ok(has_erased)
    }

    /// Reads the next blocked keys. Returns whether there may be more.
    fn search_dead_letters(
        &mut self,
        now: Now,
        sagas: &mut Sagas,
        dead_letters: &mut DeadLetters,
        cx: &mut Cx<'_>,
    ) -> Result<bool> {
        for _ in 0..ROWS_MAX {
            let Some(key) = DeadLetters::key_after(cx.txn(), &self.after)? else { return Ok(false) };
            self.after = key.display().into_bytes();

            // Keys can share a group, and a step does not see its own writes. So it removes only one key.
            // Injected fault: it stays.
            if self.examine_dead_letters(&key, cx)?
                && !sagas.settings.faults.has(faults::RUNNER_ERASURE_KEEPS_DEAD_LETTERS)
            {
                deliver_blocked_erasure(sagas, &key, cx)?;
                dead_letters.erase_key(now, &key, cx)?;
                break;
            }
        }
        Ok(true)
    }

    /// Returns whether the dead letters of a key can be removed. If an instance needs them, it is recorded as unerased instead.
    fn examine_dead_letters(&self, key: &DeadLetterKey, cx: &mut Cx<'_>) -> Result<bool> {
        match key.subject() {
            Some(Subject::Source { subject, .. } | Subject::Events { subject, .. }) => {
                let Some(Route::Aggregate { tenant, kind, id }) = Route::parse(&subject) else {
                    return Ok(false);
                };
                Ok(self.is_erased(&tenant, &(kind, id)))
            }
            Some(Subject::Instance { tenant, saga, correlation }) => {
                let mut sources = Sources::default();
                let mut has_others = false;
                DeadLetters::search(cx.txn(), key, |_, row| {
                    let message = Incoming::decode(row).ok();
                    let is_erased = |source: &Source| self.is_erased(&tenant, source);
                    // The start of a removal is work that must still be done.
                    let is_needless = |message: &Incoming| {
                        erase::is_event_of(message, is_erased) && message.erasure().is_none()
                    };
                    has_others |= !message.as_ref().is_some_and(is_needless);
                    message.iter().for_each(|message| message.add_sources_to(&mut sources));
                    None::<()>
                })?;

                let has_started =
                    cx.txn().get(Table::Saga, &keys::saga(&tenant, &saga, &correlation))?.is_some();
                if has_started || has_others {
                    for source in self.among(&tenant, &sources, cx.txn())? {
                        erase::add_unerased((&tenant, &saga, &correlation), &source, cx);
                    }
                }
                Ok(!has_started && !has_others)
            }
            Some(Subject::Lane { .. }) | None => Ok(false),
        }
    }

    /// Removes the data of the next unerased instances that have finished. Returns whether there were any.
    fn erase_unerased(&mut self, now: Now, sagas: &mut Sagas, cx: &mut Cx<'_>) -> Result<bool> {
        let page = with_data(cx.txn(), keys::UNERASED, &self.after, ROWS_MAX)?;
        for UnerasedInstance { position, instance: (tenant, saga, correlation), erased_at, .. } in &page {
            self.after.clone_from(position);

            let key = (tenant, saga, correlation);
            let hash = keys::source_hash_in(position);
            let is_blocked = DeadLetters::of_instance(cx.txn(), key)?.is_some();
            if !is_blocked && sagas.instances.erase_source(now, key, &sagas.definitions, hash, cx)? {
                cx.delete(Table::Erasure, position);
                Times::note_change(now, position, sagas.settings.faults, cx)?;
                continue;
            }

            if erased_at.is_none() {
                Times::note_change(now, position, sagas.settings.faults, cx)?;
            }
            self.note_unfinished(erased_at.unwrap_or(now.wall));
        }
        Ok(!page.is_empty())
    }

    /// Deletes the rows of the next removals that have ended. Returns whether there were any rows.
    fn check_removals(
        &mut self,
        now: Now,
        retention_ms: u64,
        injected: InjectedFaults,
        cx: &mut StoreCx<'_>,
    ) -> Result<bool> {
        let mut has_rows = false;
        for row in Table::Erasure.rows(cx.txn(), keys::REMOVALS).after(&self.after.clone()).take(ROWS_MAX) {
            let (position, row) = row?;
            let removal = REMOVALS.decode(&row)?;
            let progress = removal.progress(cx.txn())?;

            // Later runs can keep an instance for ever, so a failure has a retention of its own.
            let has_failed = matches!(progress, Progress::Failed | Progress::Lost);
            let failed_at = has_failed.then(|| removal.failed_at.unwrap_or(now.wall));
            let expiry = failed_at.map(|at| Wall::from_ms(at.as_ms().saturating_add(retention_ms)));
            let has_expired = expiry.is_some_and(|at| at <= now.wall);

            // Injected fault: every removal counts as ended.
            if progress == Progress::Ended
                || has_expired
                || injected.has(faults::RUNNER_ERASURE_SKIPS_REMOVALS)
            {
                cx.delete(Table::Erasure, &position);
                Times::note_change(now, &position, injected, cx)?;
            } else {
                // A restart for another erasure would hide the failure.
                if has_failed && removal.failed_at.is_none() {
                    REMOVALS.put(&position, &Removal { failed_at: Some(now.wall), ..removal }, cx);
                }

                self.next_expiry = self.next_expiry.into_iter().chain(expiry).min();
                self.awaits_deferred |= progress == Progress::Deferred;
                self.note_unfinished(
                    Times::read(&position, cx.txn())?.map_or(now.wall, |times| times.began_at),
                );
            }

            self.after = position;
            has_rows = true;
        }
        Ok(has_rows)
    }

    fn note_unfinished(&mut self, erased_at: Wall) {
        self.unerased_since = Some(self.unerased_since.map_or(erased_at, |oldest| oldest.min(erased_at)));
    }
}

/// Gives the sagas the event `erased`, if that waits behind events which they could not read or correlate.
fn deliver_blocked_erasure(all: &Sagas, key: &DeadLetterKey, cx: &mut Cx<'_>) -> Result<()> {
    let sagas: BTreeSet<Name> = match key.subject() {
        Some(Subject::Events { saga, .. }) => [saga].collect_tree(),
        Some(Subject::Source { .. }) => all.definitions.in_use().map(|saga| saga.name.clone()).collect_tree(),
        Some(Subject::Instance { .. } | Subject::Lane { .. }) | None => return Ok(()),
    };
    let Some(first) = DeadLetters::first(cx.txn(), key)? else { return Ok(()) };
    let erasure =
        |subject: &str, body: &[u8]| EventMessage::decode_erasure(subject, body).map(|_| body.to_vec());
    let Some(payload) = DeadLetters::search(cx.txn(), key, erasure)? else { return Ok(()) };

    let message = ReleasedMessage { payload, headers: Headers::default(), stored_at: None, ..first };
    sagas.into_iter().for_each(|saga| cx.then(Input::ErasureUnblocked(saga, Box::new(message.clone()))));
    Ok(())
}

impl Runner {
    /// If the saga cannot correlate `erased` either, its instances remain unerased. If it starts on that event, it keeps it as a
    /// dead letter.
    pub(super) fn on_erasure_unblocked(
        &mut self,
        now: Now,
        saga: &Name,
        message: &ReleasedMessage,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let Some(cause) = cause_of(deliver_stored_to_saga(&self.sagas, saga, message, cx))? else {
            return Ok(());
        };
        let Some(erasure) = EventMessage::decode_erasure(&message.subject, &message.payload) else {
            return Ok(());
        };
        let Some(key) = DeadLetterKey::events(saga, &message.subject) else { return Ok(()) };

        if !self.starts_on_erasure(saga, &erasure) {
            return Ok(());
        }

        // The id of the instance is unknown, so that of the aggregate stands for it.
        let EventMessage { tenant, aggregate, id, .. } = erasure;
        self.sagas.instances.add_removal((&tenant, saga, &id), &(aggregate, id.clone()), cx);
        let cause = (!self.is_blocked(Some(&key), cx.txn())?).then_some(cause);
        self.dead_letter_for_saga(now, (saga, &key), &message.as_new(None), cause, cx)
    }

    pub(super) fn starts_on_erasure(&self, saga: &Name, erasure: &EventMessage) -> bool {
        let event = erasure.events[0].kind.clone();
        let trigger = Trigger::Event { aggregate: erasure.aggregate.clone(), event };
        self.sagas.definitions.current(saga).is_some_and(|current| is_start(current, &trigger))
    }
}
