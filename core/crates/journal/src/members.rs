//! How identical runners share partitions. Each announces its roles, and all derive the same plan from what they hear.
//!
//! - If fewer than `COPIES` runners have a partition, those with the fewest partitions follow it.
//! - If a runner owns two more than another one, that one follows a partition of it. When it is a standby, the owner hands over.
//! - If more than `COPIES` runners are current, the standby with the most partitions removes its store.
//! - No owner hands over for balance while a runner of an earlier release is present, which could not read all its rows.
//! - An owner that cannot work hands over at once, if a standby can. It gets no further partitions.
//!
//! There is no coordinator. Runners that disagree only lose time: the journal decides who owns a partition.
//!
//! Limit: `MEMBERS_MAX` runners. Further ones are ignored.

use crate::message::ProcessId;
use crate::presence::{PRESENCE_MS, Role, SILENCE_MS};
use cloudlysis_machine::{CollectTree, Mono};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The runners that have the store of a partition: its owner, and two standbys.
pub const COPIES: usize = 3;
/// A runner that is away keeps its place for this time, so that a restart moves no stores.
pub const AWAY_MS: u64 = 300_000;
const MEMBERS_MAX: usize = 1_024;
/// It grows with each release that writes rows which the one before cannot read.
pub const ROW_FORMAT: u8 = 1;

/// What a runner says about itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Member {
    pub process: ProcessId,
    /// Its role in each partition of which it has a store.
    pub roles: BTreeMap<u32, Role>,
    /// It has no node for the commands of its sagas.
    #[serde(default)]
    pub cannot_work: bool,
    /// The [`ROW_FORMAT`] of its release.
    #[serde(default)]
    pub row_format: u8,
}

impl Member {
    #[must_use]
    pub fn owned(&self) -> usize {
        self.roles.values().filter(|role| **role == Role::Owner).count()
    }

    fn is(&self, role: Role, partition: u32) -> bool {
        self.roles.get(&partition) == Some(&role)
    }

    fn is_current(&self, partition: u32) -> bool {
        self.is(Role::Owner, partition) || self.is(Role::Standby, partition)
    }
}

/// What one runner does next.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NextMoves {
    pub follow: BTreeSet<u32>,
    pub remove: BTreeSet<u32>,
    pub hand_over: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Members {
    own: ProcessId,
    /// Each runner with the time at which it was last heard. This one is among them.
    heard: BTreeMap<ProcessId, (Mono, Member)>,
    /// When a runner last began to be present.
    joined_at: Mono,
    /// Since when this runner has been present.
    listening_since: Mono,
}

/// A partition that an owner gives to another runner.
struct Move<'m> {
    partition: u32,
    from: &'m Member,
    to: &'m Member,
}

impl Members {
    #[must_use]
    pub const fn new(own: ProcessId) -> Self {
        Self { own, heard: BTreeMap::new(), joined_at: Mono::ZERO, listening_since: Mono::ZERO }
    }

    pub fn hear(&mut self, now: Mono, member: Member) {
        self.heard.retain(|_, (at, _)| now.ms_since(*at) < AWAY_MS);
        let last = self.heard.get(&member.process).map(|(at, _)| *at);
        if last.is_none() && self.heard.len() >= MEMBERS_MAX {
            return;
        }

        if last.is_none_or(|at| now.ms_since(at) >= SILENCE_MS) {
            self.joined_at = now;
            self.listening_since = if member.process == self.own { now } else { self.listening_since };
        }
        self.heard.insert(member.process, (now, member));
    }

    fn present(&self, now: Mono) -> impl Iterator<Item = &Member> {
        self.heard.values().filter(move |(at, _)| now.ms_since(*at) < SILENCE_MS).map(|(_, member)| member)
    }

    /// The partitions of which a present runner has a store.
    pub fn partitions(&self, now: Mono) -> impl Iterator<Item = u32> {
        self.present(now).flat_map(|member| member.roles.keys().copied())
    }

    #[must_use]
    pub fn has_standby(&self, now: Mono, partition: u32) -> bool {
        self.present(now).any(|member| member.is(Role::Standby, partition))
    }

    /// A partition that this runner gives up, because it cannot work and one of the standbys can.
    #[must_use]
    pub fn to_give_up(&self, now: Mono, own: &Member) -> Option<u32> {
        let has_successor = |partition: &u32| {
            self.present(now).any(|other| other.is(Role::Standby, *partition) && !other.cannot_work)
        };
        let owned = own.roles.keys().copied().filter(|partition| own.is(Role::Owner, *partition));
        owned.filter(|_| own.cannot_work).find(has_successor)
    }

    /// Whether no runner has come or gone for this time.
    fn is_stable(&self, now: Mono, ms: u64) -> bool {
        let has_left = |(at, _): &(Mono, Member)| (SILENCE_MS..SILENCE_MS + ms).contains(&now.ms_since(*at));
        now.ms_since(self.joined_at) >= ms && !self.heard.values().any(has_left)
    }

    /// The plan for this runner, which now has the roles `own`. `None` until it has listened long enough to know the others.
    /// Partitions move only when no runner has come or gone for `stable_ms`.
    #[must_use]
    pub fn plan(
        &self,
        now: Mono,
        own: &Member,
        partitions: &BTreeSet<u32>,
        stable_ms: u64,
    ) -> Option<NextMoves> {
        let hears_itself = self.present(now).any(|member| member.process == self.own);
        if !hears_itself || now.ms_since(self.listening_since) <= PRESENCE_MS {
            return None;
        }

        let present = Vec::from_iter(
            self.present(now).map(|member| if member.process == self.own { own } else { member }),
        );
        let mut plan =
            NextMoves { follow: self.missing_copies(now, &present, partitions), ..NextMoves::default() };
        if !self.is_stable(now, stable_ms) {
            return Some(plan);
        }

        // Any standby can claim a partition that is handed over.
        let can_all_read = present.iter().all(|member| member.row_format >= own.row_format);
        let may_hand_over = can_all_read && all_have_owners(&present);

        let moves = moves(&present, partitions);
        for Move { partition, from, to } in &moves {
            if to.process == self.own && !own.roles.contains_key(partition) {
                plan.follow.insert(*partition);
            }
            if from.process == self.own && to.is(Role::Standby, *partition) && may_hand_over {
                plan.hand_over = Some(*partition);
            }
        }

        let is_spare = |partition: &u32| spare_standby(&present, &moves, *partition) == Some(self.own);
        plan.remove = own.roles.keys().copied().filter(is_spare).collect_tree();
        Some(plan)
    }

    /// The partitions that this runner follows because they have too few copies.
    fn missing_copies(&self, now: Mono, present: &[&Member], partitions: &BTreeSet<u32>) -> BTreeSet<u32> {
        let mut stores = present
            .iter()
            .map(|member| (member.process, member.roles.len()))
            .collect_tree::<BTreeMap<_, _>>();
        let away = Vec::from_iter(self.heard.values().filter(|(at, _)| now.ms_since(*at) >= SILENCE_MS));
        let mut follow = BTreeSet::new();

        for &partition in partitions {
            let (with, mut without): (Vec<&Member>, Vec<&Member>) =
                present.iter().partition(|member| member.roles.contains_key(&partition));

            // Nobody waits for a runner if that leaves the partition without a standby.
            let can_wait = present.len() > COPIES && self.has_standby(now, partition);
            let awaited = away.iter().filter(|(_, member)| can_wait && member.is_current(partition)).count();

            without.sort_by_key(|member| (stores[&member.process], member.process));
            for member in without.into_iter().take(COPIES.saturating_sub(with.len() + awaited)) {
                *stores.entry(member.process).or_default() += 1;
                follow.extend((member.process == self.own).then_some(partition));
            }
        }
        follow
    }
}

/// While a partition changes its owner, the numbers of owned partitions are outdated.
fn all_have_owners(present: &[&Member]) -> bool {
    let has_owner = |partition: &u32| present.iter().any(|member| member.is(Role::Owner, *partition));
    let mut roles = present.iter().flat_map(|member| &member.roles);
    roles.all(|(partition, role)| *role != Role::Standby || has_owner(partition))
}

/// Pairs the runners that own the most with those that own the fewest. Each pair moves one partition.
fn moves<'m>(present: &[&'m Member], partitions: &BTreeSet<u32>) -> Vec<Move<'m>> {
    let mut sorted = Vec::from_iter(present.iter().copied().filter(|member| !member.cannot_work));
    sorted.sort_by_key(|member| (member.owned(), member.process));

    let pairs = sorted.iter().rev().zip(&sorted).take_while(|(from, to)| from.owned() >= to.owned() + 2);
    let choose = |(&from, &to): (&&'m Member, &&'m Member)| {
        let owned = partitions.iter().copied().filter(|partition| from.is(Role::Owner, *partition));
        let readiness =
            |partition: &u32| (to.is(Role::Standby, *partition), to.is(Role::Loading, *partition));
        Some(Move { partition: owned.max_by_key(readiness)?, from, to })
    };
    pairs.filter_map(choose).collect()
}

/// The standby that a partition does not need.
fn spare_standby(present: &[&Member], moves: &[Move<'_>], partition: u32) -> Option<ProcessId> {
    if present.iter().filter(|member| member.is_current(partition)).count() <= COPIES {
        return None;
    }

    let is_next_owner =
        |member: &Member| moves.iter().any(|next| next.partition == partition && next.to == member);
    let standbys =
        present.iter().filter(|member| member.is(Role::Standby, partition) && !is_next_owner(member));
    standbys.min_by_key(|member| (Reverse(member.roles.len()), member.process)).map(|member| member.process)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    const STABLE_MS: u64 = 2_000;

    #[derive(Default)]
    struct Runners {
        now: Mono,
        partitions: BTreeSet<u32>,
        all: Vec<(Member, Members)>,
        started: u64,
        /// Handovers, and stores that were loaded or removed.
        changes: usize,
    }

    impl Runners {
        fn start(&mut self, stores: impl Iterator<Item = u32>) {
            self.started += 1;
            let process = ProcessId(self.started.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            let roles = stores.map(|partition| (partition, Role::Loading)).collect();
            self.all.push((
                Member { process, roles, cannot_work: false, row_format: ROW_FORMAT },
                Members::new(process),
            ));
        }

        /// All announce themselves and act. Loading takes one round, and the standby that owns the fewest claims first.
        fn round(&mut self) {
            self.now = self.now.plus_ms(PRESENCE_MS);
            let announced = Vec::from_iter(self.all.iter().map(|(member, _)| member.clone()));

            for (member, members) in &mut self.all {
                announced.iter().for_each(|other| members.hear(self.now, other.clone()));
                let plan = members.plan(self.now, member, &self.partitions, STABLE_MS).unwrap_or_default();
                self.changes += plan.follow.len() + plan.remove.len() + usize::from(plan.hand_over.is_some());

                member
                    .roles
                    .values_mut()
                    .filter(|role| **role == Role::Loading)
                    .for_each(|role| *role = Role::Standby);
                member.roles.extend(plan.follow.iter().map(|partition| (*partition, Role::Loading)));
                member.roles.extend(plan.hand_over.map(|partition| (partition, Role::Loading)));
                for partition in plan.remove {
                    assert_eq!(member.roles.remove(&partition), Some(Role::Standby));
                }
            }

            for &partition in &self.partitions {
                let current = self
                    .all
                    .iter_mut()
                    .map(|(member, _)| member)
                    .filter(|member| member.is_current(partition));
                let next = current.min_by_key(|member| (!member.is(Role::Owner, partition), member.owned()));
                next.into_iter().for_each(|member| member.roles.extend([(partition, Role::Owner)]));
            }
        }

        fn run(&mut self, ms: u64) {
            (0..ms / PRESENCE_MS).for_each(|_| self.round());
        }

        fn assert_balanced_and_quiet(&mut self) {
            let owned = Vec::from_iter(self.all.iter().map(|(member, _)| member.owned()));
            assert_eq!(owned.iter().sum::<usize>(), self.partitions.len());
            assert!(owned.iter().all(|one| owned.iter().all(|other| one.abs_diff(*other) <= 1)), "{owned:?}");

            for &partition in &self.partitions {
                let copies = self.all.iter().filter(|(member, _)| member.is_current(partition)).count();
                assert_eq!(copies, COPIES.min(self.all.len()));
            }

            self.changes = 0;
            self.run(5_000);
            assert_eq!(self.changes, 0);
        }
    }

    #[test]
    fn a_runner_of_an_earlier_release_gets_no_partition_of_a_later_one() {
        let mut runners = Runners { partitions: (0..4).collect(), ..Runners::default() };
        runners.start(0..0);
        runners.run(10_000);

        runners.start(0..0);
        runners.all[1].0.row_format = 0;
        runners.run(30_000);
        assert_eq!(runners.all[0].0.owned(), 4);

        runners.all[1].0.row_format = ROW_FORMAT;
        runners.run(30_000);
        runners.assert_balanced_and_quiet();
    }

    #[test]
    fn a_restart_moves_no_store() {
        let mut runners = Runners { partitions: (0..5).collect(), ..Runners::default() };
        (0..5).for_each(|_| runners.start(0..0));
        runners.run(30_000);
        runners.assert_balanced_and_quiet();

        let stores =
            |runners: &Runners| runners.all.iter().map(|(member, _)| member.roles.len()).sum::<usize>();
        let (stopped, _) = runners.all.remove(0);
        let others = stores(&runners);
        runners.run(60_000);
        assert_eq!(stores(&runners), others);

        runners.start(stopped.roles.into_keys());
        runners.run(30_000);
        runners.assert_balanced_and_quiet();
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn after_any_changes_the_runners_share_the_partitions_evenly(
            partitions in 1..12_u32,
            changes in vec((0..4_u8, 0..8_000_u64), 0..12),
        ) {
            let mut runners = Runners { partitions: (0..partitions).collect(), ..Runners::default() };
            runners.start(0..0);

            for (change, pause_ms) in changes {
                match change {
                    0 if runners.all.len() > 1 => drop(runners.all.remove(0)),
                    1 => runners.partitions.extend(u32::try_from(runners.partitions.len())),
                    _ => runners.start(0..0),
                }
                runners.run(pause_ms);
            }

            runners.run(AWAY_MS + 30_000);
            runners.assert_balanced_and_quiet();
        }
    }

    #[test]
    fn an_owner_that_cannot_work_hands_over_only_to_a_standby_that_can() {
        let member = |process, role, cannot_work| Member {
            process: ProcessId(process),
            roles: [(0, role), (1, role)].into(),
            cannot_work,
            row_format: ROW_FORMAT,
        };
        let decide = |own: &Member, other: &Member| {
            let mut members = Members::new(own.process);
            let mut now = Mono::ZERO;
            while now.ms_since(Mono::ZERO) <= SILENCE_MS + 2 * STABLE_MS {
                now = now.plus_ms(PRESENCE_MS);
                [own, other].into_iter().for_each(|member| members.hear(now, member.clone()));
            }
            let plan = members.plan(now, own, &[0, 1].into(), STABLE_MS).expect("a plan");
            (members.to_give_up(now, own).is_some(), plan.hand_over.is_some())
        };

        let [owner, idle_owner] = [false, true].map(|cannot_work| member(1, Role::Owner, cannot_work));
        let [standby, idle_standby] = [false, true].map(|cannot_work| member(2, Role::Standby, cannot_work));
        assert_eq!(decide(&idle_owner, &standby), (true, false));
        assert_eq!(decide(&idle_owner, &idle_standby), (false, false));
        assert_eq!(decide(&owner, &idle_standby), (false, false));
        assert_eq!(decide(&owner, &standby), (false, true));
    }
}
