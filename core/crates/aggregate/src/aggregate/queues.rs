//! The commands of each aggregate: the one that is processed now, and those that wait behind it.
//!
//! An aggregate has a queue only while it has commands. The limits of INV-AGG-4 are checked before a command is added.

use super::{AggregateKey, CurrentCommand, PendingCommand};
use std::collections::{BTreeMap, VecDeque};

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct CommandQueue {
    pub(super) waiting: VecDeque<PendingCommand>,
    /// The next command waits for the time slice of its tenant.
    pub(super) waits_for_slice: bool,
    pub(super) current: Option<CurrentCommand>,
}

impl CommandQueue {
    /// The number of commands, including the current one.
    pub(super) fn len(&self) -> usize {
        self.waiting.len() + usize::from(self.current.is_some())
    }
}

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct CommandQueues(BTreeMap<AggregateKey, CommandQueue>);

impl CommandQueues {
    /// The command that an aggregate is processing.
    pub(super) fn current(&self, key: &AggregateKey) -> Option<&CurrentCommand> {
        self.0.get(key)?.current.as_ref()
    }

    pub(super) fn current_mut(&mut self, key: &AggregateKey) -> Option<&mut CurrentCommand> {
        self.0.get_mut(key)?.current.as_mut()
    }

    pub(super) fn take_current(&mut self, key: &AggregateKey) -> Option<CurrentCommand> {
        self.0.get_mut(key)?.current.take()
    }

    /// The number of commands of an aggregate, including the current one.
    pub(super) fn len_of(&self, key: &AggregateKey) -> usize {
        self.0.get(key).map_or(0, CommandQueue::len)
    }

    pub(super) fn get_mut(&mut self, key: &AggregateKey) -> Option<&mut CommandQueue> {
        self.0.get_mut(key)
    }

    pub(super) fn get_or_create(&mut self, key: AggregateKey) -> &mut CommandQueue {
        self.0.entry(key).or_default()
    }

    pub(super) fn remove(&mut self, key: &AggregateKey) {
        self.0.remove(key);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&AggregateKey, &CommandQueue)> {
        self.0.iter()
    }
}
