//! The environment of a test: a broker, the services of the example shop and a temporary folder. Tests start nodes in it.

pub(crate) mod cluster;
pub(crate) mod fleet;
mod node;
mod proxy;
mod services;
pub(crate) mod shop;

#[path = "../../../../io-nats/tests/nats_server/mod.rs"]
mod nats_server;

pub(crate) use fleet::Fleet;
pub(crate) use nats_server::patience::eventually;
pub(crate) use nats_server::process::Process;
pub(crate) use nats_server::{NatsServer, original};
pub(crate) use node::{Node, cloudlysis, cloudlysis_in};
pub(crate) use proxy::{Direction, Link};
pub(crate) use services::Services;

use cloudlysis_io_nats::client::JetStreamClient;
use cluster::Cluster;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

/// Timeout for operations that take milliseconds on an idle machine.
pub(crate) const SOON: Duration = Duration::from_secs(20);
/// Timeout for operations that take seconds on an idle machine.
pub(crate) const LATER: Duration = Duration::from_secs(90);

/// The environment of the nodes. The order of the fields is the order in which they are dropped: processes before files.
#[derive(Debug)]
pub(crate) struct World {
    /// `None` if `dev` runs its embedded broker.
    broker: Option<NatsServer>,
    /// Several servers instead of `broker`.
    cluster: Option<Cluster>,
    /// The program of the broker.
    program: Option<PathBuf>,
    /// A proxy that the nodes connect to instead of the broker.
    link: Option<Link>,
    pub(crate) services: Services,
    dir: TempDir,
}

impl World {
    /// Starts this program as the broker.
    pub(crate) async fn on(broker: &Path) -> Self {
        let mut world = Self::without_broker().await;
        world.broker = Some(NatsServer::start(broker, world.dir()).await);
        world.program = Some(broker.to_owned());
        world
    }

    /// Starts a cluster of three `nats-server` processes as the broker.
    pub(crate) async fn on_cluster() -> Self {
        let mut world = Self::without_broker().await;
        world.cluster = Some(Cluster::start(world.dir()).await);
        world
    }

    pub(crate) fn cluster(&mut self) -> &mut Cluster {
        self.cluster.as_mut().expect("a cluster")
    }

    /// How many replicas of each stream the broker can have.
    pub(crate) fn replicas(&self) -> usize {
        self.cluster.as_ref().map_or(1, |_| cluster::SERVERS)
    }

    /// Without a broker: `dev` runs its embedded one.
    pub(crate) async fn without_broker() -> Self {
        cloudlysis_io_nats::install_tls_provider();
        let dir = tempfile::tempdir().expect("a directory");
        let services = Services::start(dir.path()).await;
        Self { broker: None, cluster: None, program: None, link: None, services, dir }
    }

    pub(crate) fn broker_url(&self) -> String {
        let cluster = self.cluster.as_ref().map(Cluster::url);
        cluster.unwrap_or_else(|| self.broker.as_ref().expect("a broker process").url())
    }

    pub(crate) fn broker_process(&mut self) -> &mut NatsServer {
        self.broker.as_mut().expect("a broker process")
    }

    /// Kills the broker, if it is a separate process.
    pub(crate) fn stop_broker(&mut self) {
        if let Some(broker) = &mut self.broker {
            broker.kill();
        }
    }

    /// Replaces the broker with an empty one, at another address.
    pub(crate) async fn replace_broker(&mut self) {
        let dir = self.data("new-broker");
        std::fs::create_dir_all(&dir).expect("created");
        self.broker = Some(NatsServer::start(self.program.as_ref().expect("a broker process"), &dir).await);
    }

    /// Starts a second server with the broker's program and this configuration of users.
    pub(crate) async fn broker_with_authorization(&self, authorization: &str) -> NatsServer {
        let dir = self.data("guarded");
        std::fs::create_dir_all(&dir).expect("created");
        std::fs::write(dir.join("nats-server.conf"), authorization).expect("written");
        NatsServer::start(self.program.as_ref().expect("a broker process"), &dir).await
    }

    /// Nodes that start after this call connect to the broker through a proxy that can drop bytes.
    pub(crate) async fn link(&mut self) {
        let broker = self.broker_url();
        self.link = Some(Link::to(broker.trim_start_matches("nats://").to_owned()).await);
    }

    pub(crate) fn link_to_broker(&self) -> &Link {
        self.link.as_ref().expect("a link")
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The path of a data directory.
    pub(crate) fn data(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts all nodes of the shop in one process and waits until they are ready.
    pub(crate) async fn dev(&self, data: &str) -> Node {
        let mut node = self.start_dev(data, &[]).await;
        node.ready().await;
        node
    }

    /// Copies the manifests of the shop and adds or replaces some: file name and content.
    pub(crate) fn application_with(&self, manifests: &[(&str, &str)]) -> PathBuf {
        let folder = self.data("application");
        std::fs::create_dir_all(&folder).expect("created");
        copy_folder(Path::new(SHOP), &folder);
        for (name, text) in manifests {
            std::fs::write(folder.join(name), text).expect("written");
        }
        folder
    }

    /// Starts all nodes of an application in one process and waits until they are ready.
    pub(crate) async fn dev_of(&self, application: &Path, data: &str) -> Node {
        let data = self.data(data);
        let paths = [application, &data].map(|path| path.to_str().expect("a path that is text"));
        let arguments = ["dev", paths[0], "--data", paths[1], "--listen", "127.0.0.1:0"];
        let mut node = self.start("dev", &arguments).await;
        node.ready().await;
        node
    }

    /// Starts all nodes of the shop in one process, with extra arguments. They may not be ready yet.
    pub(crate) async fn start_dev(&self, data: &str, extra: &[&str]) -> Node {
        self.start_dev_of(SHOP, data, extra).await
    }

    /// Like [`start_dev`](Self::start_dev), for another application.
    pub(crate) async fn start_dev_of(&self, app: &str, data: &str, extra: &[&str]) -> Node {
        let data = self.data(data);
        let data = data.to_str().expect("a path that is text");
        let mut arguments = vec!["dev", app, "--data", data, "--listen", "127.0.0.1:0"];
        arguments.extend(extra);
        self.start("dev", &arguments).await
    }

    /// Like [`start_dev_of`](Self::start_dev_of), with additional environment variables: `NAME=value`.
    #[cfg(feature = "otlp")]
    pub(crate) async fn start_dev_in(&self, environment: &[String], app: &str, extra: &[&str]) -> Node {
        let data = self.data("data");
        let data = data.to_str().expect("a path that is text");
        let mut arguments = vec!["dev", app, "--data", data, "--listen", "127.0.0.1:0"];
        arguments.extend(extra);
        Node::start_in(environment, "dev", &self.with_addresses(&arguments), self.dir()).await
    }

    /// Starts a gateway as a separate process. It has no state and no connection to the broker.
    pub(crate) async fn serve_gateway(&self, extra: &[&str]) -> Node {
        let mut arguments = vec!["serve", "gateway", SHOP, "--listen", "127.0.0.1:0"];
        // There is no load balancer that must first notice the shutdown.
        arguments.extend(["--set", "shutdown_delay_ms=0"]);
        arguments.extend(extra);
        let arguments: Vec<String> = arguments.into_iter().map(str::to_owned).chain(self.vars()).collect();
        Node::start("gateway", &arguments, self.dir()).await
    }

    /// Starts another kind of node as a separate process.
    pub(crate) async fn serve(&self, kind: &str, data: &str, extra: &[&str]) -> Node {
        self.serve_of(SHOP, kind, data, extra).await
    }

    /// Like [`serve`](Self::serve), for another application.
    pub(crate) async fn serve_of(&self, app: &str, kind: &str, data: &str, extra: &[&str]) -> Node {
        let data = self.data(data);
        let data = data.to_str().expect("a path that is text");
        let mut arguments = vec!["serve", kind, app, "--data", data];
        if !extra.contains(&"--listen") {
            arguments.extend(["--listen", "127.0.0.1:0"]);
        }
        arguments.extend(extra);
        self.start(kind, &arguments).await
    }

    async fn start(&self, name: &str, arguments: &[&str]) -> Node {
        Node::start(name, &self.with_addresses(arguments), self.dir()).await
    }

    /// Adds the addresses of the broker and of the services to the arguments.
    pub(crate) fn with_addresses(&self, arguments: &[&str]) -> Vec<String> {
        let url = self.link.as_ref().map(|link| link.url.clone());
        let url = url.or_else(|| self.cluster.as_ref().map(Cluster::url));
        let broker = match url.or_else(|| self.broker.as_ref().map(NatsServer::url)) {
            Some(url) => ["--broker".to_owned(), url],
            None => ["--broker-listen".to_owned(), "127.0.0.1:0".to_owned()],
        };
        // An application without effects uses no variables, and variables that are not used are refused.
        let has_effects = arguments.iter().any(|argument| Path::new(argument).join("effects").is_dir());
        let vars = has_effects.then(|| self.vars()).into_iter().flatten();
        arguments.iter().map(|argument| (*argument).to_owned()).chain(broker).chain(vars).collect()
    }

    fn vars(&self) -> impl Iterator<Item = String> + use<> {
        let services = &self.services.url;
        let host = services.trim_start_matches("http://");
        let vars = [format!("services={services}"), format!("services_host={host}")];
        vars.into_iter().flat_map(|var| ["--var".to_owned(), var])
    }

    /// Opens a connection of the test to the broker.
    pub(crate) async fn broker(&self) -> JetStreamClient {
        node::connected(self.broker_url()).await
    }
}

pub(crate) fn copy_folder(from: &Path, to: &Path) {
    for entry in std::fs::read_dir(from).expect("a folder") {
        let entry = entry.expect("an entry");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            std::fs::create_dir_all(&target).expect("created");
            copy_folder(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), &target).expect("copied");
        }
    }
}

/// The manifests of the example shop.
pub(crate) const SHOP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/shop");

/// Prints a line that is shown if the test fails, or with `--nocapture`.
#[expect(clippy::print_stderr, reason = "the test harness decides whether it is shown")]
pub(crate) fn note(line: &str) {
    eprintln!("{line}");
}
