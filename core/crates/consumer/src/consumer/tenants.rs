//! Whose messages a consumer applies, and how a tenant is added to a partition that already runs.
//!
//! ```text
//! applied so far:   ●───────────────────────● checkpoint
//! a tenant joins:   ○─ its messages only ──►● … then all tenants continue from the checkpoint
//!                     catch-up
//! ```
//!
//! When a tenant joins, none of its messages below the checkpoint were applied. So the consumer is positioned at the
//! beginning of the stream, with filters for the joining tenants only. The filters also include the message at the
//! checkpoint: when it is delivered, no earlier messages of these tenants are left. If that message is gone, a later one or an audit shows it.
//!
//! Workflow streams are always read completely, because only a checkpoint that moves with every message shows whether
//! messages expired unread. Messages of other partitions' tenants are skipped.
//!
//! A tenant cannot leave a partition this way, but only in a split, or when its views move. The consequences of its messages are in this store, and would continue
//! here and in the other partition.
//!
//! Persisted: the rows `tenants` and `catch_up`.
//!
//! - INV-CONSUMER-8: no message of a tenant is skipped while the partition has the tenant, and none is applied while it
//!   does not.
//!
//! Limits: those of [`placement`](crate::placement).

use super::registry::{faults, marks};
use super::{Admission, Checkpoint, CheckpointedConsumer, Delivery, Output, Phase, StreamFacts, keys};
use crate::consumer::bind::Unbound;
use crate::placement::Tenants;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::wire::stream::{ConsumerName, ConsumerRole, PlatformStream};
use cloudlysis_machine::wire::subject::{Filter, tenant_of};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

/// The progress of tenants that joined and must catch up.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CatchUp {
    /// The sequence up to which their messages were applied.
    pub seq: u64,
    /// The joining tenants, each with the sequence up to which its messages were applied before this catch-up.
    pub from: BTreeMap<TenantId, u64>,
}

/// The tenants whose messages are applied.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Members {
    pub tenants: Tenants,
    /// Those of them that still have to catch up.
    pub catch_up: Option<CatchUp>,
}

#[derive(Serialize, Deserialize)]
struct Row {
    tenants: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    joined: BTreeMap<String, u64>,
}

impl Members {
    /// Reads the rows of a consumer; `None` when it has not applied any messages yet.
    ///
    /// # Errors
    /// When a row cannot be decoded.
    pub fn read(consumer: &ConsumerName, txn: &dyn ReadTxn) -> Result<Option<Self>, Halt> {
        let tenants = txn.get(Table::Meta, &keys::tenants(consumer))?;
        Self::decode(consumer, tenants, txn.get(Table::Meta, &keys::catch_up(consumer))?)
    }

    /// Decodes the two rows.
    ///
    /// # Errors
    /// When they cannot be decoded.
    pub fn decode(
        consumer: &dyn Display,
        tenants: Option<&[u8]>,
        catch_up: Option<&[u8]>,
    ) -> Result<Option<Self>, Halt> {
        let corrupt = || Halt::Corrupt { table: Table::Meta, detail: format!("the tenants of {consumer}") };
        let Some(row) = tenants else { return Ok(None) };
        let Row { tenants, joined } = serde_json::from_slice(row).map_err(|_| corrupt())?;
        let tenants = Tenants::decode(&tenants).ok_or_else(corrupt)?;
        if joined.is_empty() {
            return Ok(Some(Self { tenants, catch_up: None }));
        }

        let from: Option<BTreeMap<TenantId, u64>> =
            joined.iter().map(|(token, seq)| Some((TenantId::from_token(token)?, *seq))).collect();
        let seq = catch_up.and_then(keys::parse_position);
        let (from, seq) = from.zip(seq).ok_or_else(corrupt)?;
        Ok(Some(Self { tenants, catch_up: Some(CatchUp { seq, from }) }))
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let joined = self.catch_up.iter().flat_map(|catch_up| &catch_up.from);
        let joined = joined.map(|(tenant, seq)| (tenant.token(), *seq)).collect_tree();
        serde_json::to_vec(&Row { tenants: self.tenants.encode(), joined }).expect("a row serialises")
    }

    /// The sequence up to which the messages of a tenant were applied, if the checkpoint is `seq`.
    #[must_use]
    pub fn applied_up_to(&self, tenant: &TenantId, seq: u64) -> u64 {
        if !self.tenants.has(tenant) {
            return 0;
        }
        let Some(catch_up) = &self.catch_up else { return seq };
        match catch_up.from.get(tenant) {
            Some(applied_before) => catch_up.seq.max(*applied_before),
            None => seq,
        }
    }

    /// Adds the tenants that are missing; `None` when there are none to add. `up_to` is the sequence of the checkpoint.
    fn joined_by(&self, tenants: &Tenants, up_to: u64) -> Option<Self> {
        let joining: BTreeSet<&TenantId> = match (&self.tenants, tenants) {
            (Tenants::Of(current), Tenants::Of(wanted)) => wanted.difference(current).collect_tree(),
            (Tenants::All | Tenants::Hashed(_), _) | (_, Tenants::All | Tenants::Hashed(_)) => {
                BTreeSet::new()
            }
        };
        if joining.is_empty() {
            return None;
        }

        // The catch-up starts again at zero. Tenants that were already catching up keep their progress in `from`.
        let mut from = self.catch_up.as_ref().map_or_else(BTreeMap::new, |catch_up| {
            catch_up.from.iter().map(|(tenant, seq)| (tenant.clone(), catch_up.seq.max(*seq))).collect_tree()
        });
        from.extend(joining.into_iter().map(|tenant| (tenant.clone(), 0)));

        // If nothing was applied yet, there is nothing to catch up.
        let catch_up = (up_to > 0).then_some(CatchUp { seq: 0, from });
        Some(Self { tenants: tenants.clone(), catch_up })
    }
}

/// What a delivery means for the checkpoint.
pub(super) enum DeliveryClass {
    /// The next message to apply.
    Next,
    /// Already applied, or to be applied later: the checkpoint does not move.
    Seen,
    /// A message of another partition's tenant: the checkpoint advances past it.
    Foreign,
    /// The joining tenants have caught up.
    CaughtUp,
}

impl CheckpointedConsumer {
    /// The tenants whose messages are applied.
    #[must_use]
    pub const fn tenants(&self) -> &Tenants {
        &self.config.tenants
    }

    /// The tenants that no other partition may have.
    pub(super) fn exclusive_tenants(&self) -> Tenants {
        match &self.config.tenants {
            Tenants::Of(tenants) => tenants.difference(&self.config.moved).cloned().collect(),
            all @ (Tenants::All | Tenants::Hashed(_)) => all.clone(),
        }
    }

    /// The tenants that joined and still have to catch up.
    #[must_use]
    pub const fn catch_up(&self) -> Option<&CatchUp> {
        self.members.catch_up.as_ref()
    }

    /// The sequence up to which the messages of a tenant were applied; zero if it is not ours.
    #[must_use]
    pub fn passed(&self, tenant: &TenantId) -> u64 {
        self.members.applied_up_to(tenant, self.checkpoint.seq)
    }

    /// The checkpoint of a consumer, read from a store that another machine may be using.
    ///
    /// # Errors
    /// When the row cannot be decoded.
    pub fn applied_by(consumer: &ConsumerName, txn: &dyn ReadTxn) -> Result<u64, Halt> {
        let row = txn.get(Table::Checkpoint, &keys::checkpoint(consumer))?;
        Ok(row.map(Checkpoint::decode).transpose()?.map_or(0, |checkpoint| checkpoint.seq))
    }

    /// The name of the consumer with this role, and the sequence up to which it has applied the messages of a tenant.
    ///
    /// # Errors
    /// When a row cannot be decoded.
    pub fn progress_of(
        role: ConsumerRole,
        tenant: &TenantId,
        txn: &dyn ReadTxn,
    ) -> Result<Option<(String, u64)>, Halt> {
        for row in Table::Checkpoint.rows(txn, keys::CHECKPOINTS) {
            let (key, row) = row?;
            let name = String::from_utf8_lossy(&key[keys::CHECKPOINTS.len()..]).into_owned();
            if !role.is_of(&name) {
                continue;
            }

            // A consumer of all tenants may have no row for them.
            let members =
                super::erase::all_members(txn)?.into_iter().find(|(other, _)| other == name.as_bytes());
            let members = members.map(|(_, members)| members).unwrap_or_default();
            return Ok(Some((name, members.applied_up_to(tenant, Checkpoint::decode(&row)?.seq))));
        }
        Ok(None)
    }

    /// Whether the store knows the tenants of every consumer that has a checkpoint.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn has_recorded_tenants(txn: &dyn ReadTxn) -> Result<bool, Halt> {
        let checkpoints = Table::Checkpoint.keys(txn, b"", usize::MAX)?;
        for row in checkpoints.iter().filter_map(|key| keys::tenants_by_checkpoint(key)) {
            if txn.get(Table::Meta, &row)?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The tenants of a store, and whether they still have to be saved. Fails if the placement would take tenants away.
    pub(super) fn recover_members(
        config: &super::Config,
        was_bound: bool,
        txn: &dyn ReadTxn,
    ) -> Result<(Members, bool), Halt> {
        let stored = Members::read(&config.consumer, txn)?;
        let new_members = || (Members { tenants: config.tenants.clone(), catch_up: None }, true);
        let members = match stored {
            Some(members) => members,
            None if !was_bound || config.had_no_other_tenants => return Ok(new_members()),
            // A store without this row was created before there were placements: it has all tenants.
            None => Members::default(),
        };

        // A store with some tenants cannot take all others: it does not know which of their messages it skipped.
        let would_add_all = config.tenants == Tenants::All && members.tenants != Tenants::All;
        let lost = if would_add_all {
            Some(members.tenants.to_string())
        } else {
            members.tenants.lacking_in(&config.tenants)
        };

        match lost {
            Some(tenants) => {
                let consumer = config.consumer.to_string();
                Err(Fence::TenantsRemoved { consumer, tenants, placed: config.tenants.to_string() }.into())
            }
            None => Ok((members, false)),
        }
    }

    /// Whether tenants are about to join, or have not caught up yet.
    pub(super) fn has_joining_tenants(&self) -> bool {
        self.members.tenants != self.config.tenants || self.members.catch_up.is_some()
    }

    /// Adds the new tenants. The messages that they missed are applied first.
    pub(super) fn join<I>(&mut self, cx: &mut Cx<'_, I, Output>) {
        if let Some(joined) = self.members.joined_by(&self.config.tenants, self.checkpoint.seq) {
            cx.mark(marks::CONSUMER_TENANT_JOINED);
            self.members = joined;
            // Injected fault: the new tenants do not catch up.
            if self.config.faults.has(faults::CONSUMER_JOIN_FORGETS) {
                self.members.catch_up = None;
            }
            self.stage_members(cx);
            return;
        }

        // The first binding saves the tenants. `Tenants::All` needs no row: that is what a missing row means.
        let was_unsaved = std::mem::take(&mut self.members_unsaved);
        if was_unsaved && self.members.tenants != Tenants::All {
            self.stage_members(cx);
        }
    }

    /// Lets a tenant catch up from the first message, as if it had just joined. No other tenant may be catching up.
    pub fn read_again<I>(&mut self, tenant: TenantId, cx: &mut Cx<'_, I, Output>) {
        self.members.catch_up = Some(CatchUp { seq: 0, from: [(tenant, 0)].collect_tree() });
        self.stage_members(cx);

        match self.phase {
            Phase::Unbound(Unbound::Disconnected) | Phase::Stopped => {}
            Phase::Unbound(_) | Phase::Bound(_) => self.phase = Phase::Unbound(Unbound::at_once()),
        }
    }

    fn stage_members<I>(&self, cx: &mut Cx<'_, I, Output>) {
        let consumer = &self.config.consumer;
        if self.members == Members::default() {
            cx.delete(Table::Meta, &keys::tenants(consumer));
        } else {
            cx.put(Table::Meta, &keys::tenants(consumer), &self.members.encode());
        }
        match &self.members.catch_up {
            Some(catch_up) => cx.put(Table::Meta, &keys::catch_up(consumer), &keys::position(catch_up.seq)),
            None => cx.delete(Table::Meta, &keys::catch_up(consumer)),
        }
    }

    /// The stream was replaced by another one, of which nothing was applied.
    pub(super) fn clear_catch_up<I>(&mut self, cx: &mut Cx<'_, I, Output>) {
        if self.members.catch_up.take().is_some() {
            self.stage_members(cx);
        }
    }

    /// The filters of the consumer, and the sequence at which it begins.
    pub(super) fn filters_and_start(&self, facts: &StreamFacts) -> (Vec<Filter>, u64) {
        let Some(CatchUp { seq, from }) = &self.members.catch_up else {
            // Only events are filtered by tenant.
            // Workflow streams are read completely, to notice messages that expired unread.
            let filters = match (&self.config.tenants, self.config.stream) {
                (Tenants::Of(tenants), PlatformStream::AggregateEvents) => self.filters_of(tenants.iter()),
                (Tenants::Of(_) | Tenants::All | Tenants::Hashed(_), _) => self.filters(),
            };
            return (filters, self.checkpoint.seq + 1);
        };

        // The message at the checkpoint is read too: its delivery shows that the tenants have caught up.
        let last = facts.subjects.get(&self.checkpoint.seq);
        let last = last.and_then(|subject| Filter::parse(subject).ok());
        let Some(last) = last else {
            // The message at the checkpoint is gone. Then any later message shows that the tenants have caught up.
            return (self.filters(), seq + 1);
        };

        let mut filters = self.filters_of(from.keys());
        if !filters.iter().any(|filter| filter.covers(&last)) {
            filters.push(last);
        }
        (filters, seq + 1)
    }

    fn filters_of<'t>(&self, tenants: impl Iterator<Item = &'t TenantId>) -> Vec<Filter> {
        let filters = &self.filters();
        tenants.flat_map(|tenant| filters.iter().map(|filter| filter.of_tenant(tenant))).collect()
    }

    /// Classifies a delivery by its sequence and its tenant.
    /// There are three cases: all tenants, a catch-up, some tenants.
    pub(super) fn classify(&self, delivery: &Delivery) -> DeliveryClass {
        let seq = delivery.stream_seq;
        if self.config.tenants == Tenants::All && self.members.catch_up.is_none() {
            let is_erased =
                || tenant_of(&delivery.subject).is_some_and(|tenant| self.config.erased.has(&tenant));
            return if seq <= self.checkpoint.seq {
                DeliveryClass::Seen
            } else if !self.config.erased.is_empty() && is_erased() {
                DeliveryClass::Foreign
            } else {
                DeliveryClass::Next
            };
        }

        // A message without a tenant in its subject is applied by every partition, so that it cannot get lost.
        let tenant = tenant_of(&delivery.subject);
        if let Some(CatchUp { seq: applied, from }) = &self.members.catch_up {
            let applied_before = tenant.as_ref().and_then(|tenant| from.get(tenant));
            let is_next = applied_before.is_some_and(|start| seq > (*start).max(*applied));
            return if is_next && seq <= self.checkpoint.seq {
                DeliveryClass::Next
            } else if seq >= self.checkpoint.seq {
                DeliveryClass::CaughtUp
            } else {
                DeliveryClass::Seen
            };
        }

        match tenant {
            _ if seq <= self.checkpoint.seq => DeliveryClass::Seen,
            Some(tenant) if !self.config.tenants.has(&tenant) || self.config.erased.has(&tenant) => {
                DeliveryClass::Foreign
            }
            Some(_) | None => DeliveryClass::Next,
        }
    }

    /// A message of a joining tenant was applied. Checks whether these tenants have caught up.
    pub(super) fn advance_catch_up<I>(&mut self, stream_seq: u64, cx: &mut Cx<'_, I, Output>) {
        if let Some(catch_up) = &mut self.members.catch_up {
            catch_up.seq = stream_seq;
            let position = keys::position(stream_seq);
            if !self.config.faults.has(faults::CONSUMER_CATCH_UP_NOT_STORED) {
                cx.put(Table::Meta, &keys::catch_up(&self.config.consumer), &position);
            }
        }
        if stream_seq >= self.checkpoint.seq || self.config.faults.has(faults::CONSUMER_JOIN_TOO_SOON) {
            self.caught_up(cx);
        }
    }

    /// Ends a catch-up for which an audit finds nothing left. No delivery ends it if the message at the checkpoint is gone, and
    /// the stream is idle. `received` is the number of deliveries that had arrived before the audit.
    ///
    /// The facts must be those of a confirmed leader. A server that has lost its cluster can report counts of zero.
    pub(super) fn end_catch_up_if_idle<I>(
        &mut self,
        received: u64,
        facts: &StreamFacts,
        cx: &mut Cx<'_, I, Output>,
    ) {
        let lacks_end = self.catch_up().is_some() && !facts.subjects.contains_key(&self.checkpoint.seq);
        let Some(consumer) = facts.consumer.as_ref().filter(|_| lacks_end) else { return };

        let has_copied_all =
            consumer.lag.is_some_and(|lag| facts.last_seq.saturating_sub(lag) >= self.checkpoint.seq);
        let has_delivered_all =
            consumer.pending == 0 && consumer.replicating == 0 && consumer.delivered == received;
        if has_copied_all && has_delivered_all {
            self.caught_up(cx);
        }
    }

    /// The joining tenants have caught up. All tenants continue from the checkpoint.
    pub(super) fn caught_up<I>(&mut self, cx: &mut Cx<'_, I, Output>) -> Admission {
        cx.mark(marks::CONSUMER_CAUGHT_UP);
        self.members.catch_up = None;
        self.stage_members(cx);

        // A new binding replaces the filters of the catch-up by those for all tenants.
        self.phase = Phase::Unbound(Unbound::at_once());
        Admission::Drop
    }
}
