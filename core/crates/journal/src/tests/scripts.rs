//! What each role does in the situations of its diagram.

use super::{MemoryStore, Mono, Response, Role, Table, World, WriteBatch, presence, puts, rows, splits};
use crate::follower::{Damage, Follower};
use crate::message::ProcessId;
use crate::owner::{Confirmation, FRESH_MS, Lost};
use crate::position::{Position, record_erased_tenant};
use crate::presence::{Presence, SILENCE_MS};
use crate::registry::faults;
use crate::request::Request;
use cloudlysis_machine::Wall;
use cloudlysis_machine::testkit::{MutationTests, injected_faults, test_mutations};

const MUTATION_TESTS: MutationTests = &[
    (faults::JOURNAL_CONFIRMS_EARLY, an_append_without_a_response_is_repeated),
    (faults::JOURNAL_TRUSTS_CONFLICT, a_conflict_with_its_own_message_does_not_depose_an_owner),
    (faults::JOURNAL_IGNORES_FENCE, a_claim_fences_the_owner_and_drops_its_unfinished_turn),
    (faults::JOURNAL_KEEPS_PIECES, followers_drop_an_unfinished_turn_at_the_next_claim),
    (faults::JOURNAL_SAVES_EARLY, a_store_is_committed_only_between_confirmed_turns),
    (faults::JOURNAL_PURGES_EARLY, the_journal_alone_gives_the_store_at_any_time),
    (faults::JOURNAL_SKIPS_HASH, a_journal_whose_end_was_replaced_halts_a_store),
    (faults::JOURNAL_ERASES_EARLY, an_erasure_is_finished_after_the_purge),
    (faults::OWNER_CLAIMS_INCOMPLETE, nobody_claims_before_the_first_copy),
    (faults::OWNER_TRUSTS_OLD_APPEND, an_owner_that_was_frozen_appends_before_it_acts),
    (faults::OWNER_IGNORES_PRESENCE, a_standby_takes_over_when_the_owner_is_silent),
    (faults::SPLIT_READS_ON, splits::all_replicas_of_a_child_begin_with_the_rows_at_the_split),
    (faults::SPLIT_PURGES_EARLY, splits::a_parent_purges_only_after_the_end_of_its_split),
];

#[test]
fn every_injected_fault_of_the_journal_is_noticed() {
    test_mutations(MUTATION_TESTS);
}

#[test]
fn a_standby_takes_over_when_the_owner_is_silent() {
    let mut world = World::default();
    let mut first = world.owner();
    world.turn(&mut first, &puts("a", 30));

    world.present = vec![presence(first.process, Role::Owner, 0)];
    let mut standby = world.standby(MemoryStore::default());
    assert!(world.follow(&mut standby, 20_000).is_none(), "INV-OWN-3");
    assert_eq!(standby.follower.role(world.now), Role::Standby);

    // The silence begins now.
    standby.replicas.hear(world.now, world.present.remove(0));
    assert!(world.follow(&mut standby, SILENCE_MS - 200).is_none());
    let second = world.follow(&mut standby, 400).expect("it takes over");
    assert_eq!((rows(&second.store), second.owner.position().term), (rows(&first.store), 2));
}

#[test]
fn a_standby_takes_over_early_only_if_the_connection_of_the_owner_stays_closed() {
    let mut world = World::default();
    let first = world.owner();
    let alive = presence(first.process, Role::Owner, 0);
    let mut standby = world.standby(MemoryStore::default());
    assert!(world.follow(&mut standby, 500).is_none());

    standby.replicas.hear(world.now, Presence { takes_probes: false, ..alive.clone() });
    assert_eq!(standby.replicas.to_probe(world.now, "j"), None);

    for (failed_probes, is_replaced) in [(3, false), (3, false), (6, true)] {
        standby.replicas.hear(world.now, alive.clone());
        let has_claimed = (0..failed_probes).any(|_| {
            let owner = standby.replicas.to_probe(world.now, "j").expect("an owner");
            standby.replicas.miss(world.now, owner);
            world.follow(&mut standby, crate::presence::PROBE_MS).is_some()
        });
        assert_eq!(has_claimed, is_replaced, "INV-OWN-3");
    }
}

#[test]
fn an_owner_is_idle_until_it_works_or_may_be_gone() {
    let mut world = World::default();
    let owner = world.owner().process;
    let mut replicas = world.standby(MemoryStore::default()).replicas;

    let mut now = world.now;
    for seq in 0..=10 {
        assert!(!replicas.is_owner_idle(now));
        now = now.plus_ms(crate::presence::PRESENCE_MS);
        replicas.hear(now, presence(owner, Role::Owner, seq));
    }
    assert!(replicas.is_owner_idle(now));
    assert!(!replicas.is_owner_idle(now.plus_ms(1_000)), "it is silent");

    let mut unreachable = replicas.clone();
    unreachable.miss(now, owner);
    assert!(!unreachable.is_owner_idle(now));

    replicas.hear(now, presence(owner, Role::Owner, 12));
    assert!(!replicas.is_owner_idle(now));
}

#[test]
fn a_standby_takes_over_at_once_after_a_release_and_so_does_a_restarted_owner() {
    let mut world = World::default();
    let mut first = world.owner();
    world.present = vec![presence(first.process, Role::Owner, 0)];
    let mut standby = world.standby(MemoryStore::default());
    assert!(world.follow(&mut standby, 2_000).is_none());

    first.owner.release();
    world.confirm(&mut first).expect("released");
    let mut second = world.follow(&mut standby, 150).expect("it takes over");

    // The store is behind the journal, because this turn is not saved.
    let saved = second.store.clone();
    world.turn(&mut second, &puts("a", 3));
    let mut restarted = world.standby(saved);
    assert_eq!(world.follow(&mut restarted, 250).map(|third| rows(&third.store)), Some(rows(&second.store)));
}

#[test]
fn an_append_without_a_response_is_repeated() {
    let mut world = World::default();
    let mut active = world.owner();
    let unconfirmed = active.run(&puts("a", 1));

    let lost = world.request(&mut active);
    assert_eq!(active.owner.on_response(world.now, Response::Unknown), Ok(()));
    assert!(matches!(world.request(&mut active), Some(Request::Get { .. })), "INV-JRN-1");
    world.step(&mut active, None).expect("absence decides nothing");
    assert_eq!(world.request(&mut active), lost);

    unconfirmed.confirm(world.confirm(&mut active).expect("stored"));
}

#[test]
#[should_panic(expected = "INV-JRN-1")]
fn a_local_confirmation_does_not_release_the_turn_of_an_owner() {
    World::default().owner().run(&puts("a", 1)).confirm(Confirmation::LOCAL);
}

#[test]
fn a_conflict_with_its_own_message_does_not_depose_an_owner() {
    let mut world = World::default();
    let mut active = world.owner();
    let unconfirmed = active.run(&puts("a", 1));
    let before = world.stream.last;

    assert_eq!(world.step(&mut active, Some(Response::Conflict)), Ok(()), "INV-JRN-6");
    unconfirmed.confirm(world.confirm(&mut active).expect("its own message is stored"));
    assert_eq!(world.stream.last, before + 1);
}

#[test]
fn a_claim_fences_the_owner_and_drops_its_unfinished_turn() {
    let mut world = World::default();
    let mut first = world.owner();
    let before = rows(&first.store);
    let _unconfirmed = first.run(&puts("a", 30));
    world.step(&mut first, None).expect("its first piece is stored");

    assert_eq!(world.rows_of_new_owner(), Some(before));
    assert_eq!(world.confirm(&mut first), Err(Lost::Fenced), "INV-JRN-2");
}

#[test]
fn followers_drop_an_unfinished_turn_at_the_next_claim() {
    let mut world = World::default();
    let mut first = world.owner();
    let _unconfirmed = first.run(&puts("a", 30));
    world.step(&mut first, None).expect("its first piece is stored");

    let of_second = world.rows_of_new_owner();
    assert_eq!(world.rows_of_new_owner(), of_second, "INV-JRN-4");
}

#[test]
fn a_store_is_committed_only_between_confirmed_turns() {
    let mut world = World::default();
    let mut active = world.owner();
    let unconfirmed = active.run(&puts("a", 1));
    assert!(!active.save(), "INV-JRN-3");

    unconfirmed.confirm(world.confirm(&mut active).expect("stored"));
    assert!(active.save());
}

#[test]
fn an_owner_that_was_frozen_appends_before_it_acts() {
    let mut world = World::default();
    let mut active = world.owner();
    let _unconfirmed = active.run(&puts("a", 1));
    world.step(&mut active, None).expect("stored");

    world.now = world.now.plus_ms(FRESH_MS);
    world.rows_of_new_owner().expect("another replica takes over");
    assert_eq!(world.confirm(&mut active), Err(Lost::Fenced), "INV-OWN-2");
}

#[test]
fn nobody_claims_before_the_first_copy() {
    let mut world = World::default();
    let mut active = world.begin(30);
    world.maintain(&mut active, 60);
    assert_eq!(world.rows_of_new_owner(), None, "INV-OWN-1");

    world.maintain(&mut active, 1_000);
    assert_eq!(world.rows_of_new_owner(), Some(rows(&active.store)));
}

#[test]
fn the_journal_alone_gives_the_store_at_any_time() {
    let mut world = World::default();
    let mut active = world.owner();
    for round in 0..60 {
        world.turn(&mut active, &puts(&format!("r{}", round % 7), 30));
        world.maintain(&mut active, 200);

        let mut other = World { stream: world.stream.clone(), processes: 100, ..World::default() };
        assert_eq!(other.rows_of_new_owner(), Some(rows(&active.store)), "INV-JRN-5");
    }
    assert!(world.stream.messages.len() * 2 < world.stream.last as usize, "old messages are purged");
}

#[test]
fn a_purge_waits_for_a_slow_follower_but_not_for_ever() {
    let mut world = World::default();
    let mut active = world.owner();
    world.present = vec![presence(active.process, Role::Owner, 0)];
    let mut slow = world.standby(MemoryStore::default());
    world.follow(&mut slow, 2_000);
    let (seq, _) = slow.follower.progress();

    world.present = vec![presence(slow.process, Role::Standby, seq)];
    world.turn(&mut active, &puts("a", 200));
    world.maintain(&mut active, 60_000);
    assert!(world.stream.messages.contains_key(&seq));

    let mut removal = WriteBatch::default();
    removal.delete(Table::Saga, b"old-0");
    world.turn(&mut active, &removal);
    world.maintain(&mut active, 600_000);
    assert!(!world.stream.messages.contains_key(&seq));

    world.present.clear();
    assert_eq!(world.follow(&mut slow, 10_000).map(|second| rows(&second.store)), Some(rows(&active.store)));
}

#[test]
fn an_owner_copies_its_store_again_if_somebody_has_purged_the_journal() {
    let mut world = World::default();
    let mut active = world.owner();
    world.stream.messages.clear();

    world.maintain(&mut active, 35_000);
    assert_eq!(world.rows_of_new_owner(), Some(rows(&active.store)));
}

#[test]
fn a_standby_whose_rows_differ_from_a_copy_loads_them_again() {
    let mut world = World::default();
    let mut active = world.owner();
    world.present = vec![presence(active.process, Role::Owner, 0)];
    let mut standby = world.standby(MemoryStore::default());
    world.follow(&mut standby, 2_000);
    standby.store.rows.insert((Table::Saga, b"old-3".to_vec()), b"rot".to_vec());

    world.present = vec![presence(standby.process, Role::Standby, 0)];
    world.turn(&mut active, &puts("a", 200));
    world.maintain(&mut active, 5_000);

    world.present.clear();
    assert_eq!(
        world.follow(&mut standby, 10_000).map(|second| rows(&second.store)),
        Some(rows(&active.store))
    );
}

#[test]
fn an_erasure_is_finished_after_the_purge() {
    let mut world = World::default();
    let mut active = world.owner();
    let mut batch = WriteBatch::default();
    record_erased_tenant(Wall::from_ms(1), &mut batch);
    world.turn(&mut active, &batch);
    let erased_at = world.stream.last;
    assert!(active.owner.position().has_erased_tenant(injected_faults()), "INV-JRN-8");

    world.maintain(&mut active, 3_000);
    assert!(!active.owner.position().has_erased_tenant(injected_faults()));
    assert!(world.stream.messages.keys().all(|seq| *seq > erased_at));
}

#[test]
fn a_journal_that_has_lost_its_end_halts_its_owner_and_is_not_claimed() {
    let mut world = World::default();
    let mut active = world.owner();
    assert!(active.save());
    let saved = active.store.clone();
    let last_saved = world.stream.last;
    world.turn(&mut active, &puts("a", 1));

    world.stream.truncate(last_saved);
    let _unconfirmed = active.run(&puts("b", 1));
    assert_eq!(world.confirm(&mut active), Err(Lost::Contradicted));

    // The store agrees with the journal. Only the process knows that a turn is lost.
    let position = Position::read(&saved).expect("readable");
    let confirmed = active.owner.confirmed();
    let mut halted =
        world.standby_with(saved, |now, config| Follower::new(now, config, position, Some(confirmed)));
    assert!(world.follow(&mut halted, 20_000).is_none());
    assert_eq!(halted.follower.damage(world.now), Some(Damage::Missing { seq: last_saved + 1 }));

    world.present = vec![presence(halted.process, Role::Halted, halted.follower.progress().0)];
    assert_eq!(world.rows_of_new_owner(), None);
}

#[test]
fn a_journal_whose_end_was_replaced_halts_a_store() {
    let mut world = World::default();
    let mut first = world.owner();
    world.turn(&mut first, &puts("a", 1));
    assert!(first.save());
    let seq = world.stream.last;

    world.stream.truncate(seq - 1);
    world.rows_of_new_owner().expect("it knows nothing of the lost message");
    let mut restarted = world.standby(first.store);
    assert!(world.follow(&mut restarted, 20_000).is_none(), "INV-JRN-7");
    assert_eq!(restarted.follower.damage(world.now), Some(Damage::Replaced { seq }));
}

#[test]
fn of_two_stores_that_begin_a_journal_the_later_one_follows_unless_it_has_work() {
    for (has_work, damage) in [(false, None), (true, Some(Damage::BegunElsewhere))] {
        let mut world = World::default();
        let active = world.owner();
        world.present = vec![presence(active.process, Role::Owner, 0)];

        let mut own = MemoryStore::default();
        own.rows.insert((Table::Meta, b"store_id".to_vec()), b"other".to_vec());
        let mut later =
            world.standby_with(own.clone(), |_, config| Follower::begin(Mono::ZERO, config, has_work));
        assert!(world.follow(&mut later, 20_000).is_none());
        assert_eq!(later.follower.damage(world.now), damage);
        assert_eq!(rows(&later.store), rows(if has_work { &own } else { &active.store }));
    }
}

#[test]
fn a_standby_lets_those_with_fewer_partitions_claim_first() {
    let mut world = World::default();
    let mut active = world.owner();
    let mut standby = world.standby(MemoryStore::default());
    active.owner.release();
    world.confirm(&mut active).expect("it is the owner");

    let busy = Presence { owned: 1, ..presence(standby.process, Role::Standby, 0) };
    world.present =
        (100..110).map(|other| presence(ProcessId(other), Role::Standby, 0)).chain([busy]).collect();
    assert!(world.follow(&mut standby, 5_000).is_none());
    assert!(world.follow(&mut standby, 2_000).is_some());
}
