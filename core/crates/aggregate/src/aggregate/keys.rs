//! The keys of aggregates and the responses to their commands.
//!
//! They are part of the stored format, and never change.

use super::AggregateKey;
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_machine::wire::keys::compose;
use cloudlysis_manifest::manifest::CLAIMS;
use std::ops::Range;

pub use cloudlysis_machine::wire::keys::{parse_position, position};

/// The row of an aggregate.
#[must_use]
pub fn aggregate(tenant: &TenantId, kind: &Name, id: &EntityId) -> Vec<u8> {
    compose("aggregate", &[tenant.as_str(), kind.as_str(), id.as_str()])
}

/// The keys of all aggregates of a tenant. They all begin with the start of the range.
#[must_use]
pub fn aggregates_of(tenant: &TenantId) -> Range<Vec<u8>> {
    let followed_by = |byte: u8| [compose("aggregate", &[tenant.as_str()]), vec![byte]].concat();
    followed_by(b':')..followed_by(b':' + 1)
}

/// The common prefix of the rows of a tenant's claims.
pub(super) fn claims_of(tenant: &TenantId) -> Vec<u8> {
    [compose("aggregate", &[tenant.as_str(), CLAIMS]), vec![b':']].concat()
}

/// The response to a command of an aggregate.
#[must_use]
pub fn command(tenant: &TenantId, kind: &Name, id: &EntityId, command: &CommandId) -> Vec<u8> {
    compose("command", &[tenant.as_str(), kind.as_str(), id.as_str(), command.as_str()])
}

/// The common prefix of the [`command`] keys of an aggregate.
pub(super) fn commands_of(key: &AggregateKey) -> Vec<u8> {
    [compose("command", &[key.tenant.as_str(), key.kind.as_str(), key.id.as_str()]), vec![b':']].concat()
}

/// The aggregate to which a key of [`aggregate`] or [`command`] belongs.
pub(super) fn owner(key: &[u8]) -> Option<AggregateKey> {
    let mut tokens = str::from_utf8(key).ok()?.split(':').skip(1);
    let tenant = TenantId::from_token(tokens.next()?)?;
    let kind = Name::from_token(tokens.next()?)?;
    let id = EntityId::from_token(tokens.next()?)?;
    Some(AggregateKey { tenant, kind, id })
}
