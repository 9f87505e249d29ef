//! A wrapper of a store that measures and counts commits, for metrics.

use crate::telemetry;
use cloudlysis_core::store::Visit;
use cloudlysis_core::{ReadTxn, Store, StoreError, Table, Txn, WriteBatch};
use cloudlysis_io_nats::store::Writer;
use std::sync::LazyLock;
use std::time::Instant;

/// The store of a node, with the name of the node for metrics.
pub(super) struct Metered<'m, S> {
    pub(super) node: &'static str,
    pub(super) store: &'m mut S,
}

pub(super) struct MeteredTxn<T> {
    node: &'static str,
    txn: T,
}

/// Runs a commit, and records its duration and its result.
fn timed(node: &'static str, commit: impl FnOnce() -> Result<(), StoreError>) -> Result<(), StoreError> {
    let started = Instant::now();
    let result = commit();
    telemetry::commit(node, started.elapsed());
    counted(node, result)
}

/// Counts a failed write.
fn counted(node: &'static str, result: Result<(), StoreError>) -> Result<(), StoreError> {
    result.inspect_err(|_| telemetry::commit_failed(node))
}

/// Commits the turns in the journal to LMDB. Only a checkpoint with turns is measured.
pub(super) fn checkpoint(node: &'static str, writer: &mut Writer<'_>) -> Result<(), StoreError> {
    if writer.has_journaled_turns() { timed(node, || writer.checkpoint()) } else { writer.checkpoint() }
}

impl<S: Store> Store for Metered<'_, S> {
    type Txn<'s>
        = MeteredTxn<S::Txn<'s>>
    where
        Self: 's;

    fn begin(&mut self) -> Result<Self::Txn<'_>, StoreError> {
        Ok(MeteredTxn { node: self.node, txn: self.store.begin()? })
    }
}

impl<T: ReadTxn> ReadTxn for MeteredTxn<T> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        self.txn.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.txn.scan(table, from, visit)
    }
}

impl<T: Txn> Txn for MeteredTxn<T> {
    fn apply(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        // If the store is full, the error occurs here, and the turn is never committed.
        counted(self.node, self.txn.apply(batch))
    }

    fn commit(self) -> Result<(), StoreError> {
        timed(self.node, || self.txn.commit())
    }
}

/// The time since the first call in this process, in nanoseconds.
pub(super) fn elapsed_ns() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    u64::try_from(START.elapsed().as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_io_nats::store::{Commits, HeedStore, MapSize};
    use metrics_exporter_prometheus::PrometheusBuilder;

    #[test]
    fn commits_are_measured_and_failures_are_counted() {
        let dir = tempfile::tempdir().expect("a directory");
        let map = MapSize { initial_bytes: 1 << 20, max_bytes: 1 << 20 };
        let mut store = HeedStore::open(dir.path(), map).expect("opens");
        let recorder = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || {
            let mut writer = store.writer(Commits::Journaled);
            let mut turn = |bytes: usize| {
                let mut batch = WriteBatch::default();
                batch.put(Table::View, b"row", &vec![0; bytes]);
                let mut store = Metered { node: "test", store: &mut writer };
                let mut txn = store.begin()?;
                txn.apply(&batch)?;
                txn.commit()
            };
            assert_eq!(turn(7), Ok(()));
            assert_eq!(turn(4 << 20), Err(StoreError::Full));
            assert_eq!(turn(7), Ok(()));
            assert_eq!(checkpoint("test", &mut writer), Ok(()));
            assert_eq!(checkpoint("test", &mut writer), Ok(()), "with nothing to do");
            assert_eq!(timed("test", || Err(StoreError::Io)), Err(StoreError::Io));
        });
        let rendered = recorder.handle().render();
        let assert_contains =
            |line: &str| assert!(rendered.lines().any(|found| found == line), "{line}: {rendered}");
        assert_contains("cloudlysis_storage_commit_duration_seconds_count{node=\"test\"} 4");
        assert_contains("cloudlysis_storage_commit_failures_total{node=\"test\"} 2");
    }
}
