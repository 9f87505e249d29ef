//! Placement: which tenants belong to which partition.
//!
//! ```text
//! Placement: acme ─► 0   globex ─► 1   initech ─► 1        partition 1 has {globex, initech}
//! no placement: partition 0 has all tenants              ([`Tenants::All`])
//! ```
//!
//! A partition stores the state of its tenants and skips the messages of all others. Commands need no placement: any
//! aggregate node can read the state of an aggregate from its stream.
//!
//! Limit: at most [`TENANTS_MAX`] tenants can be placed, because the filters of the partition's consumers name each
//! one.
//!
//! Runners with a journal in a stream need no placement: they divide the tenants [by hash](HashRange). So can
//! [projection nodes](HashPart).
//!
//! Not here: where a placement is stored, and how a partition gets another tenant ([`consumer`](crate::consumer)).

mod hashed;
mod share;

pub use hashed::{HashPart, HashRange};
pub use share::Share;

use crate::erasure::Erased;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::id::{IdError, TenantId};
use cloudlysis_machine::wire::keys;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use thiserror::Error;

/// Most tenants in a placement. The configuration of a consumer for 1,000 tenants and a few types of aggregates has
/// about 100 KB. The NATS server copies it at every change, so it should not be larger.
pub const TENANTS_MAX: usize = 1_000;
/// The highest number of a partition.
pub const PARTITION_MAX: u32 = 999;

/// The tenants of one partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Tenants {
    /// All tenants.
    #[default]
    All,
    /// Only these tenants.
    Of(Arc<BTreeSet<TenantId>>),
    /// What a split has left of all tenants. After erasures it can be all of them again. It stays a range then, because the
    /// consumers of other partitions may still name the erased tenants.
    Hashed(Arc<HashRange>),
}

impl Tenants {
    /// The same without the names of erased tenants. One that had moved is in its range again, where it is skipped like any other.
    #[must_use]
    pub fn without(&self, erased: &Erased) -> Self {
        match self {
            Self::All => Self::All,
            Self::Hashed(range) => Self::Hashed(Arc::new(range.without(erased))),
            Self::Of(names) => names.iter().filter(|name| !erased.has(name)).cloned().collect(),
        }
    }

    /// The tenants whose ids are in its text form.
    pub fn named(&self) -> impl Iterator<Item = &TenantId> {
        let own = match self {
            Self::Of(tenants) => Some(tenants.iter()),
            Self::All | Self::Hashed(_) => None,
        };
        own.into_iter().flatten().chain(self.moved())
    }

    /// Whether a tenant belongs to the partition.
    #[must_use]
    pub fn has(&self, tenant: &TenantId) -> bool {
        match self {
            Self::All => true,
            Self::Of(tenants) => tenants.contains(tenant),
            Self::Hashed(range) => range.has(tenant),
        }
    }

    /// The text form, for a row and for the metadata of a consumer.
    #[must_use]
    pub fn encode(&self) -> String {
        match self {
            Self::All => "*".to_owned(),
            Self::Of(tenants) => tenants.iter().map(TenantId::token).collect::<Vec<_>>().join(" "),
            Self::Hashed(range) => range.encode(),
        }
    }

    /// Parses the text form; `None` if it is invalid.
    #[must_use]
    pub fn decode(text: &str) -> Option<Self> {
        if text == "*" {
            return Some(Self::All);
        }
        if let Some(range) = text.strip_prefix('#') {
            return HashRange::decode(range).map(|range| Self::Hashed(Arc::new(range)));
        }
        let tenants: Option<BTreeSet<TenantId>> = text.split_whitespace().map(TenantId::from_token).collect();
        tenants.map(|tenants| Self::Of(Arc::new(tenants)))
    }

    /// The tenants of this partition that `other` lacks, as a text; `None` if it has all of them.
    #[must_use]
    pub fn lacking_in(&self, other: &Self) -> Option<String> {
        match (self, other) {
            (_, Self::All) => None,
            (Self::All, Self::Hashed(other)) if other.includes(&HashRange::ALL) => None,
            (Self::Hashed(range), Self::Hashed(other)) if other.includes(range) => None,
            (Self::All | Self::Hashed(_), _) => Some(self.to_string()),
            (Self::Of(tenants), _) => {
                let lacking: Vec<&TenantId> = tenants.iter().filter(|tenant| !other.has(tenant)).collect();
                (!lacking.is_empty()).then(|| tenant_list(lacking))
            }
        }
    }

    /// The tenants that both partitions have, as a text; `None` if there are none.
    #[must_use]
    pub fn shared_with(&self, other: &Self) -> Option<String> {
        match (self, other) {
            (Self::Of(named), other) | (other, Self::Of(named)) => {
                let shared: Vec<&TenantId> = named.iter().filter(|tenant| other.has(tenant)).collect();
                (!shared.is_empty()).then(|| tenant_list(shared))
            }
            (Self::All, shared) | (shared, Self::All) => Some(shared.to_string()),
            (Self::Hashed(range), Self::Hashed(other)) => {
                range.overlap(other).map(|shared| shared.to_string())
            }
        }
    }
}

impl FromIterator<TenantId> for Tenants {
    fn from_iter<I: IntoIterator<Item = TenantId>>(tenants: I) -> Self {
        Self::Of(Arc::new(tenants.into_iter().collect_tree()))
    }
}

/// For messages to operators; the default tenant is written `_`.
impl fmt::Display for Tenants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all tenants"),
            Self::Of(tenants) => f.write_str(&tenant_list(tenants.iter())),
            Self::Hashed(range) => range.fmt(f),
        }
    }
}

/// Tenants on one line, as subjects spell them.
fn tenant_list<'t>(tenants: impl IntoIterator<Item = &'t TenantId>) -> String {
    const NAMED_MAX: usize = 10;
    let tokens: Vec<String> = tenants.into_iter().map(TenantId::token).collect();
    let more = tokens.len().saturating_sub(NAMED_MAX);
    let text = tokens[..tokens.len().min(NAMED_MAX)].join(", ");
    match (tokens.is_empty(), more) {
        (true, _) => "no tenant".to_owned(),
        (false, 0) => text,
        (false, more) => format!("{text} and {more} more"),
    }
}

/// The partition of each tenant. A tenant that is not in it belongs to no partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Placement {
    partitions: BTreeMap<TenantId, u32>,
    /// The tenants whose views were moved, with the partitions of those. During a move there are two.
    moved: BTreeMap<TenantId, BTreeSet<u32>>,
}

/// Why a text is not a valid placement.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum PlacementError {
    /// A part of the text is not `TENANT=PARTITION`.
    #[error("{0:?} does not have the form TENANT=PARTITION; the default tenant is `_`")]
    Pair(String),
    /// The partition number is invalid.
    #[error("{0:?} is not a partition number from 0 to {PARTITION_MAX}")]
    Partition(String),
    /// It begins with `hash:`, but names no part.
    #[error("{0:?} is not a part such as `2/4`, of at most {max}", max = HashPart::COUNT_MAX)]
    Part(String),
    /// The tenant id is invalid.
    #[error(transparent)]
    Tenant(#[from] IdError),
    /// A tenant occurs twice.
    #[error("tenant {0:?} is placed twice")]
    Twice(String),
    /// More than [`TENANTS_MAX`] tenants.
    #[error("at most {TENANTS_MAX} tenants can be placed; nothing was changed")]
    TooMany,
}

impl Placement {
    /// Parses a text like `acme=0,globex=1`.
    ///
    /// # Errors
    /// When a part of the text is invalid.
    pub fn parse(text: &str) -> Result<Self, PlacementError> {
        let mut map = BTreeMap::new();
        for pair in text.split(',').map(str::trim) {
            let (tenant, partition) =
                pair.split_once('=').ok_or_else(|| PlacementError::Pair(pair.to_owned()))?;
            let tenant = read_tenant(tenant.trim())?;
            let partition = read_partition(partition.trim())?;
            if map.insert(tenant.clone(), partition).is_some() {
                return Err(PlacementError::Twice(tenant.token()));
            }
        }
        Self::of(map)
    }

    /// Creates a placement from a map.
    ///
    /// # Errors
    /// [`PlacementError::TooMany`].
    pub fn of(map: BTreeMap<TenantId, u32>) -> Result<Self, PlacementError> {
        if map.len() > TENANTS_MAX {
            return Err(PlacementError::TooMany);
        }
        Ok(Self { partitions: map, moved: BTreeMap::new() })
    }

    #[must_use]
    pub fn with_moved_views(self, moved: BTreeMap<TenantId, BTreeSet<u32>>) -> Self {
        Self { moved, ..self }
    }

    /// The number of partitions that have tenants.
    #[must_use]
    pub fn partitions(&self) -> usize {
        self.partitions.values().collect_tree::<BTreeSet<_>>().len()
    }

    /// The tenants whose views were moved.
    pub fn moved(&self) -> impl Iterator<Item = &TenantId> {
        self.moved.keys()
    }

    /// The partitions that have the views of a tenant.
    #[must_use]
    pub fn views_of(&self, tenant: &TenantId) -> BTreeSet<u32> {
        self.moved
            .get(tenant)
            .cloned()
            .unwrap_or_else(|| self.partitions.get(tenant).copied().into_iter().collect_tree())
    }

    /// The tenants whose views a partition has.
    #[must_use]
    pub fn views_in(&self, partition: u32) -> Tenants {
        self.partitions.keys().filter(|tenant| self.views_of(tenant).contains(&partition)).cloned().collect()
    }

    /// The tenants of a partition.
    #[must_use]
    pub fn tenants_of(&self, partition: u32) -> Tenants {
        self.iter().filter(|(_, placed)| *placed == partition).map(|(tenant, _)| tenant.clone()).collect()
    }

    /// Every tenant with its partition.
    pub fn iter(&self) -> impl Iterator<Item = (&TenantId, u32)> {
        self.partitions.iter().map(|(tenant, partition)| (tenant, *partition))
    }
}

/// For a store that had all tenants and is now to have only some: checks that it has no rows of other tenants.
///
/// # Errors
/// [`Fence::TenantsRemoved`] when it has rows of another tenant.
pub fn check_narrowing(
    narrows: bool,
    tenants: &Tenants,
    erased: &Erased,
    txn: &dyn ReadTxn,
) -> Result<(), Halt> {
    if !narrows {
        return Ok(());
    }
    let Some(other) = other_than(tenants, erased, txn)? else { return Ok(()) };

    let consumer = "this data directory".to_owned();
    Err(Fence::TenantsRemoved { consumer, tenants: other, placed: tenants.to_string() }.into())
}

/// Tables whose keys have the tenant directly after a fixed prefix, with that prefix.
const BY_TENANT: [(Table, &str); 5] = [
    (Table::Saga, "saga:"),
    (Table::SagaForgotten, "forgotten:"),
    (Table::Effect, "dedupe:"),
    (Table::Timer, "timer:"),
    (Table::View, "view:"),
];

/// The first other tenant that has rows in the store and is not being erased. It reads one row for each tenant, not
/// every row.
///
/// # Errors
/// When a table cannot be read.
fn other_than(tenants: &Tenants, erased: &Erased, txn: &dyn ReadTxn) -> Result<Option<String>, Halt> {
    for (table, space) in BY_TENANT {
        let mut from = space.as_bytes().to_vec();
        loop {
            let first = table.first_key(txn, &from)?;
            let Some(token) = first.as_deref().and_then(|key| keys::tenant_token(key, space)) else { break };

            let is_other = TenantId::from_token(&token)
                .is_none_or(|tenant| !tenants.has(&tenant) && !erased.has(&tenant));
            if is_other {
                return Ok(Some(token));
            }

            // `;` is the character after `:`, so this key is after all rows of the tenant.
            from = format!("{space}{token};").into_bytes();
        }
    }
    Ok(None)
}

/// Parses a tenant as operators write it: `_` is the default tenant.
///
/// # Errors
/// When it is not a valid tenant id.
pub fn read_tenant(text: &str) -> Result<TenantId, IdError> {
    TenantId::parse(if text == "_" { "" } else { text })
}

/// Parses the number of a partition.
///
/// # Errors
/// [`PlacementError::Partition`].
pub fn read_partition(text: &str) -> Result<u32, PlacementError> {
    let number = text.parse().ok().filter(|number| *number <= PARTITION_MAX);
    number.ok_or_else(|| PlacementError::Partition(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_machine::store::Table;
    use cloudlysis_machine::testkit::MemoryStore;

    fn tenant(raw: &str) -> TenantId {
        TenantId::parse(raw).expect("a tenant")
    }

    #[test]
    fn a_placement_gives_each_partition_its_tenants() {
        let placement = Placement::parse("acme=0, globex=1,_=1").expect("reads");
        assert_eq!(placement.tenants_of(1), [tenant(""), tenant("globex")].into_iter().collect());
        assert_eq!(
            placement.tenants_of(2),
            Tenants::from_iter([]),
            "a partition may wait for its first tenant"
        );
        assert_eq!(placement.iter().next(), Some((&tenant(""), 1)));
    }

    #[test]
    fn other_tenants_with_rows_in_a_store_are_found() {
        let mut store = MemoryStore::default();
        let tenants: Tenants = [tenant(""), tenant("acme")].into_iter().collect();
        let mut put = |table, key: Vec<u8>| store.rows.insert((table, key), Vec::new());
        for id_text in ["", "acme"] {
            put(Table::Saga, keys::compose("saga", &[id_text, "checkout", "o-1"]));
            put(Table::View, keys::compose("view", &[id_text, "checkout", "o-1"]));
        }
        assert_eq!(other_than(&tenants, &Erased::default(), &store), Ok(None));
        let mut with_other_tenant = store.clone();
        with_other_tenant
            .rows
            .insert((Table::SagaForgotten, keys::compose("forgotten", &["acme2", "checkout"])), Vec::new());
        assert_eq!(other_than(&tenants, &Erased::default(), &with_other_tenant), Ok(Some("acme2".into())));
        assert_eq!(other_than(&Tenants::All, &Erased::default(), &with_other_tenant), Ok(None));
        store.rows.insert((Table::View, keys::compose("view", &["zeta", "checkout", "o-1"])), Vec::new());
        assert_eq!(other_than(&tenants, &Erased::default(), &store), Ok(Some("zeta".into())));
    }

    #[test]
    fn an_invalid_placement_is_refused_with_the_reason() {
        for (text, error) in [
            ("acme", PlacementError::Pair("acme".into())),
            ("", PlacementError::Pair(String::new())),
            ("acme=one", PlacementError::Partition("one".into())),
            ("acme=1000", PlacementError::Partition("1000".into())),
            ("acme=0,acme=1", PlacementError::Twice("acme".into())),
        ] {
            assert_eq!(Placement::parse(text), Err(error), "{text}");
        }
        assert!(matches!(Placement::parse("a.b=1"), Err(PlacementError::Tenant(_))));
        let many = (0..=TENANTS_MAX).map(|at| (tenant(&format!("t{at}")), 0)).collect();
        assert_eq!(Placement::of(many), Err(PlacementError::TooMany));
    }

    #[test]
    fn tenants_are_encoded_decoded_and_compared() {
        let partition_tenants: Tenants = [tenant(""), tenant("acme")].into_iter().collect();
        for tenants in [Tenants::All, partition_tenants.clone(), Tenants::from_iter([])] {
            assert_eq!(Tenants::decode(&tenants.encode()), Some(tenants));
        }
        assert!(
            partition_tenants.has(&tenant(""))
                && !partition_tenants.has(&tenant("globex"))
                && Tenants::All.has(&tenant("globex"))
        );
        let other: Tenants = [tenant("globex"), tenant("acme")].into_iter().collect();
        assert_eq!(partition_tenants.shared_with(&other), Some("acme".into()));
        assert_eq!(partition_tenants.shared_with(&Tenants::All), Some("_, acme".into()));
        assert_eq!(
            (partition_tenants.lacking_in(&other), partition_tenants.lacking_in(&Tenants::All)),
            (Some("_".into()), None)
        );
        assert_eq!(Tenants::All.lacking_in(&partition_tenants), Some("all tenants".into()));
        assert_eq!(partition_tenants.shared_with(&Tenants::from_iter([tenant("globex")])), None);
    }
}
