//! How far a consumer has applied a stream, for each tenant.

use super::{Turn, Violation};
use cloudlysis_core::consumer::{Members, keys};
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::stream::ConsumerName;
use cloudlysis_core::wire::subject::tenant_of;
use cloudlysis_core::{ReadTxn, Table};
use cloudlysis_io_sim::store::Change;

/// The sequence in a checkpoint row.
pub(crate) fn checkpoint_seq(row: Option<&[u8]>) -> u64 {
    row.and_then(|row| row.first_chunk::<8>()).map_or(0, |seq| u64::from_be_bytes(*seq))
}

/// The messages of a stream that a consumer has applied.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Progress {
    pub(super) seq: u64,
    members: Members,
}

impl Progress {
    /// The progress after a turn.
    pub(super) fn after(turn: &Turn<'_>, consumer: &ConsumerName) -> Result<Self, Violation> {
        Self::read(consumer, |table, key| turn.rows.get(table, key).ok().flatten())
    }

    /// The progress before and after a turn; `None` if nothing changed.
    pub(super) fn change(
        turn: &Turn<'_>,
        changes: &[Change],
        consumer: &ConsumerName,
    ) -> Result<Option<(Self, Self)>, Violation> {
        // Most turns change neither table, and building the keys takes time.
        if !changes.iter().any(|change| matches!(change.table, Table::Checkpoint | Table::Meta)) {
            return Ok(None);
        }

        let rows = [
            (Table::Checkpoint, keys::checkpoint(consumer)),
            (Table::Meta, keys::tenants(consumer)),
            (Table::Meta, keys::catch_up(consumer)),
        ];
        let change_of = |table: Table, key: &[u8]| {
            changes.iter().find(|change| change.table == table && change.key == key)
        };
        if rows.iter().all(|(table, key)| change_of(*table, key).is_none()) {
            return Ok(None);
        }

        let before = Self::read(consumer, |table, key| match change_of(table, key) {
            Some(change) => change.before.as_deref(),
            None => turn.rows.get(table, key).ok().flatten(),
        })?;
        Ok(Some((before, Self::after(turn, consumer)?)))
    }

    fn read<'r>(
        consumer: &ConsumerName,
        row: impl Fn(Table, &[u8]) -> Option<&'r [u8]>,
    ) -> Result<Self, Violation> {
        let seq = checkpoint_seq(row(Table::Checkpoint, &keys::checkpoint(consumer)));
        let tenants = row(Table::Meta, &keys::tenants(consumer));
        let catch_up = row(Table::Meta, &keys::catch_up(consumer));
        let members = Members::decode(consumer, tenants, catch_up);
        let members = members.map_err(|halt| Violation::new(invariants::CONSUMER_8, halt.to_string()))?;
        Ok(Self { seq, members: members.unwrap_or_default() })
    }

    /// Whether the message was applied, or belongs to another partition.
    pub(super) fn has(&self, subject: &str, seq: u64) -> bool {
        match tenant_of(subject) {
            Some(tenant) => seq <= self.members.applied_up_to(&tenant, self.seq),
            None => seq <= self.seq,
        }
    }

    /// Whether the message belongs to this partition and was not applied.
    pub(super) fn lacks(&self, subject: &str, seq: u64) -> bool {
        let is_ours = tenant_of(subject).is_some_and(|tenant| self.members.tenants.has(&tenant));
        is_ours && !self.has(subject, seq)
    }

    /// The sequence up to which everything was applied, also for the tenants that only `after` has. What is new in `after`
    /// comes behind it.
    pub(super) fn common(&self, after: &Self) -> u64 {
        match &after.members.tenants {
            Tenants::All | Tenants::Hashed(_) => self.seq,
            Tenants::Of(tenants) => {
                let passed = tenants.iter().map(|tenant| self.members.applied_up_to(tenant, self.seq));
                passed.chain([self.seq]).min().unwrap_or_default()
            }
        }
    }

    /// Checks INV-CONSUMER-8: `true` if a tenant lost progress or was removed.
    pub(super) fn has_regressed(&self, after: &Self) -> bool {
        let Tenants::Of(ids) = &self.members.tenants else {
            return after.members.tenants != self.members.tenants && after.members.tenants != Tenants::All;
        };
        // A tenant without applied messages cannot lose progress.
        let has_lost = |tenant| {
            after.members.applied_up_to(tenant, after.seq) < self.members.applied_up_to(tenant, self.seq)
        };
        ids.iter().any(|tenant| !after.members.tenants.has(tenant) || has_lost(tenant))
    }
}
