//! A cluster of three `nats-server` processes. Each stream has a replica on every server.

use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_testkit::audit::ask;
use cloudlysis_testkit::process::{Process, Signal};
use cloudlysis_testkit::{eventually, needs};
use serde_json::Value;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use tokio::net::TcpSocket;

pub(crate) const SERVERS: usize = 3;

#[derive(Debug)]
pub(crate) struct Cluster {
    name: &'static str,
    servers: Vec<Server>,
}

#[derive(Debug)]
struct Server {
    process: Process,
    dir: PathBuf,
    url: String,
}

impl Server {
    fn launch(dir: &Path) -> Process {
        let configuration = dir.join("nats-server.conf");
        let configuration = configuration.to_str().expect("a path that is text");
        Process::start("nats-server", &needs::original_nats_server(), &["-c", configuration], dir)
    }
}

impl Cluster {
    /// Starts all servers and waits until they are ready.
    pub(crate) async fn start(dir: &Path) -> Self {
        Self::start_named(dir, "shop", &free_ports(2 * SERVERS), |_| String::new()).await
    }

    /// Starts two clusters that are joined by gateways.
    pub(crate) async fn supercluster(dir: &Path, names: [&'static str; 2]) -> [Self; 2] {
        let ports = free_ports(6 * SERVERS);
        let (gateways, ports) = ports.split_at(2 * SERVERS);
        let remote = |(name, addresses): (&&str, &[String])| {
            format!(
                "{{ name: {name}, urls: {:?} }}",
                Vec::from_iter(addresses.iter().map(|at| format!("nats://{at}")))
            )
        };
        let remotes = Vec::from_iter(names.iter().zip(gateways.chunks(SERVERS)).map(remote)).join(", ");

        let start = async |nth: usize| {
            let name = names[nth];
            let gateway = |at: usize| {
                let listen = &gateways[nth * SERVERS + at];
                format!("gateway {{ name: {name}, listen: \"{listen}\", gateways: [{remotes}] }}")
            };
            Self::start_named(&dir.join(name), name, &ports[2 * nth * SERVERS..][..2 * SERVERS], gateway)
                .await
        };
        [start(0).await, start(1).await]
    }

    /// `extra` returns more configuration for each server.
    async fn start_named(
        dir: &Path,
        name: &'static str,
        ports: &[String],
        extra: impl Fn(usize) -> String,
    ) -> Self {
        let (clients, routes) = ports.split_at(SERVERS);
        let all: Vec<String> = routes.iter().map(|route| format!("\"nats://{route}\"")).collect();
        let all = all.join(", ");

        let servers = clients.iter().zip(routes).enumerate().map(|(at, (client, route))| {
            let dir = dir.join(format!("server-{at}"));
            std::fs::create_dir_all(&dir).expect("created");
            let store = dir.display();
            let extra = extra(at);
            let configuration = format!(
                "server_name: \"{name}-{at}\"\nlisten: \"{client}\"\njetstream {{ store_dir: \"{store}\", sync_interval: always }}\n\
                 cluster {{ name: {name}, listen: \"{route}\", routes: [{all}] }}\n{extra}"
            );
            std::fs::write(dir.join("nats-server.conf"), configuration).expect("written");
            Server { process: Server::launch(&dir), dir, url: format!("nats://{client}") }
        });

        let mut cluster = Self { name, servers: servers.collect() };
        for at in 0..SERVERS {
            cluster.wait_until_ready(at).await;
        }
        cluster
    }

    /// Waits until a server accepts clients.
    async fn wait_until_ready(&mut self, at: usize) {
        let process = &mut self.servers[at].process;
        eventually("a server is ready", async || {
            process.assert_running();
            let log = process.log();
            if log.contains("Server is ready") { Ok(()) } else { Err(log) }
        })
        .await;
    }

    /// The addresses of all servers, separated by commas. Clients connect to any of them.
    pub(crate) fn url(&self) -> String {
        let urls: Vec<&str> = self.servers.iter().map(|server| server.url.as_str()).collect();
        urls.join(",")
    }

    /// Opens a connection of the test to one server.
    pub(crate) async fn connect_to(&self, at: usize) -> JetStreamClient {
        super::node::connected(self.servers[at].url.clone()).await
    }

    /// Sends SIGKILL to a server.
    pub(crate) fn kill(&mut self, at: usize) {
        self.servers[at].process.kill();
    }

    /// Stops a server with SIGTERM.
    pub(crate) async fn stop(&mut self, at: usize) {
        self.signal(at, Signal::TERM);
        self.servers[at].process.exit().await;
    }

    /// Starts a server again with the same store and address, and waits until it is ready.
    pub(crate) async fn restart(&mut self, at: usize) {
        let server = &mut self.servers[at];
        server.process = Server::launch(&server.dir);
        self.wait_until_ready(at).await;
    }

    /// Kills a server, and starts it again without its data.
    pub(crate) async fn replace_disk(&mut self, at: usize) {
        self.kill(at);
        std::fs::remove_dir_all(self.servers[at].dir.join("jetstream")).expect("removed");
        self.restart(at).await;
    }

    /// Closes the routes between a server and the others, but not the connections of its clients.
    pub(crate) fn isolate(&self, at: usize) {
        let file = self.servers[at].dir.join("nats-server.conf");
        let configuration = std::fs::read_to_string(&file).expect("read");
        let (before, rest) = configuration.split_once("routes: [").expect("routes");
        let (_, after) = rest.split_once(']').expect("the end of the routes");

        // The server calls nobody, and the others do not know the password.
        let isolated = format!("{before}authorization {{ user: none, password: none }}{after}");
        std::fs::write(&file, isolated).expect("written");
        self.signal(at, Signal::HUP);
    }

    /// Waits until a server has at least as many streams and consumers on its disk as each of the others.
    pub(crate) async fn wait_until_recovered(&self, at: usize) {
        let raft_groups = |server: &Server| {
            std::fs::read_dir(server.dir.join("jetstream/$SYS/_js_")).map_or(0, Iterator::count)
        };
        eventually("the server has joined all Raft groups", async || {
            let counts = Vec::from_iter(self.servers.iter().map(raft_groups));
            if counts.iter().all(|count| (1..=counts[at]).contains(count)) {
                Ok(())
            } else {
                Err(format!("{counts:?}"))
            }
        })
        .await;
    }

    /// Sends a signal to a server.
    pub(crate) fn signal(&self, at: usize, signal: Signal) {
        self.servers[at].process.signal(signal);
    }

    /// The index of the server that leads a stream.
    pub(crate) async fn leader(&self, broker: &JetStreamClient, stream: PlatformStream) -> usize {
        eventually("a stream has a leader", async || {
            let info = info(broker, stream).await?;
            let leader =
                info["cluster"]["leader"].as_str().and_then(|name| name.rsplit_once('-')?.1.parse().ok());
            leader.ok_or_else(|| info.to_string())
        })
        .await
    }

    /// Waits until every server has all messages of every stream. After that, any server can fail.
    pub(crate) async fn wait_until_replicated(&self, broker: &JetStreamClient) {
        eventually("every server has all messages", async || {
            for stream in PlatformStream::ALL {
                let info = info(broker, stream).await?;
                if !self.is_replicated(&info) {
                    return Err(info.to_string());
                }
            }
            Ok(())
        })
        .await;
    }

    /// Waits until every server has the state of every durable consumer. Consumers have Raft groups of their own.
    pub(crate) async fn wait_until_consumers_are_replicated(&self, broker: &JetStreamClient) {
        eventually("every server has all consumers", async || {
            for stream in PlatformStream::ALL {
                let list = ask(broker, &format!("CONSUMER.LIST.{stream}")).await?;
                let consumers = list["consumers"].as_array().map(Vec::as_slice).unwrap_or_default();
                let mut durable = consumers.iter().filter(|info| info["config"]["durable_name"].is_string());
                if list["total"] != consumers.len() || !durable.all(|info| self.is_replicated(info)) {
                    return Err(list.to_string());
                }
            }
            Ok(())
        })
        .await;
    }

    /// Reads the description of a stream or a consumer.
    fn is_replicated(&self, info: &Value) -> bool {
        let replicas = info["cluster"]["replicas"].as_array().map(Vec::as_slice).unwrap_or_default();
        let has_all = |replica: &Value| replica["current"] == true && replica["offline"] != true;
        let is_here = info["cluster"]["name"] == self.name && info["cluster"]["leader"].is_string();
        is_here && replicas.len() + 1 == SERVERS && replicas.iter().all(has_all)
    }
}

/// Free addresses. The servers must know each other's addresses before they start.
///
/// Each port stays bound until the tests end, so no other test gets it. A socket that is only bound lets a server listen there.
pub(crate) fn free_ports(count: usize) -> Vec<String> {
    let reserve = |_| {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_reuseaddr(true).expect("an option");
        socket.bind((Ipv4Addr::LOCALHOST, 0).into()).expect("a port");

        let address = socket.local_addr().expect("an address").to_string();
        std::mem::forget(socket);
        address
    };
    (0..count).map(reserve).collect()
}

async fn info(broker: &JetStreamClient, stream: PlatformStream) -> Result<Value, String> {
    ask(broker, &format!("STREAM.INFO.{stream}")).await
}
