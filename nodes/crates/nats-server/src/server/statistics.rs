//! Statistics of a running broker, for monitoring.

use cloudlysis_machine::wire::jetstream::{ConsumerInfo, Storage, StreamInfo};
use cloudlysis_nats_core::jetstream::JetStream;
use cloudlysis_nats_core::nats::ConnectionId;
use cloudlysis_nats_core::nats::queries::{Client, Traffic};
use cloudlysis_nats_core::server::NatsServer;
use std::collections::BTreeMap;

/// The state of a broker at one moment.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Statistics {
    pub clients: Vec<Client>,
    /// The number of unsent bytes of each connection.
    pub pending_bytes: BTreeMap<ConnectionId, usize>,
    /// The number of subscriptions.
    pub subscriptions: usize,
    /// The number of connections since the start.
    pub connections_total: u64,
    /// The number of connections that were closed because they were too slow.
    pub slow_consumers: u64,
    /// Counters of all messages from and to clients.
    pub traffic: Traffic,
    /// The totals of all accounts; `None` if JetStream is disabled.
    pub jetstream: Option<JetStreamStatistics>,
    /// The accounts that have JetStream, by name.
    pub accounts: BTreeMap<String, AccountStatistics>,
    /// Whether the server is in lame duck mode.
    pub is_lame_duck_mode: bool,
}

/// JetStream in one account.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct AccountStatistics {
    pub totals: JetStreamStatistics,
    /// Each stream with its consumers, if requested.
    pub streams: Vec<(StreamInfo, Vec<ConsumerInfo>)>,
}

/// Totals of JetStream.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct JetStreamStatistics {
    pub accounts: usize,
    pub streams: usize,
    pub consumers: u64,
    pub messages: u64,
    /// The size of all memory streams.
    pub memory_bytes: u64,
    /// The size of all file streams.
    pub storage_bytes: u64,
    /// The sum of the `max_bytes` of all memory streams.
    pub reserved_memory_bytes: u64,
    /// The sum of the `max_bytes` of all file streams.
    pub reserved_storage_bytes: u64,
    /// The number of API requests.
    pub api_calls: u64,
    /// The number of refused API requests.
    pub api_errors: u64,
}

impl Statistics {
    /// Describes every stream only if `has_streams`. The caller must set `is_lame_duck_mode`.
    pub(super) fn of(
        broker: &NatsServer,
        pending_bytes: BTreeMap<ConnectionId, usize>,
        connections_total: u64,
        slow_consumers: u64,
        has_streams: bool,
    ) -> Self {
        let server = broker.server();
        let account = |(name, engine): (&str, &JetStream)| {
            let streams = if has_streams { describe_streams(engine) } else { Vec::new() };
            (name.to_owned(), AccountStatistics { totals: totals([engine]), streams })
        };
        let engines = broker.jetstream_accounts().map(|(_, engine)| engine);

        Self {
            clients: server.clients().collect(),
            pending_bytes,
            subscriptions: server.subscriptions(),
            connections_total,
            slow_consumers,
            traffic: server.traffic(),
            jetstream: broker.jetstream().is_some().then(|| totals(engines)),
            accounts: broker.jetstream_accounts().map(account).collect(),
            is_lame_duck_mode: false,
        }
    }
}

fn describe_streams(engine: &JetStream) -> Vec<(StreamInfo, Vec<ConsumerInfo>)> {
    let consumers = |stream| {
        engine.consumer_names(stream).filter_map(|consumer| engine.consumer(stream, consumer)).collect()
    };
    engine.stream_names().filter_map(|name| Some((engine.stream(name)?, consumers(name)))).collect()
}

fn totals<'a>(engines: impl IntoIterator<Item = &'a JetStream>) -> JetStreamStatistics {
    let mut out = JetStreamStatistics::default();
    engines.into_iter().for_each(|engine| add_account(&mut out, engine));
    out
}

fn add_account(out: &mut JetStreamStatistics, engine: &JetStream) {
    let api = engine.api_calls();
    out.accounts += 1;
    out.api_calls += api.total;
    out.api_errors += api.errors;

    for stream in engine.stream_names().filter_map(|name| engine.stream(name)) {
        out.streams += 1;
        out.consumers += stream.state.consumer_count;
        out.messages += stream.state.messages;

        let (used, reserved) = match stream.config.storage {
            Storage::Memory => (&mut out.memory_bytes, &mut out.reserved_memory_bytes),
            Storage::File => (&mut out.storage_bytes, &mut out.reserved_storage_bytes),
        };
        *used += stream.state.bytes;
        *reserved = reserved.saturating_add(u64::try_from(stream.config.max_bytes).unwrap_or(0));
    }
}
