//! A child begins with the rows that its parent has at the split.

use super::{Active, MemoryStore, Standby, World, WriteBatch, apply, puts, rows};
use crate::Config;
use crate::follower::{Follower, Saved, Step};
use crate::position::Position;
use crate::presence::Replicas;
use crate::split::Split;
use crate::testkit::MemoryStream;
use cloudlysis_machine::store::memory::Rows;

const CHILD: &str = "child";

impl World {
    /// Splits the partition, and lets its next owner write and copy much. Returns that, and the rows that the child must have.
    fn split(&mut self) -> (Active, Rows) {
        let mut parent = self.owner();
        let mut child = parent.store.clone();
        [puts("kept", 1), puts("given", 20)]
            .iter()
            .for_each(|batch| apply(&mut child, batch).expect("applied"));

        assert!(parent.owner.can_split(self.now, &Replicas::new(parent.process)));
        let split = Split::new(1, CHILD.to_owned(), &puts("given", 20));
        parent.owner.split(puts("kept", 1), &split, &mut parent.store).expect("written");
        self.confirm(&mut parent).expect("it is the owner");

        let mut standby = self.standby(MemoryStore::default());
        let mut next = self.follow(&mut standby, 2_000).expect("a split is also a release");
        assert!(!next.owner.can_split(self.now, &Replicas::new(next.process)), "one at a time");
        self.turn(&mut next, &puts("later", 200));
        self.maintain(&mut next, 60_000);
        (next, rows(&child))
    }

    /// An empty replica of the child that has read the parent, unless the split is no longer there.
    fn child_replica(&mut self) -> Option<Standby> {
        let follower =
            |now, config| Follower::new(now, Config { child: Some(CHILD.to_owned()), ..config }, None, None);
        let mut standby = self.standby_with(MemoryStore::default(), follower);

        for _ in 0..200 {
            match standby.follower.next(self.now, &standby.replicas) {
                Step::Send(request) => {
                    standby.follower.on_response(self.now, self.stream.perform(request, 0))
                }
                Step::WaitUntil(at) => self.now = at,
                Step::Clear => standby.store.rows.clear(),
                Step::Save if standby.follower.save(&mut standby.store) == Ok(Saved::Child) => {
                    return Some(standby);
                }
                Step::Save => {}
                Step::Claimed(_) => panic!("it has claimed the parent"),
            }
        }
        None
    }
}

#[test]
pub(super) fn all_replicas_of_a_child_begin_with_the_rows_at_the_split() {
    let mut world = World::default();
    let (_, expected) = world.split();
    let replicas = [(); 2].map(|()| world.child_replica().expect("INV-SPLIT-2"));

    // Only the first one claims an empty journal. The second one continues it, although it has no copy.
    world.stream = MemoryStream::default();
    for (Standby { store, .. }, term) in replicas.into_iter().zip(1..) {
        assert_eq!(rows(&store), expected, "INV-SPLIT-1");
        let position = Position::read(&store).expect("readable");
        let follower =
            |now, config| Follower::new(now, Config { journal: CHILD.to_owned(), ..config }, position, None);

        let mut standby = world.standby_with(store, follower);
        let active = world.follow(&mut standby, 10_000).expect("it claims");
        assert_eq!((active.owner.position().term, rows(&active.store)), (term, expected.clone()));
    }
}

#[test]
pub(super) fn a_parent_purges_only_after_the_end_of_its_split() {
    let mut world = World::default();
    let (mut parent, _) = world.split();
    assert!(world.child_replica().is_some(), "INV-SPLIT-2");

    let mut batch = WriteBatch::default();
    Split::stage_end(&mut batch);
    world.turn(&mut parent, &batch);
    world.maintain(&mut parent, 2_000);
    assert!(world.child_replica().is_none());
}
