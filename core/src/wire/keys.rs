//! Keys of store rows: all of them are composed in this file.
//!
//! A key consists of [`token`]s joined by `:`. No token contains a `:`, so two different tuples never have the same key.
//! The longest key fits into [`KEY_BYTES_MAX`](crate::store::KEY_BYTES_MAX); a test checks the limits.
//! In keys of ordered indexes, numbers are eight big-endian bytes instead, so that byte order is numeric order.

use super::id::{CommandId, EntityId, Name, TenantId, derive_hex};
use super::stream::ConsumerName;
use super::token;
use crate::store::Table;
use crate::time::Wall;

fn compose(space: &str, parts: &[&str]) -> Vec<u8> {
    let mut out = String::with_capacity(96);
    out.push_str(space);
    for part in parts {
        out.push(':');
        token::escape_into(&mut out, part);
    }
    out.into_bytes()
}

/// A number as a key: big-endian, so that byte order is numeric order.
#[must_use]
pub fn position(seq: u64) -> [u8; 8] {
    seq.to_be_bytes()
}

/// Reads a number back; `None` if the key does not have eight bytes.
#[must_use]
pub fn parse_position(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.try_into().ok()?))
}

/// An outbox entry: by tenant, then by position.
#[must_use]
pub fn outbox(tenant: &TenantId, position: u64) -> Vec<u8> {
    let mut key = Vec::with_capacity(48);
    key.extend_from_slice(tenant.token().as_bytes());
    key.push(b':');
    key.extend_from_slice(&self::position(position));
    key
}

/// The tenant's token and the position of an outbox entry; `None` if the key is not one of an outbox entry.
#[must_use]
pub fn parse_outbox(key: &[u8]) -> Option<(&str, u64)> {
    let (rest, position) = key.split_last_chunk::<8>()?;
    let token = std::str::from_utf8(rest.strip_suffix(b":")?).ok()?;
    Some((token, u64::from_be_bytes(*position)))
}

/// The kinds of rows that are removed some time after they finished.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FinishedKind {
    /// A saga instance.
    Instance,
    /// An effect.
    Effect,
}

impl FinishedKind {
    pub const ALL: [Self; 2] = [Self::Instance, Self::Effect];

    /// The first byte of the index keys of this kind.
    #[must_use]
    pub const fn byte(self) -> u8 {
        match self {
            Self::Instance => b'i',
            Self::Effect => b'e',
        }
    }
}

/// An entry in the index of finished rows. Entries are ordered by kind and by the time at which the row finished.
#[must_use]
pub fn finished(kind: FinishedKind, at: Wall, row: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(9 + row.len());
    key.push(kind.byte());
    key.extend_from_slice(&position(at.as_ms()));
    key.extend_from_slice(row);
    key
}

/// Reads an index entry of a finished row back; `None` if the key is not one.
#[must_use]
pub fn parse_finished(key: &[u8]) -> Option<(FinishedKind, Wall, &[u8])> {
    let (first, rest) = key.split_first()?;
    let kind = FinishedKind::ALL.into_iter().find(|kind| kind.byte() == *first)?;
    let (at, row) = rest.split_first_chunk::<8>()?;
    Some((kind, Wall::from_ms(u64::from_be_bytes(*at)), row))
}

/// The row of an aggregate.
#[must_use]
pub fn aggregate(tenant: &TenantId, kind: &Name, id: &EntityId) -> Vec<u8> {
    compose("aggregate", &[tenant.as_str(), kind.as_str(), id.as_str()])
}

/// The answer to a command of an aggregate.
#[must_use]
pub fn command(tenant: &TenantId, kind: &Name, id: &EntityId, command: &CommandId) -> Vec<u8> {
    compose("command", &[tenant.as_str(), kind.as_str(), id.as_str(), command.as_str()])
}

/// The message id of a command's events. It is unique in the whole stream, because the broker deduplicates across subjects.
#[must_use]
pub fn event_message_id(
    tenant: &TenantId,
    kind: &Name,
    id: &EntityId,
    command: Option<&CommandId>,
) -> String {
    let command = command.map(CommandId::token).unwrap_or_default();
    format!("{}:{kind}:{}:{command}", tenant.token(), id.token())
}

/// The checkpoint of a consumer.
#[must_use]
pub fn checkpoint(consumer: &ConsumerName) -> Vec<u8> {
    compose("checkpoint", &[consumer.as_str()])
}

/// The sequence up to which an earlier release read the consumer's stream.
#[must_use]
pub fn earlier_release(consumer: &ConsumerName) -> Vec<u8> {
    compose("by_cause", &[consumer.as_str()])
}

/// How far the previous owner of a consumer had read: for a store that replaces a lost one.
#[must_use]
pub fn previous_owner(consumer: &ConsumerName) -> Vec<u8> {
    compose("before", &[consumer.as_str()])
}

/// Whether this is a key of [`previous_owner`].
#[must_use]
pub fn is_previous_owner(key: &[u8]) -> bool {
    key.starts_with(b"before:")
}

/// Marks the store of a runner that was restored from a backup.
pub const RESTORED: &[u8] = b"restored";

/// The key of [`previous_owner`] for the consumer that has this checkpoint key; `None` if it is not a checkpoint key.
#[must_use]
pub fn previous_owner_by_checkpoint(key: &[u8]) -> Option<Vec<u8>> {
    Some([b"before:", key.strip_prefix(b"checkpoint:")?].concat())
}

/// The key of [`tenants`] for the consumer that has this checkpoint key; `None` if it is not a checkpoint key.
#[must_use]
pub fn tenants_by_checkpoint(key: &[u8]) -> Option<Vec<u8>> {
    Some([b"tenants:", key.strip_prefix(b"checkpoint:")?].concat())
}

/// Tables whose keys have the tenant directly after a fixed prefix, with that prefix.
pub const BY_TENANT: [(Table, &str); 5] = [
    (Table::Saga, "saga:"),
    (Table::SagaForgotten, "forgotten:"),
    (Table::Effect, "dedupe:"),
    (Table::Timer, "timer:"),
    (Table::View, "view:"),
];

/// The tenant's token in a key of one of these tables.
#[must_use]
pub fn tenant_token(key: &[u8], space: &str) -> Option<String> {
    let token = key.strip_prefix(space.as_bytes())?.split(|byte| *byte == b':').next()?;
    String::from_utf8(token.to_vec()).ok()
}

/// The tenants whose messages a checkpointed consumer applies.
#[must_use]
pub fn tenants(consumer: &ConsumerName) -> Vec<u8> {
    compose("tenants", &[consumer.as_str()])
}

/// The catch-up position of tenants that were added to a consumer later.
#[must_use]
pub fn catch_up(consumer: &ConsumerName) -> Vec<u8> {
    compose("catch_up", &[consumer.as_str()])
}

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
    /// Version → its indexes.
    Indexes,
    /// Version → the checkpoint for which its indexes are right.
    IndexedUntil,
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
            Self::Indexes => b"indexes:view:",
            Self::IndexedUntil => b"indexed:view:",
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

/// The common prefix of all rows of a view of one tenant.
#[must_use]
pub fn view_prefix(tenant: &TenantId, view: &Name) -> Vec<u8> {
    let mut key = compose("view", &[tenant.as_str(), view.as_str()]);
    key.push(b':');
    key
}

/// The common prefix of all rows of a view, in a table whose keys have the tenant first, then the view.
#[must_use]
pub fn of_view(space: &str, tenant_token: &str, view: &Name) -> Vec<u8> {
    let mut key = String::with_capacity(96);
    key.extend([space, tenant_token, ":"]);
    token::escape_into(&mut key, view.as_str());
    key.push(':');
    key.into_bytes()
}

/// The row id at the end of the key of a view row.
#[must_use]
pub fn view_id(key: &[u8]) -> Option<EntityId> {
    let text = std::str::from_utf8(key).ok()?;
    EntityId::from_token(text.rsplit(':').next()?)
}

/// A saga instance.
#[must_use]
pub fn saga(tenant: &TenantId, saga: &Name, correlation: &EntityId) -> Vec<u8> {
    compose("saga", &[tenant.as_str(), saga.as_str(), correlation.as_str()])
}

/// Reads the key of a saga instance back.
#[must_use]
pub fn parse_saga(key: &[u8]) -> Option<(TenantId, Name, EntityId)> {
    parse_named("saga:", key)
}

/// Reads the key of a row of a view back.
#[must_use]
pub fn parse_view(key: &[u8]) -> Option<(TenantId, Name, EntityId)> {
    parse_named("view:", key)
}

fn parse_named(prefix: &str, key: &[u8]) -> Option<(TenantId, Name, EntityId)> {
    let mut parts = std::str::from_utf8(key).ok()?.strip_prefix(prefix)?.split(':');
    let tenant = TenantId::from_token(parts.next()?)?;
    let (name, id) = (Name::from_token(parts.next()?)?, EntityId::from_token(parts.next()?)?);
    parts.next().is_none().then_some((tenant, name, id))
}

/// The mark that a cause was already applied to a saga instance. Causes are hashed because they may be longer than a key.
#[must_use]
pub fn saga_cause(tenant: &TenantId, saga: &Name, correlation: &EntityId, cause: &str) -> Vec<u8> {
    compose("dedupe", &[tenant.as_str(), saga.as_str(), correlation.as_str(), &derive_hex(&[cause])])
}

/// The common prefix of all [`saga_cause`] keys of a saga instance.
#[must_use]
pub fn saga_cause_prefix(tenant: &TenantId, saga: &Name, correlation: &EntityId) -> Vec<u8> {
    let mut key = compose("dedupe", &[tenant.as_str(), saga.as_str(), correlation.as_str()]);
    key.push(b':');
    key
}

/// The key of the saga instance that has this [`saga_cause_prefix`].
#[must_use]
pub fn saga_of_cause_prefix(prefix: &[u8]) -> Vec<u8> {
    let parts = prefix.strip_prefix(b"dedupe").and_then(|parts| parts.strip_suffix(b":"));
    [b"saga", parts.unwrap_or_default()].concat()
}

/// The common prefix of all inputs that wait because a saga instance is paused.
#[must_use]
pub fn saga_waiting_input_prefix(tenant: &TenantId, saga: &Name, correlation: &EntityId) -> Vec<u8> {
    let mut key = compose("held", &[tenant.as_str(), saga.as_str(), correlation.as_str()]);
    key.push(b':');
    key
}

/// The common prefix of a tenant's deferred messages for one view or saga.
#[must_use]
pub fn deferred_prefix(tenant: &TenantId, name: &Name) -> Vec<u8> {
    let mut key = compose("deferred", &[tenant.as_str(), name.as_str()]);
    key.push(b':');
    key
}

/// A deferred message; the order of the keys is the order of the messages.
#[must_use]
pub fn deferred(tenant: &TenantId, name: &Name, at: u64) -> Vec<u8> {
    let mut key = deferred_prefix(tenant, name);
    key.extend_from_slice(&position(at));
    key
}

/// Reads the key of a deferred message back.
#[must_use]
pub fn parse_deferred(key: &[u8]) -> Option<(TenantId, Name, u64)> {
    let (rest, position) = key.split_last_chunk::<8>()?;
    let mut parts = std::str::from_utf8(rest.strip_suffix(b":")?).ok()?.strip_prefix("deferred:")?.split(':');
    let (tenant, name) = (TenantId::from_token(parts.next()?)?, Name::from_token(parts.next()?)?);
    parts.next().is_none().then_some((tenant, name, u64::from_be_bytes(*position)))
}

/// An input that waits because the saga instance is paused; the order of the keys is the order of the inputs.
#[must_use]
pub fn saga_waiting_input(tenant: &TenantId, saga: &Name, correlation: &EntityId, at: u64) -> Vec<u8> {
    let mut key = saga_waiting_input_prefix(tenant, saga, correlation);
    key.extend_from_slice(&position(at));
    key
}

/// The common prefix of the history of the instance that has this key.
#[must_use]
pub fn saga_history_prefix(instance: &[u8]) -> Vec<u8> {
    [instance, b":"].concat()
}

/// An entry in the history of the instance that has this key.
#[must_use]
pub fn saga_history(instance: &[u8], nth: u16) -> Vec<u8> {
    [instance, b":", &nth.to_be_bytes()].concat()
}

/// The key of the instance to which an entry of a history belongs.
#[must_use]
pub fn instance_of_history(key: &[u8]) -> Option<&[u8]> {
    key.split_last_chunk::<2>()?.0.strip_suffix(b":")
}

/// The common prefix of all finished work items that were moved out of the row of a saga instance, for all its restarts.
#[must_use]
pub fn saga_done_prefix(tenant: &TenantId, saga: &Name, correlation: &EntityId) -> Vec<u8> {
    let mut key = compose("done", &[tenant.as_str(), saga.as_str(), correlation.as_str()]);
    key.push(b':');
    key
}

/// The prefix of the finished work items that were moved out of the instance's row since this restart. The number of the
/// item follows.
#[must_use]
pub fn saga_done(tenant: &TenantId, saga: &Name, correlation: &EntityId, restarts: u32) -> Vec<u8> {
    let mut key = saga_done_prefix(tenant, saga, correlation);
    key.extend_from_slice(&restarts.to_be_bytes());
    key
}

/// The last event that had been applied when an instance of this saga was removed, for one tenant.
#[must_use]
pub fn saga_removed_up_to(tenant: &TenantId, saga: &Name) -> Vec<u8> {
    compose("forgotten", &[tenant.as_str(), saga.as_str()])
}

/// A timer, by its id.
#[must_use]
pub fn timer(tenant: &TenantId, id: &CommandId) -> Vec<u8> {
    compose("timer", &[tenant.as_str(), id.as_str()])
}

/// A timer in the index by due time.
#[must_use]
pub fn timer_due(due: Wall, tenant: &TenantId, id: &CommandId) -> Vec<u8> {
    let mut key = position(due.as_ms()).to_vec();
    key.extend_from_slice(&timer(tenant, id));
    key
}

/// A schedule of one tenant.
#[must_use]
pub fn recurring(schedule: &Name, tenant: &TenantId) -> Vec<u8> {
    compose("schedule", &[schedule.as_str(), tenant.as_str()])
}

/// Reads the key of a schedule back.
#[must_use]
pub fn parse_recurring(key: &[u8]) -> Option<(Name, TenantId)> {
    let mut parts = std::str::from_utf8(key).ok()?.strip_prefix("schedule:")?.split(':');
    let (schedule, tenant) = (Name::from_token(parts.next()?)?, TenantId::from_token(parts.next()?)?);
    parts.next().is_none().then_some((schedule, tenant))
}

/// The ledger row of an effect command.
#[must_use]
pub fn effect(tenant: &TenantId, command: &CommandId) -> Vec<u8> {
    compose("dedupe", &[tenant.as_str(), "effect", command.as_str()])
}

/// The common prefix of the ledger rows of a tenant.
#[must_use]
pub fn effect_prefix(tenant: &TenantId) -> Vec<u8> {
    [&compose("dedupe", &[tenant.as_str()])[..], b":"].concat()
}

/// Reads the key of an effect command back.
#[must_use]
pub fn parse_effect(key: &[u8]) -> Option<(TenantId, CommandId)> {
    let mut parts = std::str::from_utf8(key).ok()?.strip_prefix("dedupe:")?.split(':');
    let tenant = TenantId::from_token(parts.next()?)?;
    let command =
        if parts.next()? == "effect" { CommandId::from_token(parts.next()?)? } else { return None };
    parts.next().is_none().then_some((tenant, command))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::KEY_BYTES_MAX;
    use proptest::prelude::*;

    #[test]
    fn the_longest_keys_fit_into_the_limit() {
        let tenant = TenantId::parse(&"t".repeat(64)).expect("tenant");
        let name = Name::parse(&"n".repeat(64)).expect("name");
        let id = EntityId::parse(&".".repeat(64)).expect("escapes to 192 bytes");
        let command_id = CommandId::parse(&".".repeat(32)).expect("escapes to 96 bytes");
        for key in [
            command(&tenant, &name, &id, &command_id),
            saga_cause(&tenant, &name, &id, "x"),
            saga_waiting_input(&tenant, &name, &id, u64::MAX),
            [saga_done(&tenant, &name, &id, u32::MAX), position(u64::MAX).to_vec()].concat(),
            view(&tenant, &name, &id),
            view_source(&tenant, &name, &name, &id),
            effect(&tenant, &command_id),
            timer_due(Wall::from_ms(u64::MAX), &tenant, &command_id),
        ] {
            assert!(key.len() <= KEY_BYTES_MAX, "{} bytes", key.len());
        }
    }

    #[test]
    fn ids_can_be_read_back_from_keys() {
        let tenant = TenantId::default_tenant();
        let name = Name::parse("orders").expect("name");
        let id = EntityId::parse("a:b").expect("id");
        let key = view(&tenant, &name, &id);
        assert!(key.starts_with(&view_prefix(&tenant, &name)));
        assert_eq!(of_view("view:", &tenant.token(), &name), view_prefix(&tenant, &name));
        let source = view_source(&tenant, &name, &name, &id);
        assert!(source.starts_with(&of_view("source:", &tenant.token(), &name)));
        assert_eq!(view_id(&key), Some(id.clone()));
        let command_id = CommandId::parse("a:effect:b").expect("id");
        assert_eq!(parse_saga(&saga(&tenant, &name, &id)), Some((tenant.clone(), name.clone(), id)));
        assert_eq!(parse_recurring(&recurring(&name, &tenant)), Some((name.clone(), tenant.clone())));
        assert_eq!(parse_effect(&effect(&tenant, &command_id)), Some((tenant, command_id)));
    }

    proptest! {
        #[test]
        fn two_tuples_never_share_a_key(a in "[a:_=]{0,3}", b in "[a:_=]{1,3}", c in "[a:_=]{0,3}", d in "[a:_=]{1,3}") {
            prop_assert_eq!((&a, &b) == (&c, &d), compose("x", &[&a, &b]) == compose("x", &[&c, &d]));
        }
    }
}
