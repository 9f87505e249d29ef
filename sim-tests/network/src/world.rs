//! The supervisor of the simulated processes: it starts, stops and kills them. A process that exits by itself fails the run.

use crate::node::Journal;
use crate::{Action, Node};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Shop;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::mpsc::Sender;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::signal::SIGTERM;
use tokio::sync::{oneshot, watch};

/// Longer than the longest drain, which is that of a gateway.
const EXIT_WITHIN: Duration = Duration::from_secs(35);

struct Process {
    sigterm: watch::Sender<()>,
    /// Announces an exit, and says who waits for its code.
    expect_exit: oneshot::Sender<oneshot::Sender<ExitCode>>,
}

pub(crate) struct World {
    actions: Sender<Action>,
    journal: Journal,
    running: RefCell<BTreeMap<Node, Process>>,
    /// One for each node, so that its connections are reused.
    clients: BTreeMap<Node, Shop>,
}

impl World {
    pub(crate) fn new(actions: Sender<Action>, journal: Journal) -> Self {
        let clients = BTreeMap::from(Node::ALL.map(|node| (node, node.shop())));
        Self { actions, journal, running: RefCell::default(), clients }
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

        let journal = self.journal;
        let main = async move || {
            let code = SIGTERM.scope(sigterm, node.run(journal)).await;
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
            let exit = tokio::time::timeout(EXIT_WITHIN, exit).await;
            code = exit.unwrap_or_else(|_| panic!("{node:?} still runs {EXIT_WITHIN:?} after SIGTERM")).ok();
        }
        self.kill(node);
        code
    }

    pub(crate) async fn ready(&self, node: Node) {
        eventually(&format!("{node:?} is ready"), async || match node {
            Node::Broker | Node::Services => {
                TcpStream::connect(node.address()).await.map(drop).map_err(|error| error.to_string())
            }
            Node::Aggregate | Node::Projection | Node::Runner | Node::SecondRunner | Node::Gateway => {
                self.client(node).check_ready().await
            }
        })
        .await;
    }
}
