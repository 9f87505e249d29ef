//! Property tests: random faults of network, broker, store and clock. A view must always be the fold of the stream up
//! to its checkpoint.

use super::{
    Committed, Event, EventMessage, Harness, Headers, Input, Projection, Sent, Upstream, Value, added, bind,
    blocked_keys, checkpoint, config, json, keys, message, name, perform, reserved, row, sent, store, tenant,
};

use cloudlysis_machine::store::Table;
use proptest::prelude::*;
use proptest::sample::Index;
use std::collections::BTreeMap;

const STOCK: &str = "stock_level";
/// Tenant and article.
const SOURCES: [(&str, &str); 4] = [("acme", "tea"), ("acme", "mug"), ("globex", "tea"), ("", "a:b")];

#[derive(Clone, Debug)]
enum Op {
    /// A new message with events of a source.
    Next {
        source: usize,
        events: Vec<u64>,
    },
    /// The last message of a source is stored again, with another sequence.
    Again {
        source: usize,
    },
    /// A message of a source never reaches the stream.
    Gap {
        source: usize,
    },
    Garbage {
        source: usize,
    },
    Serve,
    Redeliver,
    /// One of the deliveries or answers in flight arrives; with `again`, it stays in flight and can arrive twice.
    Arrive {
        nth: Index,
        again: bool,
    },
    /// Everything in flight arrives in one turn.
    ArriveAll,
    Lose {
        nth: Index,
    },
    RollBack,
    Wait {
        ms: u64,
    },
    Crash,
    FailCommit {
        landed: Committed,
    },
}

fn op() -> impl Strategy<Value = Op> {
    let source = || 0..SOURCES.len();
    let landed = prop::sample::select(vec![Committed::Yes, Committed::No]);
    let ms = prop::sample::select(vec![100, 2_000, 31_000]);
    prop_oneof![
        8 => (source(), prop::collection::vec(1..4_u64, 1..4)).prop_map(|(source, events)| Op::Next { source, events }),
        1 => source().prop_map(|source| Op::Again { source }),
        1 => source().prop_map(|source| Op::Gap { source }),
        1 => source().prop_map(|source| Op::Garbage { source }),
        12 => Just(Op::Serve),
        1 => Just(Op::Redeliver),
        10 => (any::<Index>(), prop::bool::weighted(0.1)).prop_map(|(nth, again)| Op::Arrive { nth, again }),
        2 => Just(Op::ArriveAll),
        1 => any::<Index>().prop_map(|nth| Op::Lose { nth }),
        1 => Just(Op::RollBack),
        4 => ms.prop_map(|ms| Op::Wait { ms }),
        2 => Just(Op::Crash),
        2 => landed.prop_map(|landed| Op::FailCommit { landed }),
    ]
}

/// A model of one source: what the stream makes of it.
#[derive(Clone, PartialEq, Debug, Default)]
struct Fold {
    version: u64,
    on_hand: i64,
    reserved: i64,
    last_seq: u64,
    /// How many messages are dead letters: the one that failed, and all later ones.
    dead_letters: u64,
}

impl Fold {
    fn value(&self) -> Value {
        json!({ "on_hand": self.on_hand, "reserved": self.reserved, "sold": 0 })
    }

    fn apply(&mut self, seq: u64, message: Option<&EventMessage>) {
        let fits = message.is_some_and(|message| message.version <= self.version + 1);
        if self.dead_letters > 0 || !fits {
            self.dead_letters += 1;
            return;
        }
        let Some(message) = message.filter(|message| message.version == self.version + 1) else { return };
        for event in &message.events {
            let qty = event.payload["qty"].as_i64().expect("a quantity");
            if event.kind.as_str() == "stock_added" {
                self.on_hand += qty;
            } else {
                (self.on_hand, self.reserved) = (self.on_hand - qty, self.reserved + qty);
            }
        }
        (self.version, self.last_seq) = (message.last_version(), seq);
    }
}

#[derive(Clone, Debug)]
struct World {
    harness: Harness<Projection>,
    upstream: Upstream,
    in_flight: Vec<Sent>,
    fail_commit: Option<Committed>,
    /// The last version that the producer assigned, by source.
    versions: BTreeMap<usize, u64>,
    last: BTreeMap<usize, EventMessage>,
}

impl World {
    fn new() -> Self {
        Self {
            harness: Harness::new(config(STOCK)),
            upstream: Upstream::new(),
            in_flight: Vec::new(),
            fail_commit: None,
            versions: BTreeMap::new(),
            last: BTreeMap::new(),
        }
    }

    fn turn(&mut self, inputs: Vec<Input>) {
        let outputs = match self.fail_commit.take() {
            Some(landed) => self.harness.turn_without_response(landed, inputs),
            None => self.harness.turn(inputs),
        };
        self.in_flight.extend(perform(&mut self.upstream, outputs));
        self.check_guarantees();
    }

    fn check_guarantees(&self) {
        let until = checkpoint(&self.harness);
        let mut folds = vec![Fold::default(); SOURCES.len()];
        for (seq, stored) in self.upstream.messages.range(..=until) {
            let subject = |(tenant_id, article)| {
                message(tenant_id, article, 1, vec![added(1)]).route().subject().to_string()
            };
            let at = SOURCES.iter().position(|source| subject(*source) == stored.subject).expect("a source");
            let decoded = EventMessage::decode(&stored.subject, &stored.headers, &stored.payload, "test");
            folds[at].apply(*seq, decoded.ok().as_ref());
        }
        for ((tenant_id, article), fold) in SOURCES.into_iter().zip(&folds) {
            let row_found = row(&self.harness, STOCK, tenant_id, article);
            let expected = (fold.version > 0).then(|| (fold.last_seq, fold.value()));
            assert_eq!(
                row_found.map(|row| (row.seq, row.value)),
                expected,
                "INV-PRJ-2: {tenant_id} {article} at {until}"
            );
            let key = keys::view_source(
                &tenant(tenant_id),
                &name(STOCK),
                &name("stock"),
                &article.parse().expect("an id"),
            );
            let applied = self.harness.store.row(Table::ViewSource, &key).and_then(keys::parse_position);
            assert_eq!(applied.unwrap_or(0), fold.version, "INV-PRJ-3: {tenant_id} {article}");
        }
        let expected_count: u64 = folds.iter().map(|fold| fold.dead_letters).sum();
        let stored_count: u64 = blocked_keys(&self.harness).iter().map(|key| key.messages).sum();
        assert_eq!(stored_count, expected_count, "INV-DEAD-1");
        let acked = self.upstream.settled.keys().next_back().copied().unwrap_or_default();
        assert!(acked <= until, "INV-CONSUMER-1: {acked} is acked, {until} durable");
    }

    fn next(&mut self, source: usize, events: Vec<Event>) -> EventMessage {
        let version = self.versions.entry(source).or_default();
        let (tenant_id, article) = SOURCES[source];
        let next = message(tenant_id, article, *version + 1, events);
        *version = next.last_version();
        next
    }

    fn apply(&mut self, op: &Op) {
        match op {
            Op::Next { source, events } => {
                let events = events.iter().map(|qty| if *qty > 2 { reserved(*qty) } else { added(*qty) });
                // The first event of an article makes its row.
                let first = (!self.versions.contains_key(source)).then(|| added(9));
                let next = self.next(*source, first.into_iter().chain(events).collect());
                store(&mut self.upstream, &next);
                self.last.insert(*source, next);
            }
            Op::Again { source } => {
                if let Some(last) = self.last.get(source) {
                    store(&mut self.upstream, last);
                }
            }
            Op::Gap { source } => drop(self.next(*source, vec![added(9)])),
            Op::Garbage { source } => {
                let (tenant_id, article) = SOURCES[*source];
                let subject = message(tenant_id, article, 1, vec![added(1)]).route().subject();
                self.upstream.store(subject.as_str(), Headers::default(), "{");
            }
            Op::Serve => self.in_flight.extend(self.upstream.serve().map(Sent::Message)),
            Op::Redeliver => self.in_flight.extend(self.upstream.redeliver().map(Sent::Message)),
            Op::Arrive { nth, again } => {
                if !self.in_flight.is_empty() {
                    // Mostly in the order of sending. With random order only, the consumer would never make progress.
                    let at = nth.index(self.in_flight.len() + 4).saturating_sub(4);
                    let arrived = if *again { self.in_flight[at].clone() } else { self.in_flight.remove(at) };
                    self.turn(vec![sent(STOCK, arrived)]);
                }
            }
            Op::ArriveAll => {
                let arrived = std::mem::take(&mut self.in_flight);
                self.turn(arrived.into_iter().map(|arrived| sent(STOCK, arrived)).collect());
            }
            Op::Lose { nth } => {
                if !self.in_flight.is_empty() {
                    self.in_flight.remove(nth.index(self.in_flight.len()));
                }
            }
            Op::RollBack => self.upstream.roll_back(),
            Op::Wait { ms } => {
                let outputs = self.harness.advance(*ms);
                self.in_flight.extend(perform(&mut self.upstream, outputs));
            }
            Op::Crash => self.harness.crash(),
            Op::FailCommit { landed } => self.fail_commit = Some(*landed),
        }
        self.check_guarantees();
    }

    /// Ends all faults, and checks that every stored message is applied or a dead letter.
    fn heal(&mut self) {
        self.fail_commit = None;
        self.harness.crash();
        self.in_flight.clear();
        bind(&mut self.harness, &mut self.upstream, STOCK);
        while let Some(delivery) = self.upstream.serve() {
            self.turn(vec![sent(STOCK, Sent::Message(delivery))]);
            for sent_back in std::mem::take(&mut self.in_flight) {
                self.turn(vec![sent(STOCK, sent_back)]);
            }
        }
        let last = self.upstream.messages.keys().next_back().copied().unwrap_or_default();
        assert_eq!(checkpoint(&self.harness), last, "something was never applied");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_view_is_the_fold_of_the_stream_up_to_its_checkpoint(ops in prop::collection::vec(op(), 1..100)) {
        let mut world = World::new();
        ops.iter().for_each(|op| world.apply(op));
        world.heal();
    }
}
