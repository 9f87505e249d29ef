//! The environment of a test: a broker, the services of the example shop and a temporary folder. Tests start nodes in it.

pub(crate) mod cluster;
pub(crate) mod fleet;
mod node;
mod proxy;

pub(crate) use fleet::Fleet;
pub(crate) use node::{Node, cloudlysis, cloudlysis_in, connected};
pub(crate) use proxy::{Direction, Link};

use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::discovery::discover;
use cloudlysis_testkit::audit::FinalState;
use cloudlysis_testkit::nats_server::NatsServer;
use cloudlysis_testkit::needs;
use cloudlysis_testkit::services::Services;
use cluster::Cluster;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// Our own server. It accepts the flags of the original.
const OUR_SERVER: &str = env!("CARGO_BIN_EXE_cloudlysis-nats-server");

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
    /// The address that the nodes use instead of that of `broker`.
    other_url: Option<String>,
    domain: Option<String>,
    /// Settings for `serve`, each with the kind of its node.
    settings: Vec<(&'static str, String)>,
    pub(crate) services: Services,
    dir: TempDir,
}

impl World {
    /// Starts the server in `CLOUDLYSIS_TEST_NATS_SERVER` as the broker, or else our own.
    pub(crate) async fn with_broker() -> Self {
        Self::on(&needs::nats_server_or(OUR_SERVER)).await
    }

    /// Starts the original `nats-server` as the broker.
    pub(crate) async fn on_original_server() -> Self {
        Self::on(&needs::original_nats_server()).await
    }

    /// Starts our own server as the broker.
    pub(crate) async fn on_our_server() -> Self {
        Self::on(Path::new(OUR_SERVER)).await
    }

    async fn on(broker: &Path) -> Self {
        let mut world = Self::without_broker();
        world.broker = Some(NatsServer::start(broker, world.dir()).await);
        world.program = Some(broker.to_owned());
        world
    }

    /// Starts a cluster of three `nats-server` processes as the broker.
    pub(crate) async fn on_cluster() -> Self {
        let mut world = Self::without_broker();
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
    pub(crate) fn without_broker() -> Self {
        cloudlysis_io_nats::install_tls_provider();
        let dir = tempfile::tempdir().expect("a directory");
        let services = Services::start();
        Self {
            broker: None,
            cluster: None,
            program: None,
            link: None,
            other_url: None,
            domain: None,
            settings: Vec::new(),
            services,
            dir,
        }
    }

    pub(crate) fn use_cluster(&mut self, cluster: Cluster) {
        self.cluster = Some(cluster);
    }

    /// Nodes that start after this call connect to this address.
    pub(crate) fn use_broker(&mut self, url: &str) {
        self.other_url = Some(url.to_owned());
    }

    /// Nodes that start after this call use the streams of this JetStream domain.
    pub(crate) fn use_domain(&mut self, domain: &str) {
        self.domain = Some(domain.to_owned());
        for node in ["aggregate", "projection", "runner"] {
            self.set(node, &format!("broker_domain={domain}"));
        }
    }

    /// Nodes of this kind that start after this call get a setting: `NAME=VALUE`.
    pub(crate) fn set(&mut self, node: &'static str, setting: &str) {
        self.settings.push((node, setting.to_owned()));
    }

    pub(crate) fn broker_url(&self) -> String {
        let url = self.other_url.clone().or_else(|| self.cluster.as_ref().map(Cluster::url));
        url.unwrap_or_else(|| self.broker.as_ref().expect("a broker process").url())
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
        self.broker = Some(NatsServer::start(self.program.as_ref().expect("a broker process"), &dir).await);
    }

    /// Starts a second server with the broker's program and this configuration of users.
    pub(crate) async fn broker_with_authorization(&self, authorization: &str) -> NatsServer {
        let program = self.program.as_ref().expect("a broker process");
        NatsServer::start_with(program, &self.data("guarded"), authorization).await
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

        // Most added manifests have no schemas.
        if !manifests.is_empty() {
            let app = std::fs::read_to_string(folder.join("app.yaml")).expect("a manifest");
            std::fs::write(folder.join("app.yaml"), app.replace("types: strict\n", "")).expect("written");
        }

        for (name, text) in manifests {
            let path = folder.join(name);
            std::fs::create_dir_all(path.parent().expect("a folder")).expect("created");
            std::fs::write(path, text).expect("written");
        }
        folder
    }

    /// Starts all nodes of an application in one process and waits until they are ready.
    pub(crate) async fn dev_of(&self, application: &Path, data: &str) -> Node {
        let application = application.to_str().expect("a path that is text");
        let mut node = self.start_dev_of(application, data, &[]).await;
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
        self.serve_gateway_of(SHOP, extra).await
    }

    /// Like [`serve_gateway`](Self::serve_gateway), for another application.
    pub(crate) async fn serve_gateway_of(&self, app: &str, extra: &[&str]) -> Node {
        let mut arguments = vec!["serve", "gateway", app, "--listen", "127.0.0.1:0"];
        // There is no load balancer that must first notice the shutdown.
        arguments.extend(["--set", "shutdown_delay_ms=0"]);
        arguments.extend(extra);
        let arguments: Vec<String> =
            arguments.into_iter().map(str::to_owned).chain(self.services.arguments()).collect();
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
        let mut all: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        all.extend(self.broker_arguments());
        for (_, setting) in self.settings.iter().filter(|(node, _)| arguments.starts_with(&["serve", node])) {
            all.extend(["--set".to_owned(), setting.clone()]);
        }

        // An application without effects uses no variables, and variables that are not used are refused.
        let has_effects = arguments.iter().any(|argument| Path::new(argument).join("effects").is_dir());
        if has_effects {
            all.extend(self.services.arguments());
        }
        all
    }

    fn broker_arguments(&self) -> [String; 2] {
        if let Some(link) = &self.link {
            ["--broker".to_owned(), link.url.clone()]
        } else if self.cluster.is_some() || self.broker.is_some() || self.other_url.is_some() {
            ["--broker".to_owned(), self.broker_url()]
        } else {
            ["--broker-listen".to_owned(), "127.0.0.1:0".to_owned()]
        }
    }

    /// Waits until a process with all nodes is idle, and reads the state of the shop.
    pub(crate) async fn final_state(&self, node: &Node) -> FinalState {
        let shop = node.shop();
        let nodes = [("projection", &shop), ("runner", &shop)];
        FinalState::read(self.services.client(), &node.broker().await, &shop, &nodes).await
    }

    /// Opens a connection of the test to the broker.
    pub(crate) async fn broker(&self) -> JetStreamClient {
        let client = node::connected_to_domain(self.broker_url(), self.domain.as_deref()).await;
        discover(&client, &PlatformStream::ALL).await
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

/// A copy of the shop with one file changed.
pub(crate) fn shop_with(file: &str, from: &str, to: &str) -> TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    copy_folder(Path::new(SHOP), dir.path());
    let path = dir.path().join(file);
    let text = std::fs::read_to_string(&path).expect("a manifest");
    assert!(text.contains(from), "{file} has no {from:?}");
    std::fs::write(&path, text.replacen(from, to, 1)).expect("written");
    dir
}

pub(crate) fn write_secret(dir: &Path, name: &str, value: &str) {
    let path = dir.join(name);
    std::fs::create_dir_all(path.parent().expect("a folder")).expect("created");
    std::fs::write(path, value).expect("written");
}

/// The manifests of the example shop.
pub(crate) const SHOP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/shop");
