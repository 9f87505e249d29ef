//! Random faults of network, NATS server, services, store and clock: for every order, exactly the same is done as
//! without faults.

use super::{Committed, Input, Output, Sent, Source, World, pause, saga_request, sent};
use crate::saga::{Dispatch, Verb};
use proptest::prelude::*;
use proptest::sample::Index;

const ORDERS: [(&str, &str); 4] =
    [("acme", "o-1"), ("acme", "o-broke"), ("globex", "o-1"), ("", "o-soldout")];

#[derive(Clone, Debug)]
enum Op {
    Place {
        order: usize,
    },
    /// A request is carried out or lost, and its response is on its way.
    Perform {
        nth: Index,
        lost: bool,
    },
    /// A message on its way arrives. It may arrive again later.
    Arrive {
        nth: Index,
        duplicate: bool,
    },
    Lose {
        nth: Index,
    },
    Serve {
        source: usize,
    },
    Redeliver {
        source: usize,
    },
    RollBack {
        source: usize,
    },
    Wait {
        ms: u64,
    },
    Pause {
        order: usize,
    },
    Resume {
        order: usize,
    },
    Crash,
    FailCommit {
        landed: Committed,
    },
}

fn op() -> impl Strategy<Value = Op> {
    let landed = prop::sample::select(vec![Committed::Yes, Committed::No]);
    let ms = prop::sample::select(vec![100, 1_000, 5_000]);
    let source = || 0..Source::ALL.len();
    prop_oneof![
        3 => (0..ORDERS.len()).prop_map(|order| Op::Place { order }),
        20 => (any::<Index>(), prop::bool::weighted(0.1)).prop_map(|(nth, lost)| Op::Perform { nth, lost }),
        20 => (any::<Index>(), prop::bool::weighted(0.05)).prop_map(|(nth, duplicate)| Op::Arrive { nth, duplicate }),
        2 => any::<Index>().prop_map(|nth| Op::Lose { nth }),
        14 => source().prop_map(|source| Op::Serve { source }),
        1 => source().prop_map(|source| Op::Redeliver { source }),
        1 => source().prop_map(|source| Op::RollBack { source }),
        5 => ms.prop_map(|ms| Op::Wait { ms }),
        1 => (0..ORDERS.len()).prop_map(|order| Op::Pause { order }),
        2 => (0..ORDERS.len()).prop_map(|order| Op::Resume { order }),
        1 => Just(Op::Crash),
        1 => landed.prop_map(|landed| Op::FailCommit { landed }),
    ]
}

#[derive(Clone, Debug)]
struct Faulty {
    world: World,
    requests: Vec<Output>,
    on_network: Vec<Input>,
    fail_commit: Option<Committed>,
}

impl Faulty {
    fn turn(&mut self, inputs: Vec<Input>) {
        let outputs = match self.fail_commit.take() {
            Some(landed) => self.world.harness.turn_without_response(landed, inputs),
            None => self.world.harness.turn(inputs),
        };
        self.requests.extend(outputs);
    }

    /// Mostly in the order of sending: if everything arrives out of order, consumers make no progress.
    fn index(nth: Index, len: usize) -> usize {
        nth.index(len + 4).saturating_sub(4)
    }

    fn apply(&mut self, op: &Op) {
        match op {
            Op::Place { order } => {
                let (tenant_id, order) = ORDERS[*order];
                self.world.place_order(tenant_id, order);
            }
            Op::Perform { nth, lost } => {
                if !self.requests.is_empty() {
                    let output = self.requests.remove(Self::index(*nth, self.requests.len()));
                    if !lost {
                        self.on_network.extend(self.world.perform(output));
                    }
                }
            }
            Op::Arrive { nth, duplicate } => {
                if !self.on_network.is_empty() {
                    let at = Self::index(*nth, self.on_network.len());
                    let input =
                        if *duplicate { self.on_network[at].clone() } else { self.on_network.remove(at) };
                    self.turn(vec![input]);
                }
            }
            Op::Lose { nth } => {
                if !self.on_network.is_empty() {
                    self.on_network.remove(nth.index(self.on_network.len()));
                }
            }
            Op::Serve { source } => {
                let source = Source::ALL[*source];
                let served = self.world.stream(source).serve();
                self.on_network.extend(served.map(|message| sent(source, Sent::Message(message))));
            }
            Op::Redeliver { source } => {
                let source = Source::ALL[*source];
                let served = self.world.stream(source).redeliver();
                self.on_network.extend(served.map(|message| sent(source, Sent::Message(message))));
            }
            Op::RollBack { source } => self.world.stream(Source::ALL[*source]).roll_back(),
            Op::Wait { ms } => {
                let outputs = self.world.harness.advance(*ms);
                self.requests.extend(outputs);
            }
            Op::Pause { order } => self.operate_saga(*order, pause()),
            Op::Resume { order } => self.operate_saga(*order, Verb::Resume),
            Op::Crash => self.world.harness.crash(),
            Op::FailCommit { landed } => self.fail_commit = Some(*landed),
        }
    }

    fn operate_saga(&mut self, order: usize, verb: Verb) {
        let (tenant_id, order) = ORDERS[order];
        self.turn(vec![saga_request(0, tenant_id, order, verb)]);
    }

    /// There are no further faults. Messages that are still on their way are lost.
    fn heal(mut self) -> World {
        self.world.harness.crash();
        self.world.run();
        for (tenant_id, order) in ORDERS {
            // An order that was not started or has finished cannot be resumed.
            drop(self.world.operate_saga(tenant_id, order, Verb::Resume));
        }
        for _ in 0..20 {
            let outputs = self.world.harness.advance(6_000);
            self.world.deliver_all(outputs);
        }
        self.world
    }
}

/// What was done, without receipts: a receipt without a response needs manual action.
fn done(world: &World, order: &str) -> Vec<String> {
    let log = world.services.log_of(order).into_iter().filter(|entry| *entry != "send_receipt");
    log.map(str::to_owned).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn faults_do_not_change_what_is_done(
        ops in prop::collection::vec(op(), 1..250),
        dispatch in prop::sample::select(vec![Dispatch::Broker, Dispatch::Commit]),
    ) {
        let mut clean = World::bound();
        let placed = ops.iter().filter_map(|op| if let Op::Place { order } = op { Some(*order) } else { None });
        for order in placed {
            clean.place_order(ORDERS[order].0, ORDERS[order].1);
        }
        clean.run();
        let mut world = Faulty {
            world: World::bound_with(dispatch),
            requests: Vec::new(),
            on_network: Vec::new(),
            fail_commit: None,
        };
        ops.iter().for_each(|op| world.apply(op));
        let healed = world.heal();
        for (tenant_id, order) in ORDERS {
            let name = format!("{tenant_id}/{order}");
            prop_assert_eq!(done(&healed, &name), done(&clean, &name), "INV-ONCE-1, INV-LIVE-1: {}", name);
            prop_assert_eq!(healed.status(tenant_id, order), clean.status(tenant_id, order));
            let receipts = healed.services.log_of(&name).iter().filter(|entry| **entry == "send_receipt").count();
            prop_assert!(receipts <= 1, "INV-EFF-5");
        }
        let runner = healed.harness.machine();
        let remaining = (runner.outbox().depth(), runner.effects().open(), runner.dead_letters().message_count());
        prop_assert_eq!(remaining, (0, 0, 0));
    }
}
