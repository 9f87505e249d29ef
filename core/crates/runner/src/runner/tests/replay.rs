//! Replay: an operator has old events delivered again to a saga.

use super::retention::{RETENTION_MS, pass, shipped};
use super::{Config, Dispatch, Operation, OperationResult, Source, Status, World, config, order_events};
use crate::runner::Input;
use crate::runner::operate::Replay;
use crate::saga::ReplayCounts;
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::wire::envelope::EventMessage;
use serde_json::json;
use std::collections::BTreeMap;

/// Starts when an order is shipped.
const LATE: &str = "
saga: odd
correlate: { order.order_placed: event.aggregate_id, order.order_shipped: event.aggregate_id }
starts_on: [order.order_shipped]
on_event:
  order.order_placed: { set: { placed: 1 } }
  order.order_shipped: { set: { shipped: 1 } }
";

/// Starts when an order is placed.
const EARLY: &str = "
saga: odd
correlate: { order.order_placed: event.aggregate_id, order.order_shipped: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { set: { placed: 1 } }
  order.order_shipped: { set: { shipped: 2 } }
";

pub(super) struct Options {
    pub(super) saga: &'static str,
    pub(super) may_repeat: bool,
    pub(super) dry_run: bool,
}

impl World {
    /// Replays the first message of an order.
    fn replay(&mut self, stream_seq: u64, order: &str, options: &Options) -> Option<ReplayCounts> {
        self.replay_message(stream_seq, order_events("acme", order, 1, &["order_placed"]), options)
    }

    pub(super) fn replay_message(
        &mut self,
        stream_seq: u64,
        message: EventMessage,
        options: &Options,
    ) -> Option<ReplayCounts> {
        let Options { saga, may_repeat, dry_run } = *options;
        let replay = Replay {
            saga: saga.parse().expect("a name"),
            message,
            stream_seq,
            may_repeat,
            dry_run,
            reason: Reason::parse("it began too late").expect("a reason"),
        };
        let operation = Box::new(Operation::Replay(Box::new(replay)));
        match self.request(|ticket| Input::OperatorRequest { ticket, operation }) {
            Ok(OperationResult::Replay(replayed)) => replayed,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
pub(super) fn the_first_saga_of_an_application_ignores_old_events() {
    let mut world = World::new(Config { sagas: BTreeMap::new(), ..config() });
    world.place_order("acme", "o-1");
    world.run();
    let mut world = world.restarted_with(EARLY);
    world.place_order("acme", "o-2");
    world.run();
    assert_eq!(world.instance("odd", "acme", "o-1"), None);
    assert!(world.instance("odd", "acme", "o-2").is_some());
}

#[test]
pub(super) fn a_replayed_event_starts_an_instance_once() {
    let mut world = World::with_odd_saga(LATE);
    world.place_order("acme", "o-1");
    world.run();
    assert_eq!(world.instance("odd", "acme", "o-1"), None);
    let mut world = world.restarted_with(EARLY);
    let options = |dry_run| Options { saga: "odd", may_repeat: false, dry_run };
    let begun = ReplayCounts { begun: 1, ..ReplayCounts::default() };
    assert_eq!(world.replay(1, "o-1", &options(true)), Some(begun));
    assert_eq!(world.instance("odd", "acme", "o-1"), None, "a dry run changes nothing");
    assert_eq!(world.replay(1, "o-1", &options(false)), Some(begun));
    let state = |world: &World| world.instance("odd", "acme", "o-1").map(|instance| instance.state);
    assert_eq!(state(&world), Some(json!({ "placed": 1 })));
    assert_eq!(
        world.replay(1, "o-1", &options(false)),
        Some(ReplayCounts { known: 1, ..ReplayCounts::default() })
    );
    let other = Options { saga: "checkout", ..options(false) };
    assert_eq!(world.replay(1, "o-1", &other), Some(ReplayCounts::default()), "no other saga is concerned");
    assert_eq!(world.replay(2, "o-2", &options(false)), None, "that has yet to come, by itself");
}

/// A replayed event must not overtake a blocked one.
#[test]
pub(super) fn a_blocked_subject_stays_blocked_in_a_replay() {
    let mut world = World::with_odd_saga(LATE);
    world.place_order("acme", "o-1");
    let subject = order_events("acme", "o-1", 1, &[]).route().subject();
    world.stream(Source::Events).store(subject.as_str(), Default::default(), b"no event".to_vec());
    world.run();
    let mut world = world.restarted_with(EARLY);
    let options = Options { saga: "odd", may_repeat: false, dry_run: false };
    let held_back = ReplayCounts { held_back: 1, ..ReplayCounts::default() };
    assert_eq!(world.replay(1, "o-1", &options), Some(held_back), "INV-DEAD-1");
    assert_eq!(world.instance("odd", "acme", "o-1"), None);
    world.discard_all();
    assert_eq!(world.replay(1, "o-1", &options), Some(ReplayCounts { begun: 1, ..ReplayCounts::default() }));
}

#[test]
fn an_event_that_cannot_be_correlated_is_only_counted() {
    let mut world = World::with_odd_saga(LATE);
    world.place_order("acme", "o-1");
    world.run();
    let mut world =
        world.restarted_with(&EARLY.replace("placed: event.aggregate_id", "placed: event.version"));
    let options = Options { saga: "odd", may_repeat: false, dry_run: false };
    assert_eq!(
        world.replay(1, "o-1", &options),
        Some(ReplayCounts { unreadable: 1, ..ReplayCounts::default() })
    );
}

#[test]
pub(super) fn a_removed_instance_does_not_start_again() {
    let mut world = shipped(Dispatch::Commit);
    let options = |may_repeat| Options { saga: "checkout", may_repeat, dry_run: false };
    assert_eq!(
        world.replay(1, "o-1", &options(true)),
        Some(ReplayCounts { ended: 1, ..ReplayCounts::default() })
    );
    pass(&mut world, 2 * RETENTION_MS);
    assert_eq!(world.status("acme", "o-1"), None, "it is forgotten");
    let forgotten = ReplayCounts { forgotten: 1, ..ReplayCounts::default() };
    assert_eq!(world.replay(1, "o-1", &options(false)), Some(forgotten), "INV-SAGA-10");
    world.place_order("acme", "o-2");
    world.run();
    assert_eq!(
        world.replay(2, "o-2", &options(false)),
        Some(ReplayCounts { ended: 1, ..ReplayCounts::default() })
    );
    let (calls, done) = (world.services.calls, world.services.log.clone());
    assert_eq!(
        world.replay(1, "o-1", &options(true)),
        Some(ReplayCounts { begun: 1, ..ReplayCounts::default() })
    );
    assert_eq!(world.status("acme", "o-1"), Some(Status::Completed));
    assert!(world.services.calls > calls, "it was said that it may");
    assert_eq!(world.services.log, done, "under the ids of before: who still knows them does nothing again");
}
