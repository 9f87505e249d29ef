//! Makes a store usable again after an error: it grows if it is full, and is opened again if it has failed.

use cloudlysis_core::{Halt, StoreError};
use cloudlysis_io_nats::store::HeedStore;

/// Makes one attempt. A failure is logged, and the caller sees it at its next use of the store.
pub(crate) fn repair_store(partition: &str, store: &mut HeedStore, halt: &Halt) {
    match halt {
        Halt::Store(StoreError::Full) if store.is_open() => match store.grow() {
            Ok(true) => {}
            Ok(false) => tracing::error!(partition, "the store is full and at its maximum size"),
            Err(error) => tracing::error!(partition, %error, "the store cannot grow"),
        },
        Halt::Store(StoreError::Full | StoreError::Io | StoreError::CommitUnknown) => {
            if let Err(error) = store.reopen() {
                tracing::error!(partition, %error, "cannot reopen the store; will retry");
            }
        }

        // A full disk needs no repair here: the next recovery tries again. The other errors are not recoverable.
        Halt::Store(StoreError::DiskFull | StoreError::Busy)
        | Halt::Corrupt { .. }
        | Halt::Broken(_)
        | Halt::Fenced(_) => {}
    }
}
