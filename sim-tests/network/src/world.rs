//! The supervisor of the simulated processes: it starts, stops and kills them. A process that exits by itself fails the run.
//!
//! The files that are shared with the process tests import from `world`, so the names here are the same as there.

#[path = "../../../io-nats/tests/nats_server/patience.rs"]
mod patience;
#[path = "../../../nodes/tests/processes/world/shop.rs"]
#[expect(dead_code, reason = "the process tests use the rest")]
pub(crate) mod shop;

pub(crate) use crate::Node;

use crate::Action;
use shop::Shop;
use shop_services::Operation;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::signal::SIGTERM;
use tokio::sync::{oneshot, watch};

/// Longer than the longest drain, which is that of a gateway.
pub(crate) const SOON: Duration = Duration::from_secs(35);
/// Long enough for a fault, the detection of a dead connection, and a retry after a timeout.
pub(crate) const LATER: Duration = Duration::from_secs(120);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Waits for a condition, with longer pauses than the process tests. Otherwise the polling would take most of the real time.
pub(crate) async fn eventually<T>(
    what: &str,
    within: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    let started = Instant::now();
    patience::eventually(what, within, async || {
        tokio::time::sleep((started.elapsed() / 4).min(PAUSE_MAX)).await;
        attempt().await
    })
    .await
}

struct Process {
    sigterm: watch::Sender<()>,
    /// Announces an exit, and says who waits for its code.
    expect_exit: oneshot::Sender<oneshot::Sender<ExitCode>>,
}

pub(crate) struct World {
    actions: Sender<Action>,
    running: RefCell<BTreeMap<Node, Process>>,
    /// They are reused, because a new client reads all certificates of the system.
    clients: BTreeMap<Node, Shop>,
    pub(crate) services: Services,
}

impl World {
    pub(crate) fn new(actions: Sender<Action>) -> Self {
        let clients = BTreeMap::from(Node::ALL.map(|node| (node, node.shop())));
        let services = Services(clients[&Node::Services].clone());
        Self { actions, running: RefCell::default(), clients, services }
    }

    pub(crate) fn client(&self, node: Node) -> &Shop {
        &self.clients[&node]
    }

    /// The simulator performs the action before its next step.
    pub(crate) fn request(&self, action: Action) {
        self.actions.send(action).expect("the simulator runs");
    }

    pub(crate) fn start(&self, node: Node) {
        let sigterm = watch::Sender::new(());
        let (expect_exit, mut expected) = oneshot::channel();
        self.running.borrow_mut().insert(node, Process { sigterm: sigterm.clone(), expect_exit });
        let main = async move || {
            let code = SIGTERM.scope(sigterm, node.run()).await;
            let Ok(supervisor) = expected.try_recv() else { panic!("{node:?} exited by itself: {code:?}") };
            supervisor.send(code).ok();
            std::future::pending().await
        };
        self.request(Action::Start(node, Box::new(|| Box::pin(main()))));
    }

    pub(crate) fn kill(&self, node: Node) {
        self.running.borrow_mut().remove(&node);
        self.request(Action::Kill(node));
    }

    /// Sends SIGTERM and waits for the exit. A process without a handler ends immediately and has no exit code.
    pub(crate) async fn stop(&self, node: Node) -> Option<ExitCode> {
        let process = self.running.borrow_mut().remove(&node).expect("the process runs");
        let (sender, exit) = oneshot::channel();
        process.expect_exit.send(sender).ok();
        let mut code = None;
        if process.sigterm.send(()).is_ok() {
            let exit = tokio::time::timeout(SOON, exit).await;
            code = exit.unwrap_or_else(|_| panic!("{node:?} still runs {SOON:?} after SIGTERM")).ok();
        }
        self.kill(node);
        code
    }

    pub(crate) async fn ready(&self, node: Node) {
        eventually(&format!("{node:?} is ready"), LATER, async || match node {
            Node::Broker | Node::Services => {
                TcpStream::connect(node.address()).await.map(drop).map_err(|error| error.to_string())
            }
            Node::Aggregate | Node::Projection | Node::Runner | Node::Gateway => {
                let (status, body) = self.client(node).get("/ready").await?;
                if status == 200 { Ok(()) } else { Err(body.to_string()) }
            }
        })
        .await;
    }
}

/// A client of the shop's services.
pub(crate) struct Services(Shop);

impl Services {
    pub(crate) async fn operations(&self) -> Vec<Operation> {
        let (_, mut ledger) = self.0.get("/ledger").await.expect("the services answer");
        serde_json::from_value(ledger["operations"].take()).expect("operations")
    }
}
