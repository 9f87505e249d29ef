//! What the owner of a partition does for its [splits](crate::journal::split).
//!
//! ```text
//! a request: the empty journal of a child ─► a replica of it is current ─► drain, split ─► the child has purged ─► end
//! ```
//!
//! Each step is found again in the layout and in the store, so any later owner continues.

use super::{Child, Layout, Request};
use crate::journal::split::Split;
use crate::placement::Tenants;
use crate::{ReadTxn, StoreError};

/// Each ownership has a new one. A split ends the ownership.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Splitter {
    partition: u32,
    tenants: Tenants,
    /// The child that still needs the journal of this partition.
    unfinished: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SplitStep {
    /// Remove the row of the last split, so that the journal can be purged again.
    End,
    /// Create the journal of a child. This is repeated until the layout has it.
    Request(Request),
}

impl Splitter {
    /// # Errors
    /// If the store cannot be read.
    pub fn recover(partition: u32, tenants: Tenants, txn: &dyn ReadTxn) -> Result<Self, StoreError> {
        Ok(Self { partition, tenants, unfinished: Split::unfinished(txn)?.map(|split| split.partition) })
    }

    /// The next step on the way to this many partitions.
    pub fn next(&mut self, layout: &Layout, partitions: usize) -> Option<SplitStep> {
        if let Some(child) = self.unfinished {
            let has_ended = layout.0.get(&child).is_some_and(|child| child.splits_from().is_none());
            return self.unfinished.take_if(|_| has_ended).map(|_| SplitStep::End);
        }

        let is_complete = layout.explains(self.partition, &self.tenants);
        let request = layout.grow_to(partitions)?;
        (is_complete && request.parent == self.partition).then_some(SplitStep::Request(request))
    }

    /// The child for which the partition must drain and split, if [`divide`](super::divide) allows it. `is_followed` says whether
    /// a replica of a partition is ready to take over.
    pub fn due(&self, layout: &Layout, is_followed: impl Fn(u32) -> bool) -> Option<Child> {
        let (partition, child) =
            layout.unfinished_child(self.partition).filter(|(number, _)| is_followed(*number))?;
        Some(Child { partition, journal: child.journal.clone(), tenants: child.origin.tenants.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Origin, Partition};
    use super::*;

    fn journal(origin: Origin, is_purged: bool) -> Partition {
        Partition { journal: "journal".to_owned(), origin, is_purged }
    }

    #[test]
    fn a_split_is_requested_waits_for_a_replica_and_ends_once() {
        let mut layout = Layout([(0, journal(Origin::default(), false))].into());
        let mut owner = Splitter { partition: 0, tenants: Tenants::All, unfinished: None };
        assert_eq!(owner.next(&layout, 1), None);
        let Some(SplitStep::Request(request)) = owner.next(&layout, 2) else { panic!("no request") };

        layout.0.insert(1, journal(request.origin(), false));
        assert_eq!(owner.next(&layout, 2), None);
        assert!(owner.due(&layout, |_| false).is_none());
        assert_eq!(owner.due(&layout, |partition| partition == 1).map(|child| child.partition), Some(1));

        let mut next_owner = Splitter { unfinished: Some(1), ..owner };
        assert_eq!(next_owner.next(&layout, 2), None);
        layout.0.insert(1, journal(request.origin(), true));
        assert_eq!(next_owner.next(&layout, 2), Some(SplitStep::End));
        assert_eq!(next_owner.next(&layout, 2), None);
    }

    #[test]
    fn nothing_is_requested_while_the_journal_of_a_child_is_missing() {
        let whole = Layout([(0, journal(Origin::default(), false))].into());
        let tenants = whole.halve(0).expect("a request").origin().tenants;

        assert_eq!(Splitter { partition: 0, tenants, unfinished: None }.next(&whole, 2), None);
    }
}
