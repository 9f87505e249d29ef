//! Removes the data of erased aggregates from the instances and dead letters that have received their events.
//!
//! ```text
//! `erased` ─► pending ─► a pass: dead letters ─► instances ─► dead letters ─► no longer pending ─► holders
//!                                      └────────── those with its events become holders ──────────────┘
//! ```
//!
//! No index leads from an aggregate to its instances: it would cost something for every event. So one pass reads all
//! instances of their tenants, for all pending aggregates together. It reads the dead letters twice, because messages can move
//! between them and the instances meanwhile.
//!
//! A holder loses its data when it has finished. Until then it is checked again whenever something ends.
//!
//! Durable: `erasure`, and the sequence of each `erased` in `saga_forgotten`. Lost on purpose: the progress of a pass. It begins again after a start.
//!
//! - INV-ERS-3: after the erasure of an aggregate, no store has its data, and other aggregates keep theirs.
//!
//! Limits: `ROWS_MAX` rows in one step, and `AGGREGATES_MAX` aggregates in one pass. The pause after a pass is
//! `PAUSE_FACTOR` times as long as the pass.

use super::route::correlate::deliver_stored_to_saga;
use crate::runner::Cx;
use crate::saga::recovery::erase_kept_messages;
use crate::saga::store::erase::{self, Source};
use crate::saga::store::{compressed, earlier_runs};
use crate::saga::{Instance, Sagas, cause_of, keys};
use cloudlysis_consumer::dead_letters::release::ReleasedMessage;
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters, Subject};
use cloudlysis_consumer::fairness::Fairness;
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId, derive_hex};
use cloudlysis_machine::wire::keys::{compose, parse_named};
use cloudlysis_machine::wire::subject::Route;
use cloudlysis_machine::{CollectTree, Mono, Now, ReadTxn, Result, StoreCx, Table};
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

const PENDING: &str = "erased:";
const HOLDER: &[u8] = b"holder:";

/// The tenant, the saga and the correlation id.
type InstanceKey = (TenantId, Name, EntityId);

fn pending_key(tenant: &TenantId, (kind, id): &Source) -> Vec<u8> {
    compose("erased", &[tenant.as_str(), kind.as_str(), id.as_str()])
}

/// The prefix of the holders of an aggregate. Two ids are too long for a key, so it has a hash.
fn holders_prefix(tenant: &TenantId, (kind, id): &Source) -> Vec<u8> {
    [compose("holder", &[tenant.as_str(), &derive_hex(&[kind.as_str(), id.as_str()])]), vec![b':']].concat()
}

/// What a runner still has of an erased aggregate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Remains {
    /// Its instances are still searched for.
    pub is_pending: bool,
    /// The sagas and correlation ids of instances that are open, have a step in flight, or have dead letters.
    pub instances: Vec<(Name, EntityId)>,
}

/// Reads what is left of an aggregate, with at most `max` instances.
pub fn remains(txn: &dyn ReadTxn, tenant: &TenantId, source: &Source, max: usize) -> Result<Remains> {
    let holders = rows_after(txn, Table::Erasure, &holders_prefix(tenant, source), b"", max)?;
    let instances = holders.iter().filter_map(|(_, instance)| keys::parse_saga(instance));
    Ok(Remains {
        is_pending: txn.get(Table::Erasure, &pending_key(tenant, source))?.is_some(),
        instances: instances.map(|(_, saga, correlation)| (saga, correlation)).collect(),
    })
}

/// Whether another producer has published this message after its aggregate was erased. No saga gets it.
pub(super) fn follows_erasure(message: &EventMessage, stream_seq: u64, txn: &dyn ReadTxn) -> Result<bool> {
    let key = pending_key(&message.tenant, &(message.aggregate.clone(), message.id.clone()));
    Ok(txn
        .get(Table::SagaForgotten, &key)?
        .and_then(keys::parse_position)
        .is_some_and(|seq| seq < stream_seq))
}

type Row = (Vec<u8>, Vec<u8>);

/// At most `max` rows with this prefix, after a key.
fn rows_after(txn: &dyn ReadTxn, table: Table, prefix: &[u8], after: &[u8], max: usize) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    let mut bytes = 0;
    for row in table.rows(txn, prefix).after(after).take(max) {
        let (key, row) = row?;
        bytes += compressed::content_bytes(&row).unwrap_or(row.len());
        rows.push((key, row));
        if bytes > BYTES_MAX {
            break;
        }
    }
    Ok(rows)
}

/// When the next step is due, and the pass that is running.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Erasures {
    due_at: Option<Mono>,
    pass: Option<Pass>,
    /// No pass begins before this time.
    paused_until: Mono,
    /// Whether the table may have rows.
    has_rows: bool,
    /// Something has happened that needs another pass after the running one.
    needs_pass: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Pass {
    began_at: Mono,
    /// The keys of the pending rows at its beginning.
    aggregates: BTreeSet<Vec<u8>>,
    /// The key prefixes of the instances that it has not read yet, one for each tenant.
    unread: BTreeSet<Vec<u8>>,
    stage: Stage,
    /// The last key that this stage has read.
    after: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    DeadLetters,
    Instances,
    DeadLettersAgain,
    Holders,
}

impl Erasures {
    pub(super) fn recover(txn: &dyn ReadTxn) -> Result<Self> {
        let has_rows = Table::Erasure.has_any(txn, b"")?;
        Ok(Self { due_at: has_rows.then_some(Mono::ZERO), has_rows, ..Self::default() })
    }

    pub(super) const fn deadline(&self) -> Option<Mono> {
        self.due_at
    }

    /// Records an erased aggregate.
    pub(super) fn add(&mut self, now: Now, message: &EventMessage, stream_seq: u64, cx: &mut StoreCx<'_>) {
        let source = (message.aggregate.clone(), message.id.clone());
        let key = pending_key(&message.tenant, &source);
        cx.put(Table::Erasure, &key, b"");
        cx.put(Table::SagaForgotten, &key, &keys::position(stream_seq));
        cx.remove_copies(now);

        // If it is recorded again, the running pass may be past its new instances. So it is left to the next one.
        if let Some(pass) = &mut self.pass {
            pass.aggregates.remove(&key);
        }

        self.has_rows = true;
        self.check_again(now);
    }

    /// Something has ended that a holder may have waited for.
    pub(super) fn check_again(&mut self, now: Now) {
        if self.has_rows {
            self.needs_pass = true;
            self.due_at.get_or_insert(self.paused_until.max(now.mono.plus_ms(DELAY_MS)));
        }
    }

    /// Whether a step is due. The next one is due after a pause.
    pub(super) fn take_step(&mut self, now: Now) -> bool {
        let is_due = self.due_at.is_some_and(|at| at <= now.mono);
        if is_due {
            self.due_at = Some(now.mono.plus_ms(STEP_PAUSE_MS));
        }
        is_due
    }

    fn end_pass(&mut self, now: Now, pass: &Pass, txn: &dyn ReadTxn) -> Result<()> {
        let took_ms = now.mono.as_ns().saturating_sub(pass.began_at.as_ns()) / 1_000_000;
        self.paused_until = now.mono.plus_ms(took_ms * PAUSE_FACTOR);
        self.has_rows = Table::Erasure.has_any(txn, b"")?;
        self.due_at = None;
        if self.needs_pass {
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
        let Some(mut pass) = self.pass.take() else { return self.begin_pass(now, fairness, cx) };

        let has_more = match pass.stage {
            Stage::DeadLetters | Stage::DeadLettersAgain => {
                pass.search_dead_letters(now, sagas, dead_letters, cx)?
            }
            Stage::Instances => pass.search_instances(now, sagas, cx)?,
            Stage::Holders => pass.erase_holders(now, sagas, cx)?,
        };
        if !has_more {
            pass.after.clear();
            pass.stage = match pass.stage {
                Stage::DeadLetters => Stage::Instances,
                Stage::Instances => Stage::DeadLettersAgain,
                Stage::DeadLettersAgain => Stage::Holders,
                Stage::Holders => {
                    pass.aggregates.iter().for_each(|key| cx.delete(Table::Erasure, key));
                    return self.end_pass(now, &pass, cx.txn());
                }
            };
        }

        self.pass = Some(pass);
        Ok(())
    }

    /// Begins a pass. It leaves out the tenants with deferred messages: an earlier event may be among them.
    fn begin_pass(&mut self, now: Now, fairness: &Fairness, cx: &mut Cx<'_>) -> Result<()> {
        let pending = rows_after(cx.txn(), Table::Erasure, PENDING.as_bytes(), b"", AGGREGATES_MAX)?;
        let is_deferred = |tenant: &TenantId| fairness.deadline(|flow| flow.tenant == *tenant).is_some();

        let mut pass = Pass::begin(now);
        for (key, _) in &pending {
            if let Some((tenant, ..)) = parse_named(PENDING, key).filter(|(tenant, ..)| !is_deferred(tenant))
            {
                pass.add(key, &tenant);
            }
        }

        erase_kept_messages(now, |tenant, source| pass.is_erased(tenant, source), cx)?;

        self.needs_pass = pending.len() == AGGREGATES_MAX || pass.aggregates.len() < pending.len();
        self.pass = Some(pass);
        Ok(())
    }
}

impl Pass {
    /// A pass that only checks the holders.
    const fn begin(now: Now) -> Self {
        Self {
            began_at: now.mono,
            aggregates: BTreeSet::new(),
            unread: BTreeSet::new(),
            stage: Stage::Holders,
            after: Vec::new(),
        }
    }

    /// Makes it search for the aggregate with this pending row too.
    fn add(&mut self, key: &[u8], tenant: &TenantId) {
        self.aggregates.insert(key.to_vec());
        self.unread.insert(keys::sagas_of_tenant(tenant));
        self.stage = Stage::DeadLetters;
    }

    fn is_erased(&self, tenant: &TenantId, source: &Source) -> bool {
        self.aggregates.contains(&pending_key(tenant, source))
    }

    /// Makes an instance a holder of each of these aggregates that is erased.
    fn add_holder(&self, instance: &InstanceKey, sources: &BTreeSet<Source>, cx: &mut StoreCx<'_>) {
        let (tenant, saga, correlation) = instance;
        for source in sources.iter().filter(|source| self.is_erased(tenant, source)) {
            let suffix = format!("{saga}:{}", correlation.token());
            let key = [&holders_prefix(tenant, source), suffix.as_bytes()].concat();
            cx.put(Table::Erasure, &key, &keys::saga(tenant, saga, correlation));
        }
    }

    /// Reads the next instances. Returns whether there may be more.
    fn search_instances(&mut self, now: Now, sagas: &Sagas, cx: &mut StoreCx<'_>) -> Result<bool> {
        let Some(prefix) = self.unread.first() else { return Ok(false) };
        let rows = rows_after(cx.txn(), Table::Saga, prefix, &self.after, ROWS_MAX)?;
        if rows.is_empty() {
            self.unread.pop_first();
        }

        for (key, row) in &rows {
            self.after.clone_from(key);
            let Some(instance) = keys::parse_saga(key) else { continue };
            let (tenant, saga, correlation) = &instance;
            let row = Instance::decode(row)?;
            let key = (tenant, saga, correlation);
            let mut sources = erase::sources(key, &row, &sagas.definitions, cx.txn())?;
            if row.earlier_runs() > 0 {
                sources.extend(earlier_runs::erase(now, key, |source| self.is_erased(tenant, source), cx)?);
            }
            self.add_holder(&instance, &sources, cx);
        }
        Ok(!self.unread.is_empty())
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
            if self.examine_dead_letters(&key, cx)? {
                deliver_blocked_erasure(sagas, &key, cx)?;
                dead_letters.erase_key(now, &key, cx)?;
                break;
            }
        }
        Ok(true)
    }

    /// Returns whether the dead letters of a key can be removed. If an instance needs them, it becomes a holder instead.
    fn examine_dead_letters(&self, key: &DeadLetterKey, cx: &mut Cx<'_>) -> Result<bool> {
        match key.subject() {
            Some(Subject::Source { subject, .. } | Subject::Events { subject, .. }) => {
                let Some(Route::Aggregate { tenant, kind, id }) = Route::parse(&subject) else {
                    return Ok(false);
                };
                Ok(self.is_erased(&tenant, &(kind, id)))
            }
            Some(Subject::Instance { tenant, saga, correlation }) => {
                let mut sources = BTreeSet::new();
                let mut has_others = false;
                DeadLetters::search(cx.txn(), key, |_, row| {
                    has_others |= !erase::is_event_of(row, |source| self.is_erased(&tenant, source));
                    sources.extend(erase::source_in(row));
                    None::<()>
                })?;

                let has_started =
                    cx.txn().get(Table::Saga, &keys::saga(&tenant, &saga, &correlation))?.is_some();
                if has_started || has_others {
                    self.add_holder(&(tenant, saga, correlation), &sources, cx);
                }
                Ok(!has_started && !has_others)
            }
            Some(Subject::Lane { .. }) | None => Ok(false),
        }
    }

    /// Removes the data of the next holders that have finished. Returns whether there were any holders.
    fn erase_holders(&mut self, now: Now, sagas: &mut Sagas, cx: &mut Cx<'_>) -> Result<bool> {
        let holders = rows_after(cx.txn(), Table::Erasure, HOLDER, &self.after, ROWS_MAX)?;
        for (holder, instance) in &holders {
            self.after.clone_from(holder);
            let Some((tenant, saga, correlation)) = keys::parse_saga(instance) else { continue };

            let is_blocked = DeadLetters::of_instance(cx.txn(), (&tenant, &saga, &correlation))?.is_some();
            if !is_blocked && sagas.instances.erase_data((&tenant, &saga, &correlation), cx)? {
                cx.delete(Table::Erasure, holder);
                cx.remove_copies(now);
            }
        }
        Ok(!holders.is_empty())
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

    // If the saga cannot correlate it either, its instances remain as holders.
    let message = ReleasedMessage { payload, headers: Headers::default(), stored_at: None, ..first };
    sagas.iter().try_for_each(|saga| cause_of(deliver_stored_to_saga(all, saga, &message, cx)).map(drop))
}
