//! The test harness: a server, its clients and a clock.

use crate::nats::server::{Config, Input, Output};
use crate::nats::{Auth, ConnectionId, Info, Limits, Server};
use bytes::Bytes;
use cloudlysis_machine::time::{Mono, Now};
use std::collections::{BTreeMap, BTreeSet};

/// The nonce of every client.
pub(super) const NONCE: &str = "hW1kP5xCv8aK_KU";

pub(super) fn config(auth: Auth) -> Config {
    let info = Info {
        server_id: "N1".into(),
        server_name: "test".into(),
        version: "2.12.0".into(),
        proto: 1,
        git_commit: "test".into(),
        go: "rust".into(),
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
    Config { info, auth, limits: Limits::DEFAULT, host_account: "$G".into(), seed: 7 }
}

pub(super) struct Harness {
    pub(super) server: Server,
    pub(super) now: Now,
    received: BTreeMap<u64, Vec<u8>>,
    closed: BTreeSet<u64>,
}

impl Harness {
    pub(super) fn new(config: Config) -> Self {
        let (received, closed) = (BTreeMap::new(), BTreeSet::new());
        Self { server: Server::new(config), now: Now::default(), received, closed }
    }

    pub(super) fn input(&mut self, input: Input) {
        for output in self.server.handle(self.now, input) {
            match output {
                Output::Send { connection, bytes } => {
                    assert!(!self.closed.contains(&connection.0), "nothing is sent behind the end");
                    self.received.entry(connection.0).or_default().extend_from_slice(&bytes);
                }
                Output::Stall { .. } | Output::AskSystem(_) => {}
                Output::Close { connection } => assert!(self.closed.insert(connection.0), "closed once"),
            }
        }
    }

    /// Connects a client, and returns its first `INFO`.
    pub(super) fn connect(&mut self, client: u64) -> String {
        self.input(Input::Connected {
            connection: ConnectionId(client),
            address: "127.0.0.1".into(),
            nonce: Some(NONCE.into()),
        });
        let received = self.received(client);
        let (info, rest) = received.split_once("\r\n").expect("a line");
        self.received.insert(client, rest.into());
        info.to_owned()
    }

    /// Connects a client that sends `CONNECT` with the given options.
    pub(super) fn connect_with(&mut self, client: u64, options: &str) {
        self.connect(client);
        self.send(
            client,
            format!("CONNECT {{\"verbose\":false,\"pedantic\":false{options}}}\r\n").as_bytes(),
        );
        assert_eq!(self.received(client), "");
    }

    pub(super) fn send(&mut self, client: u64, bytes: &[u8]) {
        let bytes = Bytes::copy_from_slice(bytes);
        self.input(Input::Received { connection: ConnectionId(client), bytes });
    }

    pub(super) fn disconnect(&mut self, client: u64) {
        self.input(Input::Disconnected { connection: ConnectionId(client) });
    }

    /// The bytes that a client was sent since the last call.
    pub(super) fn received(&mut self, client: u64) -> String {
        String::from_utf8_lossy(&self.received.remove(&client).unwrap_or_default()).into_owned()
    }

    pub(super) fn is_closed(&self, client: u64) -> bool {
        self.closed.contains(&client)
    }

    /// Advances the clock, with a tick at every deadline of the server.
    pub(super) fn advance_ms(&mut self, ms: u64) {
        let until = self.now.mono.plus_ms(ms);
        while let Some(due) = self.server.deadline().filter(|due| *due <= until) {
            assert!(due > self.now.mono, "a deadline that has passed was dealt with");
            self.now.mono = due;
            self.input(Input::Tick);
        }
        self.now.mono = until;
        self.input(Input::Tick);
    }

    pub(super) const fn now_ms(&self) -> u64 {
        self.now.mono.ms_since(Mono::ZERO)
    }
}
