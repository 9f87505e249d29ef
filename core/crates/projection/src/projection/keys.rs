//! The keys of views and their rows.
//!
//! They are part of the stored format, and never change.

use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::wire::keys::{compose, parse_named};

pub use cloudlysis_machine::wire::keys::{of_view, parse_position, position};

/// The rows in the table `meta` for a view, or for one of its versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ViewMeta {
    /// View → its versions.
    Catalog,
    /// View → the version that answers queries.
    Serving,
    /// Version → the hash of its definition, and whether it is complete.
    State,
    /// Version → the sequence up to which deferred events are missing.
    DeferredUntil,
    /// Version → its manifest.
    Manifest,
    /// Version → the names and the upcasts with which it reads events.
    EventNames,
    /// Version → its indexes.
    Indexes,
    /// Version → the checkpoint for which its indexes are right.
    IndexedUntil,
    /// Version → the stage of the rebuild of a tenant.
    TenantRebuild,
}

impl ViewMeta {
    #[must_use]
    pub const fn prefix(self) -> &'static [u8] {
        match self {
            Self::Catalog => b"versions:view:",
            Self::Serving => b"serving:view:",
            Self::State => b"definition:view:",
            Self::DeferredUntil => b"late:view:",
            Self::Manifest => b"manifest:view:",
            Self::EventNames => b"events:view:",
            Self::Indexes => b"indexes:view:",
            Self::IndexedUntil => b"indexed:view:",
            Self::TenantRebuild => b"rebuild:view:",
        }
    }

    #[must_use]
    pub fn of(self, name: &Name) -> Vec<u8> {
        [self.prefix(), name.as_str().as_bytes()].concat()
    }
}

/// A row of a view.
#[must_use]
pub fn view(tenant: &TenantId, view: &Name, id: &EntityId) -> Vec<u8> {
    compose("view", &[tenant.as_str(), view.as_str(), id.as_str()])
}

/// The last version of an aggregate that was applied to a view.
#[must_use]
pub fn view_source(tenant: &TenantId, view: &Name, kind: &Name, id: &EntityId) -> Vec<u8> {
    compose("source", &[tenant.as_str(), view.as_str(), kind.as_str(), id.as_str()])
}

/// The common prefix of all [`view_source`] keys of a view; the type and the id of the aggregate follow.
#[must_use]
pub fn view_sources(tenant: &TenantId, view: &Name) -> Vec<u8> {
    let mut key = compose("source", &[tenant.as_str(), view.as_str()]);
    key.push(b':');
    key
}

/// What the keys of [`erased`] begin with.
pub const ERASED: &str = "included:";
/// What the keys of [`repairs`] begin with. No key of their table is behind them.
pub const REPAIRS: &str = "repair:";

/// An erased aggregate whose events the rows of a view include.
#[must_use]
pub fn erased(tenant: &TenantId, view: &Name, kind: &Name, id: &EntityId) -> Vec<u8> {
    compose("included", &[tenant.as_str(), view.as_str(), kind.as_str(), id.as_str()])
}

/// The common prefix of the repairs of an aggregate's events in a view; the sequence follows.
#[must_use]
pub fn repairs(tenant: &TenantId, view: &Name, kind: &Name, id: &EntityId) -> Vec<u8> {
    compose("repair", &[tenant.as_str(), view.as_str(), kind.as_str(), id.as_str(), ""])
}

/// The common prefix of all rows of a view of one tenant.
#[must_use]
pub fn view_prefix(tenant: &TenantId, view: &Name) -> Vec<u8> {
    let mut key = compose("view", &[tenant.as_str(), view.as_str()]);
    key.push(b':');
    key
}

/// The row id at the end of the key of a view row.
#[must_use]
pub fn view_id(key: &[u8]) -> Option<EntityId> {
    let text = std::str::from_utf8(key).ok()?;
    EntityId::from_token(text.rsplit(':').next()?)
}

/// Reads the key of a row of a view back.
#[must_use]
pub fn parse_view(key: &[u8]) -> Option<(TenantId, Name, EntityId)> {
    parse_named("view:", key)
}

/// The id at the end of the key of a row.
pub(crate) fn id_of(key: &[u8]) -> Result<EntityId, Halt> {
    view_id(key).ok_or_else(not_a_row)
}

/// The id in the last part of the key of a row.
pub(crate) fn id_in_token(token: &[u8]) -> Result<EntityId, Halt> {
    std::str::from_utf8(token).ok().and_then(EntityId::from_token).ok_or_else(not_a_row)
}

fn not_a_row() -> Halt {
    Table::View.corrupt("a key is not the key of a row")
}
