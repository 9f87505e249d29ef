//! A small exhaustive search. Machines are plain values, so a test can try every order of a few actions.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Visits every world that at most `depth` actions from `start` can reach, each once, and returns their number.
///
/// Two worlds are the same if their `Debug` output is the same.
///
/// # Panics
/// When `step` panics; the message lists the actions that led there.
pub fn explore<W: Clone + Debug, A: Clone + Debug>(
    start: W,
    depth: usize,
    actions: impl Fn(&W) -> Vec<A>,
    step: impl Fn(&mut W, &A),
) -> usize {
    let mut seen = BTreeSet::from([fingerprint(&start)]);
    let mut frontier = vec![(start, Vec::new())];
    for _ in 0..depth {
        let mut next = Vec::new();
        for (world, path) in frontier {
            for action in actions(&world) {
                let mut world = world.clone();
                let mut path: Vec<A> = path.clone();
                path.push(action.clone());

                let stepped = catch_unwind(AssertUnwindSafe(|| step(&mut world, &action)));
                assert!(stepped.is_ok(), "the step above failed after {path:?}");
                if seen.insert(fingerprint(&world)) {
                    next.push((world, path));
                }
            }
        }
        frontier = next;
    }
    seen.len()
}

fn fingerprint(world: &impl Debug) -> u64 {
    let mut hasher = DefaultHasher::new();
    format!("{world:?}").hash(&mut hasher);
    hasher.finish()
}

#[test]
fn every_world_is_visited_once() {
    // Two counters from zero to three make sixteen worlds, in whatever order the actions happen.
    let actions = |world: &(u8, u8)| if *world == (3, 3) { vec![] } else { vec![0, 1] };
    let step = |world: &mut (u8, u8), action: &i32| {
        if *action == 0 {
            world.0 = (world.0 + 1).min(3);
        } else {
            world.1 = (world.1 + 1).min(3);
        }
    };
    assert_eq!(explore((0, 0), 6, actions, step), 16);
    assert_eq!(explore((0, 0), 1, actions, step), 3);
}

#[test]
#[should_panic(expected = "after [1, 1]")]
fn a_failing_step_is_reported_with_the_actions_before_it() {
    explore(
        0,
        5,
        |_| vec![1],
        |world, action| {
            *world += action;
            assert!(*world < 2, "two is too many");
        },
    );
}
