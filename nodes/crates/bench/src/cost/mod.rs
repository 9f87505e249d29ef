//! `cloudlysis bench cost`: counts the allocations, syncs and stored bytes of single operations.
//!
//! The nodes, the gateway, the broker and the client run in this process, and one operation runs at a time. Timers allocate and
//! sync too, and a slow machine has more of that in each operation. So the result is that of a quiet operation: the tenth
//! percentile. Stored bytes are the mean growth of the rows and the streams, so they include compression. Appends are the
//! messages in all streams. On a cluster, each is a replicated write, and the servers themselves are not counted.

use crate::error::BenchError;
use crate::http::Client;
use crate::saga::{self, Waiting};
use cloudlysis_core::manifest::App;
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::{Event, EventMessage};
use cloudlysis_core::wire::id::CommandId;
use cloudlysis_core::wire::jetstream::StreamInfo;
use cloudlysis_core::wire::response::PublishResponse;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{ReadTxn, StoreError, Table};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::journal;
use cloudlysis_io_nats::store::{Snapshots, Statistics};
use serde::Serialize;
use serde_json::{Value, json};
use std::io;
use std::ops::ControlFlow;
use std::time::Duration;
use tokio::time::timeout;

pub const HEADER: &str = "OPERATION   ALLOCATIONS  SYNCS  STORED BYTES  APPENDS";

const FILES: [(&str, &str); 3] = [
    ("aggregates/note.yaml", include_str!("note.yaml")),
    ("aggregates/item.yaml", include_str!("item.yaml")),
    ("projections/items.yaml", include_str!("items.yaml")),
];
/// A full page from an index.
const QUERY: &str = "/v1/query/items?filter=status%3D%3D%27listed%27&sort=-cents";

/// The operations of each kind that are counted, and those before them. A runner compresses eight sagas at a time.
const COUNTED: usize = 128;
const WARM_UP: usize = 16;
const OPERATION_WITHIN: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
enum Operation {
    /// Over HTTP, up to its response.
    Command,
    /// That of `bench saga --effects http`, with its command.
    Saga,
    /// From its publication to the commit of a view with an index.
    ViewEvent,
    /// Over HTTP, with the rows of all those events.
    Query,
    /// A saga whose client waits for it with `?wait=`.
    AwaitedSaga,
}

impl Operation {
    const ALL: [Self; 5] = [Self::Command, Self::Saga, Self::ViewEvent, Self::Query, Self::AwaitedSaga];

    const fn name(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Saga => "saga",
            Self::ViewEvent => "view event",
            Self::Query => "query",
            Self::AwaitedSaga => "saga, wait",
        }
    }
}

#[derive(Debug, Serialize)]
pub struct Cost {
    operation: &'static str,
    allocations: u64,
    syncs: u64,
    stored_bytes: u64,
    appends: u64,
    on_cluster: bool,
}

impl Cost {
    #[must_use]
    pub fn text(&self) -> String {
        let Self { operation, allocations, syncs, stored_bytes, appends, .. } = self;
        format!("{operation:10}  {allocations:11}  {syncs:5}  {stored_bytes:12}  {appends:7}")
    }
}

/// The application of the benchmark. Its effects call the service at this URL.
#[must_use]
pub fn application(service: &str) -> App {
    saga::application_with(Some(service), &FILES)
}

/// The running nodes.
#[expect(missing_debug_implementations, reason = "a function does not implement it")]
pub struct Installation {
    pub gateway: String,
    pub broker: JetStreamClient,
    pub sagas: Waiting,
    pub stores: Vec<Snapshots>,
    pub view_store: Statistics,
    /// The syncs of the stores and of the broker so far.
    pub syncs: Box<dyn Fn() -> u64 + Send + Sync>,
}

impl Installation {
    /// # Errors
    /// If an operation fails.
    pub async fn count(&self) -> Result<Vec<Cost>, BenchError> {
        let mut client =
            Client::connect(&self.gateway, None).await.map_err(BenchError::system("the gateway"))?;
        cloudlysis_allocator::start_counting();

        let mut costs = Vec::new();
        for operation in Operation::ALL {
            let cost = self.count_one_kind(operation, &mut client).await;
            costs.push(cost.map_err(BenchError::system(operation.name()))?);
        }
        Ok(costs)
    }

    async fn count_one_kind(&self, operation: Operation, client: &mut Client) -> io::Result<Cost> {
        for number in 0..WARM_UP {
            timeout(OPERATION_WITHIN, self.perform(operation, number, client)).await??;
        }

        let stored_before = self.stored_bytes().await?;
        let appends_before = self.appends().await?;
        let mut allocations = Vec::new();
        let mut syncs = Vec::new();
        for number in WARM_UP..WARM_UP + COUNTED {
            let syncs_before = (self.syncs)();
            let allocations_before = cloudlysis_allocator::allocations();
            timeout(OPERATION_WITHIN, self.perform(operation, number, client)).await??;

            allocations.push(cloudlysis_allocator::allocations() - allocations_before);
            syncs.push((self.syncs)() - syncs_before);
        }

        Ok(Cost {
            operation: operation.name(),
            allocations: of_quiet_operation(allocations),
            syncs: of_quiet_operation(syncs),
            stored_bytes: self.stored_bytes().await?.saturating_sub(stored_before) / COUNTED as u64,
            appends: (self.appends().await? - appends_before) / COUNTED as u64,
            on_cluster: self.broker.is_cluster(),
        })
    }

    async fn perform(&self, operation: Operation, number: usize, client: &mut Client) -> io::Result<()> {
        let id = format!("n-{number:03}");
        let status = match operation {
            Operation::Command => client.command("note", &id).await?,
            Operation::Saga => {
                let finished = self.sagas.wait_for(&id.parse().expect("an id"));
                let status = client.place(&id).await?;
                finished.await.map_err(io::Error::other)?;
                status
            }
            Operation::ViewEvent => return self.change_view(&id).await,
            Operation::Query => client.get(QUERY).await?,
            Operation::AwaitedSaga => return client.place_and_wait(&format!("w-{number:03}")).await,
        };
        if status < 300 { Ok(()) } else { Err(client.unexpected_response()) }
    }

    /// Publishes an event, and waits until the view has committed it.
    async fn change_view(&self, id: &str) -> io::Result<()> {
        let message = EventMessage {
            tenant: "acme".parse().expect("a tenant"),
            aggregate: "item".parse().expect("a name"),
            id: id.parse().expect("an id"),
            version: 1,
            events: vec![Event { kind: "listed".parse().expect("a name"), payload: json!({ "cents": 900 }) }],
            command_id: Some(CommandId::derive(&[id])),
            timestamp: Some("2026-12-24T18:00:00.000Z".to_owned()),
            context: Context::generate(id),
            caller: None,
            reply: None,
        };
        let subject = message.route().subject().to_string();
        let headers = message.context.headers(&message.tenant);

        let commits = self.view_store.commits();
        let response = self.broker.publish(subject, &headers, message.encode().into()).await;
        if !matches!(response, PublishResponse::Acked { .. }) {
            return Err(io::Error::other(format!("{response:?}")));
        }

        // The counter rises at the start of a commit. The outputs follow in the pause after it.
        loop {
            let has_committed = self.view_store.commits() > commits;
            tokio::time::sleep(Duration::from_millis(1)).await;
            if has_committed {
                return Ok(());
            }
        }
    }

    /// The size of all rows and of all messages.
    async fn stored_bytes(&self) -> io::Result<u64> {
        let mut bytes = 0;
        for store in &self.stores {
            bytes += store.read(row_bytes).flatten().map_err(io::Error::other)?;
        }

        for stream in PlatformStream::ALL {
            bytes += self.describe(stream.name()).await?.state.bytes;
        }
        Ok(bytes)
    }

    async fn appends(&self) -> io::Result<u64> {
        let journals = journal::names(&self.broker).await.map_err(io::Error::other)?;
        let streams = PlatformStream::ALL.map(|stream| stream.to_string());

        let mut appends = 0;
        for stream in journals.iter().map(ToString::to_string).chain(streams) {
            appends += self.describe(&stream).await?.state.last_seq;
        }
        Ok(appends)
    }

    async fn describe(&self, stream: &str) -> io::Result<StreamInfo> {
        let info = self.broker.api(&format!("STREAM.INFO.{stream}"), &Value::Null).await;
        info.ok().ok_or_else(|| io::Error::other("the broker does not respond"))
    }
}

fn row_bytes(txn: &dyn ReadTxn) -> Result<u64, StoreError> {
    let mut bytes = 0;
    for &table in Table::ALL {
        txn.scan(table, b"", &mut |key, value| {
            bytes += key.len() + value.len();
            ControlFlow::Continue(())
        })?;
    }
    Ok(bytes as u64)
}

fn of_quiet_operation(mut counts: Vec<u64>) -> u64 {
    counts.sort_unstable();
    counts[counts.len() / 10]
}
