//! Monitoring data of a [`Server`]: its clients, their subscriptions and traffic.

use super::ConnectionId;
use super::server::Server;
use cloudlysis_machine::time::Wall;

/// A connected client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Client {
    pub connection: ConnectionId,
    /// IP address and port.
    pub address: String,
    /// The name from `CONNECT`.
    pub name: Option<String>,
    /// The client library.
    pub lang: Option<String>,
    /// The version of the client library.
    pub version: Option<String>,
    /// `None` until the client is authenticated.
    pub account: Option<String>,
    pub subscriptions: Vec<SubscriptionInfo>,
    pub traffic: Traffic,
    /// The duration between the last `PING` and its response, in nanoseconds.
    pub round_trip_ns: Option<u64>,
    /// When the client connected.
    pub since: Wall,
    /// When the client last sent something.
    pub last_activity: Wall,
}

/// A subscription of a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SubscriptionInfo {
    pub subject: String,
    /// The queue group.
    pub queue: Option<String>,
    /// The subscription ID, chosen by the client.
    pub sid: String,
    /// The number of delivered messages.
    pub messages: u64,
}

/// Counters of messages and bytes. The bytes include headers, but not subjects.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    /// Messages from clients.
    pub in_messages: u64,
    pub in_bytes: u64,
    /// Messages to clients.
    pub out_messages: u64,
    pub out_bytes: u64,
}

impl Server {
    /// All connected clients, in the order of their connection.
    pub fn clients(&self) -> impl Iterator<Item = Client> {
        self.connections.iter().map(|(id, connection)| {
            let account = connection.account();
            let routes = account.and_then(|account| self.routes.get(account));
            let connect = connection.connect();
            let text_of = |field: fn(&super::Connect) -> &Option<String>| {
                connect.and_then(|connect| field(connect).clone())
            };
            Client {
                connection: *id,
                address: connection.client.address.clone(),
                name: text_of(|connect| &connect.name),
                lang: text_of(|connect| &connect.lang),
                version: text_of(|connect| &connect.version),
                account: account.map(str::to_owned),
                subscriptions: routes.map(|routes| routes.describe_subscriptions(*id)).unwrap_or_default(),
                traffic: connection.traffic,
                round_trip_ns: connection.round_trip_ns,
                since: connection.since,
                last_activity: connection.last_activity,
            }
        })
    }

    /// Counters of all messages from and to clients.
    #[must_use]
    pub const fn traffic(&self) -> Traffic {
        self.traffic
    }
}
