//! Reads pages of committed rows from snapshots, without the machine.

use cloudlysis_core::{Halt, ReadTxn, StoreError};
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_io_nats::task;
use cloudlysis_process::admin_error::AdminError;
use serde::{Deserialize, Serialize};

/// The default and the maximum number of items in a page of a list.
#[derive(Clone, Copy, Debug)]
pub(super) struct PageLimits {
    pub(super) default: usize,
    pub(super) max: usize,
}

impl PageLimits {
    /// The number of items for a request with this limit.
    pub(super) fn items_for(self, requested: Option<usize>) -> usize {
        requested.unwrap_or(self.default).clamp(1, self.max)
    }
}

/// The limits of most lists.
pub(super) const PAGE: PageLimits = PageLimits { default: 100, max: 1_000 };

/// Which page of a list is requested.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PageRequest {
    /// The `next` value of the previous page; empty for the first page.
    pub after: String,
    /// The maximum number of rows. The default and the upper limit depend on the list.
    pub limit: Option<usize>,
}

impl PageRequest {
    /// The limit of this page, for a list with these limits.
    pub(super) fn effective_limit(&self, limits: PageLimits) -> usize {
        limits.items_for(self.limit)
    }
}

/// The start of the next page, as text.
pub(super) fn next(key: Option<Vec<u8>>) -> Option<String> {
    key.map(|key| String::from_utf8_lossy(&key).into_owned())
}

/// Like [`read`], for many rows: it blocks no thread of the runtime.
pub(super) async fn read_in_thread<R: Send + 'static>(
    snapshots: &Snapshots,
    rows: impl FnOnce(&dyn ReadTxn) -> Result<R, Halt> + Send + 'static,
) -> Result<R, AdminError> {
    let snapshots = snapshots.clone();
    task::blocking(move || read(&snapshots, rows)).await.map_err(AdminError::unreadable)?
}

/// Reads from a new snapshot. It makes no difference to the caller whether the snapshot fails or `read` does.
pub(super) fn read<R>(
    snapshots: &Snapshots,
    read: impl FnOnce(&dyn ReadTxn) -> Result<R, Halt>,
) -> Result<R, AdminError> {
    let response: Result<Result<R, Halt>, StoreError> = snapshots.read(read);
    response.map_err(AdminError::unreadable)?.map_err(AdminError::unreadable)
}
