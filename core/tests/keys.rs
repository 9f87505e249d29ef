//! The keys of all machines fit into the store, and can be read back.

use cloudlysis_core::store::KEY_BYTES_MAX;
use cloudlysis_core::time::Wall;
use cloudlysis_core::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_core::wire::keys::position;
use cloudlysis_core::{aggregate, effect, projection, saga, schedules, timers};

#[test]
fn the_longest_keys_fit_into_the_limit() {
    let tenant = TenantId::parse(&"t".repeat(64)).expect("tenant");
    let name = Name::parse(&"n".repeat(64)).expect("name");
    let id = EntityId::parse(&"𠮷".repeat(128)).expect("escapes to 1,536 bytes");
    let command_id = CommandId::parse(&".".repeat(32)).expect("escapes to 96 bytes");
    let instance = saga::keys::saga(&tenant, &name, &id);
    for key in [
        aggregate::keys::command(&tenant, &name, &id, &command_id),
        saga::Owned::Causes.key_for(&instance, "x"),
        saga::Owned::AppliedCauses.key_for(&instance, "x"),
        saga::Owned::Inbox.key(&instance, [position(u64::MAX); 3].as_flattened()),
        projection::keys::view(&tenant, &name, &id),
        projection::keys::view_source(&tenant, &name, &name, &id),
        effect::keys::effect(&tenant, &command_id),
        timers::keys::timer_due(Wall::from_ms(u64::MAX), &tenant, &command_id),
    ] {
        assert!(key.len() <= KEY_BYTES_MAX, "{} bytes", key.len());
    }
}

#[test]
fn ids_can_be_read_back_from_keys() {
    let tenant = TenantId::default_tenant();
    let name = Name::parse("orders").expect("name");
    let id = EntityId::parse("a:b").expect("id");
    let key = projection::keys::view(&tenant, &name, &id);
    assert!(key.starts_with(&projection::keys::view_prefix(&tenant, &name)));
    assert_eq!(
        projection::keys::of_view("view:", &tenant.token(), &name),
        projection::keys::view_prefix(&tenant, &name)
    );
    let source = projection::keys::view_source(&tenant, &name, &name, &id);
    assert!(source.starts_with(&projection::keys::of_view("source:", &tenant.token(), &name)));
    assert_eq!(projection::keys::view_id(&key), Some(id.clone()));
    let command_id = CommandId::parse("a:effect:b").expect("id");
    assert_eq!(
        saga::keys::parse_saga(&saga::keys::saga(&tenant, &name, &id)),
        Some((tenant.clone(), name.clone(), id))
    );
    assert_eq!(
        schedules::keys::parse_recurring(&schedules::keys::recurring(&name, &tenant)),
        Some((name.clone(), tenant.clone()))
    );
    assert_eq!(
        effect::keys::parse_effect(&effect::keys::effect(&tenant, &command_id)),
        Some((tenant, command_id))
    );
}
