//! Requests to our JetStream server. Every request is answered or refused, no invariant breaks, and the server
//! recovers from its store.
//!
//! An input consists of lines: a subject, a space and a payload. A subject that begins with a dot is a request to the
//! JetStream API. An empty line advances the clock by one second.

use bytes::Bytes;
use cloudlysis_core::cx::Tick;
use cloudlysis_core::{Checks, Driver, InjectedFaults, Mono, Now, Wall};
use cloudlysis_io_sim::store::SimStore;
use cloudlysis_nats_core::jetstream;
use cloudlysis_nats_core::nats::{Auth, ConnectionId, Info, Limits, server};
use cloudlysis_nats_core::server::{Config, Input, NatsServer};

const LINES_MAX: usize = 32;
const CONNECTION: ConnectionId = ConnectionId(1);
const JETSTREAM: jetstream::Limits = jetstream::Limits {
    streams_max: 4,
    replicas_max: 1,
    consumers_per_stream_max: 4,
    messages_per_stream_max: 1_000,
    message_ids_per_stream_max: 1_000,
    run_messages: 3,
    message_bytes_max: 1 << 16,
    ack_pending_max: 1_000,
    waiting_max: 512,
    request_batch_max: None,
    memory_bytes_max: None,
    storage_bytes_max: None,
    deliveries_per_step_max: 256,
    expiries_per_step_max: 256,
    flush_gap_ms: 100,
};

pub fn run(data: &[u8]) {
    let mut world = World::new();
    for line in data.split(|byte| *byte == b'\n').take(LINES_MAX) {
        if line.is_empty() {
            world.wait_a_second();
        } else if let Some(operation) = publish_operation(line) {
            world.send(&operation);
        }
    }

    boot(&mut world.store);
}

/// The `PUB` for a line of the input; `None` if the line does not begin with a subject.
fn publish_operation(line: &[u8]) -> Option<Vec<u8>> {
    let mut parts = line.splitn(2, |byte| *byte == b' ');
    let subject = parts.next()?;
    let payload = parts.next().unwrap_or_default();
    if !(1..200).contains(&subject.len()) || !subject.iter().all(u8::is_ascii_graphic) {
        return None;
    }

    let prefix: &[u8] = if subject.starts_with(b".") { b"$JS.API" } else { b"" };
    let reply_and_size = format!(" _INBOX.1 {}\r\n", payload.len());
    Some([b"PUB ", prefix, subject, reply_and_size.as_bytes(), payload, b"\r\n"].concat())
}

fn config() -> Config {
    let info = Info {
        server_id: "N".into(),
        server_name: "fuzzed".into(),
        version: "2.12.0".into(),
        proto: 1,
        git_commit: String::new(),
        go: String::new(),
        host: "127.0.0.1".into(),
        port: 4222,
        headers: true,
        auth_required: false,
        tls_required: false,
        tls_verify: false,
        tls_available: false,
        max_payload: 0,
        jetstream: false,
        client_id: 0,
        client_ip: String::new(),
        nonce: None,
        domain: None,
        connect_urls: Vec::new(),
        ldm: false,
        connect_info: false,
        remote_account: None,
        api_lvl: 1,
    };

    let server = server::Config {
        info,
        auth: Auth::Open,
        limits: Limits::DEFAULT,
        host_account: "$G".into(),
        seed: 7,
    };
    Config { server, jetstream: Some(JETSTREAM), domain: None }
}

struct World {
    store: SimStore,
    broker: Driver<NatsServer>,
    now: Now,
}

impl World {
    fn new() -> Self {
        let mut store = SimStore::default();
        let broker = boot(&mut store);
        let now = Now { mono: Mono::ZERO, wall: Wall::from_ms(1_795_231_870_000) };
        let mut world = Self { store, broker, now };

        let address = "127.0.0.1".into();
        world.turn(Input::Client(server::Input::Connected { connection: CONNECTION, address, nonce: None }));
        world.send(b"CONNECT {\"headers\":true,\"no_responders\":true,\"verbose\":false}\r\nSUB _INBOX.> 1\r\nSUB d.> 2\r\n");
        world
    }

    fn send(&mut self, text: &[u8]) {
        let bytes = Bytes::copy_from_slice(text);
        self.turn(Input::Client(server::Input::Received { connection: CONNECTION, bytes }));
    }

    fn wait_a_second(&mut self) {
        self.now.mono = self.now.mono.plus_ms(1_000);
        self.now.wall = Wall::from_ms(self.now.wall.as_ms() + 1_000);
        self.turn(Input::Tick(Tick));
    }

    /// Handles the input, and then the work that is due at once.
    fn turn(&mut self, input: Input) {
        let mut inputs = vec![input];
        for _ in 0..100 {
            let released = self.broker.turn(&mut self.store, self.now, inputs.drain(..));
            drop(released.expect("a turn").into_outputs());
            if self.broker.deadline().is_none_or(|(at, _)| at > self.now.mono) {
                return;
            }
        }
    }
}

fn boot(store: &mut SimStore) -> Driver<NatsServer> {
    Driver::recover(config(), store, Checks::EveryTurn, InjectedFaults::NONE).expect("recovers")
}
