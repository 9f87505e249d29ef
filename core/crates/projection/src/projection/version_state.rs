//! The state of a version: which definition made its rows, and whether it is complete.
//!
//! For a complete version the row is the hash of the definition, as in every release. Otherwise it is a JSON record. Earlier
//! releases take that for the hash of another definition, and do not continue with the view.
//!
//! ```text
//! Building ─ has reached the end of the stream ─► Complete ─ is dropped ─► Clearing ─► (no row)
//! ```
//!
//! Queries read this row in the same snapshot as the view ([`is_complete_for`]). A view may be complete for all tenants
//! except those with deferred events. Then the row `late:view:<name>` contains the sequence up to which deferred events
//! are missing.

use crate::projection::keys::ViewMeta;
use cloudlysis_consumer::fairness::{self, Flow};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::id::{Name, TenantId};
use cloudlysis_machine::wire::keys;
use serde::{Deserialize, Serialize};

/// The state of a view's rows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ViewState {
    /// All rows were made by the definition with this hash.
    Complete { hash: String },
    /// The rows are useless and are being removed.
    Clearing,
    /// The rows are being built.
    Building {
        /// The hash of the definition.
        hash: String,
        /// The end of the stream when the build began. The view is complete when it has reached it. `None` until the
        /// stream was inspected.
        until: Option<u64>,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
enum Unfinished {
    Clearing,
    Building { hash: String, until: Option<u64> },
}

impl ViewState {
    /// The same state under another hash.
    pub(super) fn with_hash(self, hash: String) -> Self {
        match self {
            Self::Complete { .. } => Self::Complete { hash },
            Self::Building { until, .. } => Self::Building { hash, until },
            Self::Clearing => Self::Clearing,
        }
    }

    /// Reads the state of a view; `None` if it was never built.
    ///
    /// # Errors
    /// When the row cannot be decoded.
    pub fn read(rows: &dyn ReadTxn, view: &Name) -> Result<Option<Self>, Halt> {
        rows.get(Table::Meta, &ViewMeta::State.of(view))?.map(|row| Self::decode(view, row)).transpose()
    }

    /// Decodes the row of a view.
    ///
    /// # Errors
    /// When the row cannot be decoded.
    pub fn decode(view: &Name, row: &[u8]) -> Result<Self, Halt> {
        let corrupt = || Halt::Corrupt { table: Table::Meta, detail: format!("the state of view {view}") };

        // A complete view has the bare hash as its row; the other states are JSON.
        if !row.starts_with(b"{") {
            let hash = String::from_utf8(row.to_vec()).map_err(|_| corrupt())?;
            return Ok(Self::Complete { hash });
        }
        Ok(match serde_json::from_slice(row).map_err(|_| corrupt())? {
            Unfinished::Clearing => Self::Clearing,
            Unfinished::Building { hash, until } => Self::Building { hash, until },
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let unfinished = match self {
            Self::Complete { hash } => return hash.as_bytes().to_vec(),
            Self::Clearing => Unfinished::Clearing,
            Self::Building { hash, until } => Unfinished::Building { hash: hash.clone(), until: *until },
        };
        serde_json::to_vec(&unfinished).expect("a record serialises")
    }
}

/// The views or versions that have a row of this kind.
///
/// # Errors
/// When the store cannot be read.
pub fn stored_names(rows: &dyn ReadTxn, kind: ViewMeta) -> Result<Vec<Name>, Halt> {
    let mut names = Vec::new();
    for key in Table::Meta.keys(rows, kind.prefix(), usize::MAX)? {
        names.extend(
            std::str::from_utf8(&key[kind.prefix().len()..]).ok().and_then(|name| Name::parse(name).ok()),
        );
    }
    Ok(names)
}

/// Whether a tenant can query a complete view: it has no deferred events that are needed for that.
///
/// # Errors
/// When a row cannot be decoded.
pub fn is_complete_for(rows: &dyn ReadTxn, tenant: &TenantId, view: &Name, hash: &str) -> Result<bool, Halt> {
    if !is_complete(rows, view, hash)? {
        return Ok(false);
    }
    let Some(until) =
        rows.get(Table::Meta, &ViewMeta::DeferredUntil.of(view))?.and_then(keys::parse_position)
    else {
        return Ok(true);
    };
    let flow = Flow { tenant: tenant.clone(), name: view.clone() };
    Ok(fairness::first_order(rows, &flow)?.is_none_or(|order| order > until))
}

/// Whether the definition with this hash has made all rows of the view.
///
/// # Errors
/// When the row cannot be decoded.
fn is_complete(rows: &dyn ReadTxn, view: &Name, hash: &str) -> Result<bool, Halt> {
    Ok(match ViewState::read(rows, view)? {
        Some(ViewState::Complete { hash: made_by }) => made_by == hash,
        Some(ViewState::Clearing | ViewState::Building { .. }) | None => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_are_decoded_including_those_of_earlier_releases() {
        let view = Name::parse("orders").expect("a name");
        let hash = || "5f2c".to_owned();
        for made in [
            ViewState::Complete { hash: hash() },
            ViewState::Clearing,
            ViewState::Building { hash: hash(), until: None },
            ViewState::Building { hash: hash(), until: Some(7) },
        ] {
            assert_eq!(ViewState::decode(&view, &made.encode()), Ok(made));
        }
        assert_eq!(ViewState::decode(&view, b"5f2c"), Ok(ViewState::Complete { hash: hash() }));
        assert!(ViewState::decode(&view, b"{").is_err());
    }
}
