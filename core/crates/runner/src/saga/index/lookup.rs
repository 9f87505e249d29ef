//! Finds the instances that may have a source, without reading any others.
//!
//! Most instances have the id of their only source. They are found by their own keys, so they need no entry. Each other
//! source is a term of the index. So is each type of which an instance does not list all its sources, and each instance to whose
//! rows of sources it refers.
//!
//! Limit: a lookup reads a few keys for each saga of the tenant.

use super::keys::{InstanceKey, id_in, source_term};
use super::{Index, TABLE};
use crate::saga::keys::{self, Source};
use crate::saga::{Instance, inbox};
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::{ReadTxn, Result, Table};

/// A set of instances that one search reads.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Lookup {
    /// They have this id.
    Id(EntityId),
    /// They have another id, and list this source.
    Source(Source),
    /// They do not list all their sources of this type.
    Type(Name),
    /// An earlier release has written them.
    Partial,
    /// They refer to the rows of sources that this instance has.
    Receivers(Name, EntityId),
}

/// An instance that a lookup has found.
pub(crate) struct Found {
    /// The lookup continues after this key.
    pub(crate) position: Vec<u8>,
    pub(crate) saga: Name,
    pub(crate) correlation: EntityId,
}

/// The terms for the sources of an instance, of its earlier runs, and of the messages in its inbox.
pub(super) fn terms(key: InstanceKey<'_>, instance: &Instance) -> Vec<String> {
    let mut terms = Vec::new();
    for sources in [&instance.sources, &instance.starts.sources, &instance.inbox.sources] {
        let others = sources.ids().filter(|(_, id)| !key.has_id(id));
        terms.extend(others.map(|(kind, id)| source_term(kind.as_str(), id.as_str())));
        terms.extend(sources.types.iter().chain(&sources.in_rows).map(|kind| source_term(kind.as_str(), "")));
        terms
            .extend(sources.references.iter().map(|reference| receiver_term(&reference.saga, &reference.id)));
        terms.extend(sources.is_partial.then(|| source_term("", "")));
    }
    terms
}

/// No type of an aggregate has a colon.
fn receiver_term(saga: &Name, correlation: &EntityId) -> String {
    source_term(&format!("{saga}:"), correlation.as_str())
}

impl Lookup {
    /// Together, these find all instances that have a source, except the receivers of those that have it in a row.
    pub(crate) fn all_for(source: &Source) -> [Self; 4] {
        let (kind, id) = source.clone();
        [Self::Id(id), Self::Source(source.clone()), Self::Type(kind), Self::Partial]
    }

    /// Its first instance after a position.
    pub(crate) fn next(&self, tenant: &TenantId, after: &[u8], txn: &dyn ReadTxn) -> Result<Option<Found>> {
        let of_tenant = keys::sagas_of_tenant(tenant);
        let mut from = of_tenant.clone();

        while let Some(first) = Table::Saga.first_key(txn, &from)?.filter(|key| key.starts_with(&of_tenant)) {
            let key = InstanceKey::parse(&first)?;
            if let Some((_, saga, _)) = keys::parse_saga(&first)
                && let Some((position, correlation)) = self.next_in_saga(key, after, txn)?
            {
                return Ok(Some(Found { position, saga, correlation }));
            }

            // `;` follows `:`, so this key is after all instances of the saga.
            from = key.scope.instances();
            from.pop();
            from.push(b';');
        }
        Ok(None)
    }

    /// The same for the saga of one instance.
    fn next_in_saga(
        &self,
        any: InstanceKey<'_>,
        after: &[u8],
        txn: &dyn ReadTxn,
    ) -> Result<Option<(Vec<u8>, EntityId)>> {
        let term = match self {
            Self::Id(id) => {
                let key = [any.scope.instances(), id.token().into_bytes()].concat();
                let is_next = *key > *after && txn.get(Table::Saga, &key)?.is_some();
                return Ok(is_next.then(|| (key, id.clone())));
            }
            Self::Source((kind, id)) => source_term(kind.as_str(), id.as_str()),
            Self::Type(kind) => source_term(kind.as_str(), ""),
            Self::Partial => source_term("", ""),
            Self::Receivers(saga, correlation) => receiver_term(saga, correlation),
        };

        let range = any.scope.range_of_term(&term);
        let from = range.clone().max([after, &[0]].concat());
        let entry = TABLE.first_key(txn, &from)?.filter(|entry| entry.starts_with(&range));
        Ok(entry.and_then(|entry| id_in(&range, &entry).map(|id| (entry, id))))
    }
}

impl Index {
    /// Whether lookups find all instances.
    pub(crate) const fn is_complete(&self) -> bool {
        self.rebuild_deadline().is_none()
    }

    /// Whether another instance, or a message that waits, may refer to the rows of sources that this one has.
    pub(crate) fn may_have_receivers(
        &self,
        (tenant, saga, correlation): crate::saga::InstanceKey<'_>,
        instance: &Instance,
        txn: &dyn ReadTxn,
    ) -> Result<bool> {
        if instance.types_in_rows().is_empty() {
            return Ok(false);
        }

        let receivers = Lookup::Receivers(saga.clone(), correlation.clone());
        Ok(!self.is_complete()
            || receivers.next(tenant, b"", txn)?.is_some()
            || inbox::may_have_receiver(&keys::saga(tenant, saga, correlation), txn)?)
    }
}
