//! Keeps tables in PostgreSQL equal to views. A sink is a projection node with one writer for each table.
//!
//! ```text
//! JetStream ─► machine ─ commit ─► changes: rows and position of the last turns ─► writer ─► one transaction
//!                 └─► store ─ snapshot, if changes are missing ─────────────────────┘
//! ```
//!
//! - After each transaction, a table has the rows that its view had after one turn, and the position of that turn.
//! - A table never goes back to an earlier position of its stream.
//! - Only the session with the advisory lock of a table writes it.
//! - The view does not wait for the database, and memory does not grow during an outage.
//!
//! | module | contents |
//! |---|---|
//! | `options` | the settings |
//! | `columns`, `cells` | the columns of a view, and the values of its rows |
//! | `changes`, `snapshot` | the two sources of rows |
//! | `connect`, `tls` | connections |
//! | `sql`, `table` | statements and transactions |
//! | `writer` | the loop for one table |
//! | `health` | `/ready`, metrics, and finished erasures of tenants |
//! | `erasures` | finished erasures of aggregates |

mod cells;
mod changes;
mod columns;
mod connect;
mod erasures;
mod error;
mod health;
mod options;
mod snapshot;
mod sql;
mod table;
mod tls;
mod url;
mod writer;

pub use options::{Options, OptionsError};
pub use snapshot::Source;

use changes::{AllChanges, Changes};
use cloudlysis_backends::projection::RowObserver;
use cloudlysis_core::CollectTree;
use cloudlysis_core::erasure::Erased;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::erasure::aggregates::AggregateErasures;
use cloudlysis_process::probes::Findings;
use erasures::Reporter;
use health::Health;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinSet;
use writer::Writer;

/// What a projection node needs to be a sink.
#[derive(Debug)]
pub struct Sink {
    changes: Arc<AllChanges>,
    health: Arc<Health>,
}

impl Sink {
    #[must_use]
    pub fn new(options: &Options) -> Self {
        let views = options.targets.iter().map(|target| (target.view.clone(), Arc::new(Changes::new())));
        let changes = Arc::new(AllChanges(views.collect_tree()));
        let health = Arc::new(Health::new(Arc::clone(&changes), options.lag_max));
        Self { changes, health }
    }

    /// It must see all turns of the node.
    #[must_use]
    pub fn observer(&self) -> Arc<dyn RowObserver> {
        self.changes.clone()
    }

    /// The erased tenants that no table has any more.
    #[must_use]
    pub fn erased(&self) -> watch::Receiver<Erased> {
        self.health.erased()
    }

    /// What it adds to `/ready`.
    #[must_use]
    pub fn findings(&self) -> Findings {
        self.health.findings()
    }

    /// Starts the writers. They run until the result is dropped. `node` is the id of the data directory.
    #[must_use]
    pub fn start(
        &self,
        options: &Options,
        source: &Source,
        broker: &JetStreamClient,
        node: &str,
    ) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for target in &options.targets {
            let writer = Writer::new(
                target.clone(),
                options.database.clone(),
                source.clone(),
                Arc::clone(&self.changes.0[&target.view]),
                Arc::clone(&self.health),
            );
            tasks.spawn(writer.run());

            let reporter = Reporter {
                erasures: AggregateErasures::new(broker.clone()),
                health: Arc::clone(&self.health),
                source: source.clone(),
                view: target.view.clone(),
                name: options.name_of(target),
                all_names: options.targets.iter().map(|target| options.name_of(target)).collect(),
                node: node.to_owned(),
            };
            tasks.spawn(reporter.run());
        }

        tasks.spawn(Arc::clone(&self.health).export_metrics());
        tasks
    }
}
