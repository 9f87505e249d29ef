//! The processes of the shop: their addresses and command lines.
//!
//! As in the process tests, all addresses are ports of 127.0.0.1. The simulation routes each port to the host of its process.

use clap::Parser;
use cloudlysis_io_nats::access::Access;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::connect::{Connection, Options};
use cloudlysis_nodes::cli::Cli;
use cloudlysis_testkit::shop::Shop;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::ExitCode;
use tokio::net::TcpListener;

pub(crate) const SHOP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/shop");

/// The simulated host of customers and operators. It and its links never fail.
pub const CLIENT_IP: IpAddr = host_ip(Node::ALL.len() as u8);

/// The addresses that turmoil gives to named hosts, in the order of their creation.
const fn host_ip(index: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(192, 168, 0, index + 1))
}

/// A process. Each one has a host of its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Node {
    Broker,
    Aggregate,
    Projection,
    Runner,
    Gateway,
    Services,
    /// It runs only if the journal is in a stream.
    SecondRunner,
}

/// Where the runners keep their journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Journal {
    Local,
    Stream,
}

impl Node {
    pub const ALL: [Self; 7] = [
        Self::Broker,
        Self::Aggregate,
        Self::Projection,
        Self::Runner,
        Self::Gateway,
        Self::Services,
        Self::SecondRunner,
    ];

    /// The processes that every shop needs.
    pub(crate) const SHOP: [Self; 6] =
        [Self::Broker, Self::Aggregate, Self::Projection, Self::Runner, Self::Gateway, Self::Services];

    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The address of its simulated host.
    pub const fn ip(self) -> IpAddr {
        host_ip(self as u8)
    }

    /// The address in command lines.
    pub(crate) fn address(self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, 7_000 + self as u16).into()
    }

    pub(crate) fn shop(self) -> Shop {
        Shop::of(format!("http://{}", self.address()))
    }

    /// Opens a connection of the client to the broker, which is the same for all nodes.
    pub(crate) async fn broker(self) -> JetStreamClient {
        let url = format!("nats://{}", Self::Broker.address()).into();
        let options =
            Options { url, access: Access::default(), name: "test".into(), fail_fast: true, seed: 0 };
        JetStreamClient::new(Connection::open(&options).await.expect("the broker runs"))
    }

    /// If a scenario creates this folder, the process runs it instead of the example.
    pub(crate) fn own_folder(self) -> String {
        format!("{}-app", self.name())
    }

    /// Runs the process until it exits. Its files are in the current directory.
    pub(crate) async fn run(self, journal: Journal) -> ExitCode {
        let [broker, aggregate, projection, runner, gateway, services, second_runner] =
            Self::ALL.map(Self::address);
        let app = format!("SHOP --var services=http://{services} --var services_host={services}");
        let name = self.name();
        let stateful =
            format!("{app} --broker nats://{broker} --data {name} --events-gib 1 --workflow-gib 1");
        let (journal, runners) = match journal {
            Journal::Local => ("local", format!("http://{runner}")),
            Journal::Stream => {
                ("stream --journal-gib 1 --bootstrap", format!("http://{runner},http://{second_runner}"))
            }
        };
        let options = match self {
            // With an interval, a thread would sync the log.
            Self::Broker => "broker --data broker --sync always".to_owned(),
            Self::Aggregate => format!("aggregate {stateful} --bootstrap"),
            Self::Projection => format!("projection {stateful}"),
            Self::Runner | Self::SecondRunner => {
                format!("runner {stateful} --gateway http://{gateway} --journal {journal}")
            }
            // With the default delay, no request would be in flight when the gateway stops.
            Self::Gateway => format!(
                "gateway {app} --aggregate http://{aggregate} --projection http://{projection} --runner {runners} \
                 --set shutdown_delay_ms=50"
            ),
            Self::Services => return serve_services(services).await,
        };

        let line = format!("cloudlysis serve {options} --listen {}", self.address());
        // The path is inserted last, because it may contain spaces.
        let own = self.own_folder();
        let folder = if Path::new(&own).exists() { &own } else { SHOP };
        let words = line.split(' ').map(|word| if word == "SHOP" { folder } else { word });
        cloudlysis_nodes::verbs::run(Cli::parse_from(words)).await
    }
}

/// Does what `shop-services --data FILE` does. Its `main` cannot be called, because it starts a runtime.
async fn serve_services(address: SocketAddr) -> ExitCode {
    let services = shop_services::Services::with_file("ledger.jsonl".as_ref()).expect("the ledger opens");
    let listener = TcpListener::bind(address).await.expect("the port is free");
    axum::serve(listener, services.router()).await.expect("the services run");
    ExitCode::SUCCESS
}
