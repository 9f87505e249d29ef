//! Tests of dead letters with a small parent machine: examples, invariants, and a model.

mod release;

use super::operate::Operation;
use super::{BlockedKey, Cause, DeadLetterKey, DeadLetters, KeyFilter, NewDeadLetter, Subject};
use crate::dead_letters::registry::{faults, invariants, marks};
use cloudlysis_machine::cx::{Cx, Machine, Tick};
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::store::{KEY_BYTES_MAX, ReadTxn, Table};
use cloudlysis_machine::testkit::{Committed, Harness, MutationTests, injected_faults, test_mutations};
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::wire::keys;
use proptest::prelude::*;
use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

pub(crate) const MUTATION_TESTS: MutationTests = &[
    (faults::DEAD_LETTER_LET_THROUGH, messages_of_a_blocked_key_are_stored_in_order),
    (faults::DEAD_LETTER_COUNTS_FIRST_ONLY, keys_with_the_same_cause_are_a_group),
    (faults::DEAD_LETTER_FREE_TOO_SOON, release::selected_keys_are_replayed_in_order),
    (faults::DEAD_LETTER_FORGET_FAILED, release::a_key_that_fails_again_stays_blocked),
    (faults::DEAD_LETTER_KEY_RUNS_ON, a_key_that_is_a_prefix_of_another_has_its_own_messages),
];

#[test]
fn every_injected_fault_of_dead_letters_is_noticed() {
    test_mutations(MUTATION_TESTS);
}

const DEAD_LETTERS_MAX: u64 = 6;

/// A message for a key. A broken one cannot be applied.
#[derive(Clone, PartialEq, Debug)]
struct Message {
    key: &'static str,
    seq: u64,
    broken: bool,
}

#[derive(Clone, PartialEq, Debug)]
enum Input {
    Arrived(Message),
    Requested(Operation),
    /// Broken messages can be applied from now on.
    Repaired,
    ReleaseDue(u32),
    Tick(Tick),
}

impl From<Tick> for Input {
    fn from(tick: Tick) -> Self {
        Self::Tick(tick)
    }
}

/// A parent machine: it applies the messages that it can, and stores the others as dead letters.
#[derive(Clone, PartialEq, Debug)]
struct Parent(DeadLetters, bool);

impl Machine for Parent {
    type Config = ();
    type Input = Input;
    type Output = String;
    type Timer = ();
    type Durable = super::Durable;

    fn recover((): (), _: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        Ok(Self(DeadLetters::recover(DEAD_LETTERS_MAX, injected_faults(), txn)?, false))
    }

    fn handle(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, String>) -> Result<(), Halt> {
        let Message { key, seq, broken } = match input {
            Input::Arrived(message) => message,
            Input::Requested(operation) => {
                let response = self.0.operate(now, &operation, cx)?;
                cx.emit(release::show(response));
                return Ok(());
            }
            Input::Repaired => {
                self.1 = true;
                return Ok(());
            }
            Input::ReleaseDue(remaining) => return self.on_release_due(now, remaining, cx),
            Input::Tick(Tick) => {
                let remaining = self.0.tick(now);
                if remaining > 0 {
                    cx.then(Input::ReleaseDue(remaining));
                }
                return Ok(());
            }
        };
        let dead_letter_key = self::key(key);
        let is_blocked = self.0.is_blocked(&dead_letter_key, cx.txn())?;
        if is_blocked || broken {
            let cause = (!is_blocked).then(|| Cause { kind: "broken".into(), detail: format!("{seq} is") });
            let (subject, payload) = (format!("to.{key}"), seq.to_be_bytes());
            let headers = Headers::default();
            let (stream, subject) = ("S", subject.as_str());
            let message = NewDeadLetter {
                stream,
                stream_seq: seq,
                stored_at: None,
                subject,
                headers: &headers,
                payload: &payload,
                definition: None,
            };
            self.0.add(now, &dead_letter_key, &message, cause, cx)?;
            cx.emit(format!("stored {key} {seq}"));
        } else {
            cx.put(Table::View, &keys::position(seq), key.as_bytes());
            cx.emit(format!("applied {key} {seq}"));
        }
        Ok(())
    }

    fn deadline(&self) -> Option<(Mono, ())> {
        self.0.deadline().map(|at| (at, ()))
    }

    fn durable(&self) -> super::Durable {
        self.0.durable()
    }

    fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        self.0.check(txn)
    }
}

fn key(name: &str) -> DeadLetterKey {
    DeadLetterKey::source("consumer", name).expect("short enough")
}

const fn valid(key: &'static str, seq: u64) -> Input {
    Input::Arrived(Message { key, seq, broken: false })
}

const fn broken(key: &'static str, seq: u64) -> Input {
    Input::Arrived(Message { key, seq, broken: true })
}

fn listed(harness: &Harness<Parent>, which: &KeyFilter) -> Vec<BlockedKey> {
    DeadLetters::list(&harness.store, which, "", 10).expect("reads").items
}

fn harness() -> Harness<Parent> {
    Harness::new(())
}

/// The sequences of the dead letters of each key, in order, from the committed table.
fn stored(harness: &Harness<Parent>) -> BTreeMap<String, Vec<u64>> {
    let mut out: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for (key, row) in harness.store.table(Table::DeadLetter) {
        let (record, payload) = row.split_at(row.iter().position(|byte| *byte == b'\n').expect("a record"));
        let record: Value = serde_json::from_slice(record).expect("JSON");
        let seq = record["stream_seq"].as_u64().expect("a sequence");
        assert_eq!(payload[1..], seq.to_be_bytes(), "the body is kept as it came");
        let key = String::from_utf8_lossy(&key[..key.len() - 9]).into_owned();
        out.entry(key).or_default().push(seq);
    }
    out
}

#[test]
pub(super) fn messages_of_a_blocked_key_are_stored_in_order() {
    let mut harness = harness();
    let output = harness.turn([valid("a", 1), broken("a", 2), valid("b", 3), valid("a", 4), broken("a", 5)]);
    assert_eq!(
        output,
        ["applied a 1", "stored a 2", "applied b 3", "stored a 4", "stored a 5"],
        "INV-DEAD-1"
    );
    harness.crash();
    assert_eq!(harness.turn([valid("a", 6), valid("b", 7)]), ["stored a 6", "applied b 7"], "INV-DEAD-1");
    assert_eq!(stored(&harness), [(key("a").display(), vec![2, 4, 5, 6])].into());
    assert_eq!((harness.machine().0.message_count(), harness.machine().0.keys()), (4, 1));
    assert_eq!(
        (harness.mark_count(marks::DEAD_LETTER_PARKED), harness.mark_count(marks::DEAD_LETTER_FOLLOWED)),
        (1, 3)
    );
}

#[test]
fn a_blocked_key_has_a_cause_and_a_time() {
    let mut harness = harness();
    let since = harness.now.wall;
    harness.turn([broken("b", 1), broken("a", 2)]);
    harness.advance_without_waking(1_000);
    harness.turn([valid("b", 3)]);
    let listed = listed(&harness, &KeyFilter::default());
    let keys: Vec<_> = listed.iter().map(|key| (key.key.as_str(), key.messages, key.since)).collect();
    assert_eq!(
        keys,
        [("deadletter:source:consumer:a", 1, since), ("deadletter:source:consumer:b", 2, since)]
    );
    assert_eq!((listed[1].cause.kind.as_str(), listed[1].cause.detail.as_str()), ("broken", "1 is"));
}

#[test]
pub(super) fn keys_with_the_same_cause_are_a_group() {
    let mut harness = harness();
    let since = harness.now.wall;
    harness.turn([broken("a", 1), broken("b", 2), valid("a", 3)]);
    harness.crash();
    harness.turn([valid("b", 4)]);
    let groups = DeadLetters::groups(&harness.store, "", 10).expect("reads");
    let [group] = &groups.items[..] else { panic!("{groups:?}") };
    assert_eq!((group.keys, group.messages, groups.next), (2, 4, None), "INV-DEAD-3");
    assert_eq!((group.pattern.as_str(), group.example.as_str(), group.since), ("# is", "1 is", since));
    let filter = KeyFilter { group: Some(group.group.clone()), ..KeyFilter::default() };
    assert_eq!(listed(&harness, &filter).len(), 2);
    assert_eq!(listed(&harness, &KeyFilter { group: Some("g-0".into()), ..KeyFilter::default() }), []);
}

#[test]
fn pages_show_every_key_and_every_message_once() {
    let mut harness = harness();
    harness.turn([broken("a", 1), broken("a:b", 2), broken("c", 3), valid("a:b", 4)]);
    let (mut after, mut keys) = (String::new(), Vec::new());
    loop {
        let page = DeadLetters::list(&harness.store, &KeyFilter::default(), &after, 1).expect("reads");
        keys.extend(page.items.into_iter().map(|blocked| blocked.key));
        match page.next {
            Some(next) => after = next,
            None => break,
        }
    }
    assert_eq!(keys, ["a", "a:b", "c"].map(|name| key(name).display()));
    let dead_letter_key = DeadLetterKey::parse(&keys[1]).expect("a key");
    assert_eq!(dead_letter_key, key("a:b"));
    let read = |from, max| -> Vec<(u64, u64, usize)> {
        let messages = DeadLetters::messages(&harness.store, &dead_letter_key, from, max).expect("reads");
        messages.iter().map(|message| (message.position, message.stream_seq, message.payload_bytes)).collect()
    };
    assert_eq!(
        (read(0, 10), read(0, 1), read(1, 10)),
        (vec![(0, 2, 8), (1, 4, 8)], vec![(0, 2, 8)], vec![(1, 4, 8)])
    );
}

#[test]
fn a_key_contains_its_tenant_and_subject() {
    let acme = TenantId::parse("acme").expect("a tenant");
    let (saga, order): (_, EntityId) = ("checkout".parse().expect("a name"), "o:1".parse().expect("an id"));
    let instance = DeadLetterKey::instance(&acme, &saga, &order).expect("fits");
    let subject = Subject::Instance { tenant: acme.clone(), saga, correlation: order };
    assert_eq!((instance.subject(), subject.tenant()), (Some(subject), Some(acme.clone())));
    let (saga, at) = (Name::parse("checkout").expect("a name"), "tenant.acme.aggregate.order.o:1");
    let events = DeadLetterKey::events(&saga, at).expect("fits");
    assert_eq!(events.display(), "deadletter:events:checkout:tenant.acme.aggregate.order.o 1");
    assert_eq!(events.subject(), Some(Subject::Events { saga, subject: at.to_owned() }));
    let source = key("tenant.acme.aggregate.order.o-1");
    assert_eq!(source.subject().and_then(|subject| subject.tenant()), Some(acme));
    assert_eq!(key("odd").subject().and_then(|subject| subject.tenant()), None);
    for text in
        ["", "deadletter", "deadletter:source", "deadletter:other:a:b", "deadletter:saga:acme:checkout"]
    {
        assert_eq!(DeadLetterKey::parse(text), None, "{text}");
    }
}

#[test]
fn a_message_is_stored_in_the_commit_of_its_turn_or_not_at_all() {
    for landed in [Committed::Yes, Committed::No] {
        let mut harness = harness();
        assert_eq!(harness.turn_without_response(landed, [broken("a", 1), valid("b", 2)]), [""; 0]);
        let there = u64::from(landed == Committed::Yes);
        let applied = harness.store.table(Table::View).count() as u64;
        assert_eq!((harness.machine().0.message_count(), applied), (there, there), "INV-DEAD-2");
    }
}

#[test]
fn at_the_limit_the_machine_stops_and_loses_nothing() {
    let mut harness = harness();
    harness.turn((1..=DEAD_LETTERS_MAX).map(|seq| broken("a", seq)));
    let halt = harness.try_turn([valid("b", 7), valid("a", 8)]);
    assert_eq!(halt, Err(Fence::DeadLettersFull { parked: DEAD_LETTERS_MAX }.into()));
    harness.crash();
    assert_eq!(harness.store.table(Table::View).count(), 0, "nothing of the turn landed");
    assert_eq!(harness.turn([valid("b", 7)]), ["applied b 7"]);
}

#[test]
fn keys_are_unique_and_short_enough() {
    let tenant = |raw: &str| TenantId::parse(raw).expect("a tenant");
    let order = |raw: &str| EntityId::parse(raw).expect("an id");
    let saga = "checkout".parse().expect("a name");
    let instances = [("acme", "o:1"), ("acme", "o-1"), ("globex", "o-1"), ("", "o-1"), ("", "o.1")];
    let mut keys: Vec<String> = instances
        .iter()
        .map(|(tenant_id, id)| {
            DeadLetterKey::instance(&tenant(tenant_id), &saga, &order(id)).expect("fits").display()
        })
        .collect();
    keys.push(key("checkout:o-1").display());
    keys.sort();
    keys.dedup();
    assert_eq!(keys.len(), 6, "INV-TEN-1: {keys:?}");
    let longest = DeadLetterKey::instance(&tenant(&"t".repeat(64)), &saga, &order(&"𠮷".repeat(128)));
    assert!(longest.is_some_and(|key| key.row(u64::MAX).len() <= KEY_BYTES_MAX));
    assert_eq!(DeadLetterKey::source("consumer", &"s".repeat(KEY_BYTES_MAX)), None);
}

#[test]
pub(super) fn a_key_that_is_a_prefix_of_another_has_its_own_messages() {
    let mut harness = harness();
    // Any client can publish on such a subject.
    harness.turn([broken("a", 1), broken("a:b", 2), valid("a", 3)]);
    assert_eq!(stored(&harness), [(key("a").display(), vec![1, 3]), (key("a:b").display(), vec![2])].into());
}

#[test]
fn inconsistent_or_unreadable_tables_halt() {
    let with = |table: Table, key: &[u8], row: &[u8]| {
        let mut harness = harness();
        harness.turn([broken("a", 1)]);
        harness.store.rows.insert((table, key.to_vec()), row.to_vec());
        harness
    };
    let dead_letter_key = key("a");
    let halt = with(Table::DeadLetterKey, &dead_letter_key.0, b"{}").recovered().expect_err("not a row");
    assert!(matches!(halt, Halt::Corrupt { table: Table::DeadLetterKey, .. }), "{halt}");
    for position in [1, 7] {
        let mut harness = with(Table::DeadLetter, &dead_letter_key.row(position), b"{}\n");
        let halt = harness.try_turn([]).expect_err("one row too many");
        assert!(matches!(&halt, Halt::Broken(broken) if broken.invariant == invariants::DEAD_1), "{halt}");
    }
}

proptest! {
    #[test]
    fn a_key_is_applied_up_to_its_first_broken_message_and_then_blocked(
        arrivals in prop::collection::vec((0..3_usize, prop::bool::weighted(0.15), 0..10_u8), 1..40),
    ) {
        const KEYS: [&str; 3] = ["a", "a:b", "b"];
        let mut harness = harness();
        let mut applied: BTreeMap<u64, &str> = BTreeMap::new();
        let mut blocked: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for (seq, (at, broken, fault)) in (1..).zip(arrivals) {
            let name = KEYS[at];
            let input = Input::Arrived(Message { key: name, seq, broken });
            let earlier = blocked.get(&key(name).display());
            let is_stored = broken || earlier.is_some();
            if is_stored && blocked.values().map(Vec::len).sum::<usize>() as u64 == DEAD_LETTERS_MAX {
                prop_assert!(harness.try_turn([input]).is_err());
                harness.crash();
                continue;
            }
            match fault {
                0 => drop(harness.turn_without_response(Committed::Yes, [input])),
                1 => {
                    harness.turn_without_response(Committed::No, [input]);
                    continue;
                }
                2 => {
                    harness.turn([input]);
                    harness.crash();
                }
                _ => drop(harness.turn([input])),
            }
            if is_stored {
                blocked.entry(key(name).display()).or_default().push(seq);
            } else {
                applied.insert(seq, name);
            }
            let mut found = BTreeMap::new();
            harness.store.scan(Table::View, b"", &mut |seq, key| {
                found.insert(keys::parse_position(seq).expect("a sequence"), key.to_vec());
                ControlFlow::Continue(())
            }).expect("reads");
            prop_assert!(found.iter().map(|(seq, key)| (*seq, key.as_slice())).eq(
                applied.iter().map(|(seq, key)| (*seq, key.as_bytes()))
            ));
            prop_assert_eq!(&stored(&harness), &blocked);
        }
    }
}
