//! The interface for code that keeps a copy of the rows outside the node.

use cloudlysis_core::projection::{Output, Projection};

/// Sees every turn of a projection node. It is called on the thread of the partition, so it must not wait.
pub trait RowObserver: std::fmt::Debug + Send + Sync {
    /// A turn was committed. Snapshots may have its rows already, but never those of a later turn.
    fn committed(&self, machine: &Projection, outputs: &[Output]);

    /// The machine was recovered or has halted. Rows may have changed without an output.
    fn recovered(&self);
}
