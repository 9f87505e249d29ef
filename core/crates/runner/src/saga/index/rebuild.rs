//! Builds the index again while the runner works.
//!
//! ```text
//! Clearing ── the table is empty ─► Filling, in the order of the keys ── after the last instance ─► Complete
//! ```
//!
//! A rebuild begins if `searchable` has changed, or if the last process on this store did not maintain the index. Such a process is
//! of an earlier release. Each process writes its incarnation into the [`Stamp`], so the next one notices a gap.
//!
//! Only instances that the rebuild has reached have entries. Their changes are indexed as usual.
//!
//! Limits: one step deletes [`CLEARED_MAX`] rows, or reads [`FILLED_MAX`] instances.

use super::keys::InstanceKey;
use super::{Index, Searchable, TABLE};
use crate::pass::Pass;
use crate::saga::instance::Instance;
use cloudlysis_machine::{CollectTree, Mono, Now, ReadTxn, Result, StoreCx, Table, json};
use serde::{Deserialize, Serialize};

/// It has the version of the keys. So a release with other keys finds a gap, and builds its own index.
pub(crate) const STAMP: &[u8] = b"saga_index_4";

const CLEARED_MAX: usize = 2_048;
const FILLED_MAX: usize = 256;
/// The time between two steps, in milliseconds.
const PAUSE_MS: u64 = 10;

/// The state of the index, in `meta`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(in crate::saga) struct Stamp {
    /// The last incarnation that has maintained the index.
    incarnation: u64,
    pub(in crate::saga) searchable: Searchable,
    progress: Progress,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Progress {
    #[default]
    Clearing,
    /// With the key of the first instance that has no entries yet.
    Filling(String),
    Complete,
}

impl Stamp {
    /// A stamp that cannot be read counts as missing: the index is built again.
    pub(in crate::saga) fn read(txn: &dyn ReadTxn) -> Result<Self> {
        let row = txn.get(Table::Meta, STAMP)?;
        Ok(row.and_then(|row| json::decode(row).ok()).unwrap_or_default())
    }

    pub(in crate::saga) fn is_complete(&self) -> bool {
        self.progress == Progress::Complete
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Rebuild {
    stamp: Stamp,
    has_unwritten_stamp: bool,
    pass: Pass,
}

impl Rebuild {
    pub(super) const fn searchable(&self) -> &Searchable {
        &self.stamp.searchable
    }

    /// Whether the instance with this key has entries, if it exists.
    pub(super) fn has_reached(&self, key: &[u8]) -> bool {
        match &self.stamp.progress {
            Progress::Clearing => false,
            Progress::Filling(next) => key < next.as_bytes(),
            Progress::Complete => true,
        }
    }

    pub(super) fn is_clearing(&self) -> bool {
        self.stamp.progress == Progress::Clearing
    }

    pub(super) fn write_stamp(&mut self, cx: &mut StoreCx<'_>) {
        if std::mem::take(&mut self.has_unwritten_stamp) {
            cx.put(Table::Meta, STAMP, &json::encode(&self.stamp));
        }
    }
}

/// Where a new rebuild begins.
fn first_stage(txn: &dyn ReadTxn) -> Result<Progress> {
    Ok(if TABLE.has_any(txn, b"")? {
        Progress::Clearing
    } else if Table::Saga.has_any(txn, b"")? {
        Progress::Filling(String::new())
    } else {
        Progress::Complete
    })
}

/// Deletes the next rows of the index.
fn clear(cx: &mut StoreCx<'_>) -> Result<Progress> {
    let deleted = TABLE.delete_some(b"", CLEARED_MAX, cx)?;
    Ok(if deleted < CLEARED_MAX { Progress::Filling(String::new()) } else { Progress::Clearing })
}

impl Index {
    /// Turns the index on. It continues where the last incarnation has stopped, or is built again.
    pub(crate) fn recover(&mut self, incarnation: u64, txn: &dyn ReadTxn) -> Result<()> {
        let with_fields = self.definitions.all_current().filter(|saga| !saga.searchable.is_empty());
        let searchable = with_fields.map(|saga| (saga.name.clone(), saga.searchable.clone())).collect_tree();

        let stored = Stamp::read(txn)?;
        let has_no_gap = stored.incarnation > 0 && stored.incarnation + 1 >= incarnation;
        let is_valid = has_no_gap && stored.searchable == searchable;
        let progress = if is_valid { stored.progress } else { first_stage(txn)? };

        let stamp = Stamp { incarnation, searchable, progress };
        let pass = Pass::new(!stamp.is_complete());
        self.rebuild = Rebuild { stamp, has_unwritten_stamp: true, pass };
        Ok(())
    }

    /// When the rebuild of the index continues.
    pub(crate) const fn rebuild_deadline(&self) -> Option<Mono> {
        self.rebuild.pass.deadline()
    }

    /// Makes the next step of the rebuild, if one is due. The same step must not change the listing of an instance.
    pub(crate) fn continue_rebuild(&mut self, now: Now, cx: &mut StoreCx<'_>) -> Result<()> {
        if !self.rebuild.pass.take_step(now) {
            return Ok(());
        }

        let progress = match self.rebuild.stamp.progress.clone() {
            Progress::Clearing => clear(cx)?,
            Progress::Filling(from) => self.fill(from.as_bytes(), cx)?,
            Progress::Complete => Progress::Complete,
        };

        let rebuild = &mut self.rebuild;
        rebuild.stamp.progress = progress;
        rebuild.has_unwritten_stamp = true;
        if !rebuild.stamp.is_complete() {
            rebuild.pass.schedule(now.mono.plus_ms(PAUSE_MS));
        }
        Ok(())
    }

    /// Adds the entries of the next instances.
    fn fill(&mut self, from: &[u8], cx: &mut StoreCx<'_>) -> Result<Progress> {
        self.rebuild.pass.cursor = from.to_vec();
        for (row_key, row) in self.rebuild.pass.next_page(cx.txn(), (Table::Saga, b""), FILLED_MAX)? {
            // A damaged row must not stop the runner here. The check of the store reports it.
            if let (Ok(key), Ok(instance)) = (InstanceKey::parse(&row_key), Instance::decode(&row)) {
                let listing = self.listing_of(key, &instance);
                self.add(key, &listing, cx);
            }
        }

        let next = String::from_utf8_lossy(&self.rebuild.pass.cursor).into_owned();
        Ok(if next.is_empty() { Progress::Complete } else { Progress::Filling(next) })
    }
}
