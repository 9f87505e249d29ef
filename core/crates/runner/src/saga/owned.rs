//! The rows that an instance owns besides its own. They keep that row small, so a step costs the same however old the instance is.
//!
//! [`Owned`] lists their kinds. The next run, an erasure, the retention and the check of a store all follow from this list, so a
//! new kind needs only one line here.
//!
//! A key is `SPACE:TENANT:SAGA:ID:`, a tag, and a suffix that the kind chooses. The keys are part of the stored format.

use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::id::derive_hex;
use cloudlysis_machine::{ReadTxn, Result, StoreCx, Table};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Declares the kinds, each with its table, its key space, its tag, and what deletes its rows.
macro_rules! owned {
    ($($(#[$doc:meta])* $kind:ident = $layout:expr,)+) => {
        /// A kind of row. `instance` is always the key of the owner's row.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Owned {
            $($(#[$doc])* $kind,)+
        }

        impl Owned {
            const ALL: &[Self] = &[$(Self::$kind),+];

            const fn layout(self) -> (Table, &'static [u8], &'static [u8], DeletedBy) {
                match self {
                    $(Self::$kind => $layout,)+
                }
            }
        }
    };
}

owned! {
    /// The messages that an open instance has applied.
    Causes = (Table::SagaCause, b"dedupe", b"", DeletedBy::OwnCode),
    /// The messages that it has not applied yet.
    Inbox = (Table::SagaHeld, b"inbox", b"", DeletedBy::OwnCode),
    /// The messages for a child that a recovery has not rebuilt yet. Their owner may not exist.
    KeptMessages = (Table::SagaHeld, b"kept", b"", DeletedBy::OwnCode),
    /// What a held instance would send.
    Holds = (Table::SagaDone, b"hold", b"", DeletedBy::OwnCode),
    History = (Table::SagaHistory, b"saga", b"", DeletedBy::NextRun),
    /// Ended work items that may have to be compensated.
    MovedWork = (Table::SagaDone, b"done", b"\x00", DeletedBy::NextRun),
    /// The items of long lists that are in flight.
    LongLists = (Table::SagaDone, b"done", b"\xFF", DeletedBy::NextRun),
    /// The effects that have a response in the ledger, and that the history does not name.
    Responses = (Table::SagaDone, b"done", b"\xFC", DeletedBy::NextRun),
    /// The results of earlier runs.
    EarlierResults = (Table::SagaDone, b"done", b"\xFE", DeletedBy::Erasure),
    /// The steps that were in flight when the next run replaced theirs.
    OpenSteps = (Table::SagaDone, b"done", b"\xFB", DeletedBy::OwnCode),
    /// The messages that earlier runs have applied.
    AppliedCauses = (Table::SagaDone, b"done", b"\xF8", DeletedBy::Retention),
    /// The sources for which the row has no room.
    Sources = (Table::SagaDone, b"done", b"\xFD", DeletedBy::Retention),
    /// Those of them that are erased.
    ErasedSources = (Table::SagaDone, b"done", b"\xFA", DeletedBy::Retention),
    /// The instances with a waiting message that refers to these sources.
    WaitingReceivers = (Table::SagaDone, b"done", b"\xF9", DeletedBy::Retention),
}

/// What deletes the rows of a kind. `Retention` includes `Erasure`, which includes `NextRun`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum DeletedBy {
    /// The code that deals with them. They stand for open work, so an erasure and the retention wait for that.
    OwnCode,
    NextRun,
    Erasure,
    /// These rows have only ids.
    Retention,
}

impl Owned {
    #[must_use]
    pub const fn table(self) -> Table {
        self.layout().0
    }

    /// The common prefix of this kind in all instances.
    pub(crate) fn space(self) -> Vec<u8> {
        [self.layout().1, b":"].concat()
    }

    /// The key of a row. With an empty suffix, it is the common prefix of the rows of one instance.
    #[must_use]
    pub fn key(self, instance: &[u8], suffix: &[u8]) -> Vec<u8> {
        let (_, space, tag, _) = self.layout();
        [space, instance.strip_prefix(b"saga").unwrap_or(instance), b":", tag, suffix].concat()
    }

    /// The key of the row for an id. The id is hashed, because it may be longer than a key.
    #[must_use]
    pub fn key_for(self, instance: &[u8], id: &str) -> Vec<u8> {
        self.key(instance, derive_hex(&[id]).as_bytes())
    }

    /// The kind of a row, if `instance` owns it.
    pub(crate) fn of(table: Table, key: &[u8], instance: &[u8]) -> Option<Self> {
        Self::ALL
            .iter()
            .copied()
            .find(|kind| kind.table() == table && key.starts_with(&kind.key(instance, b"")))
    }

    /// Whether an instance has rows of this kind.
    pub(crate) fn exist(self, instance: &[u8], txn: &dyn ReadTxn) -> Result<bool> {
        self.table().has_any(txn, &self.key(instance, b""))
    }

    /// The rows of an instance, with their keys.
    pub(crate) fn rows<T: Serialize + DeserializeOwned>(
        self,
        instance: &[u8],
        txn: &dyn ReadTxn,
    ) -> Result<Vec<(Vec<u8>, T)>> {
        TypedTable::json(self.table()).rows(txn, &self.key(instance, b"")).collect()
    }

    /// Deletes at most `limit` of the rows that end with `event`. Returns their number.
    pub(crate) fn delete(
        instance: &[u8],
        event: DeletedBy,
        limit: usize,
        cx: &mut StoreCx<'_>,
    ) -> Result<usize> {
        let mut deleted = 0;
        for kind in Self::ALL {
            let (table, _, _, deleted_by) = kind.layout();
            if (DeletedBy::NextRun..=event).contains(&deleted_by) {
                deleted += table.delete_some(&kind.key(instance, b""), limit - deleted, cx)?;
            }
        }
        Ok(deleted)
    }
}
