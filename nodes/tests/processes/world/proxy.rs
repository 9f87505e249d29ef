//! A TCP proxy between the nodes and their broker. It can silently drop all bytes in one direction.
//!
//! ```text
//!  node ── to broker ──► link ──► broker           `ToBroker` blocked: requests never arrive
//!       ◄── to nodes ───     ◄───                  `ToNodes` blocked: requests arrive, but their responses do not
//! ```
//!
//! A connection that has lost bytes never forwards bytes again, because both ends would read incomplete messages.
//! Connections that are opened after [`Link::repair`] are complete.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Direction {
    ToBroker,
    ToNodes,
}

#[derive(Debug, Default)]
struct State {
    blocked: Mutex<Option<Direction>>,
    /// The number of repairs. Connections from before a repair forward nothing.
    repairs: AtomicU32,
}

impl State {
    fn blocked(&self) -> Option<Direction> {
        *self.blocked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A running proxy.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    pub(crate) url: String,
    state: Arc<State>,
}

impl Link {
    /// Starts a proxy to a broker at `host:port`.
    pub(crate) async fn to(broker: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("nats://{}", listener.local_addr().expect("an address"));
        let state = Arc::new(State::default());
        let link = Self { url, state: Arc::clone(&state) };
        tokio::spawn(async move {
            while let Ok((node, _)) = listener.accept().await {
                tokio::spawn(connect(node, broker.clone(), Arc::clone(&state)));
            }
        });
        link
    }

    /// Drops all bytes in this direction until [`repair`](Self::repair).
    pub(crate) fn block(&self, direction: Direction) {
        *self.state.blocked.lock().unwrap_or_else(PoisonError::into_inner) = Some(direction);
    }

    /// New connections forward everything again.
    pub(crate) fn repair(&self) {
        self.state.repairs.fetch_add(1, Ordering::Relaxed);
        *self.state.blocked.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

/// Connects a node to the broker, until the broker closes the connection.
async fn connect(node: TcpStream, broker: String, state: Arc<State>) {
    let Ok(broker) = TcpStream::connect(broker).await else { return };
    let (from_node, to_node) = node.into_split();
    let (from_broker, to_broker) = broker.into_split();

    tokio::spawn(forward(from_node, to_broker, Direction::ToBroker, Arc::clone(&state)));
    forward(from_broker, to_node, Direction::ToNodes, state).await;
}

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, direction: Direction, state: Arc<State>) {
    let repairs_at_start = state.repairs.load(Ordering::Relaxed);
    let mut bytes = vec![0; 1 << 16];
    let mut is_complete = true;
    while let Ok(count @ 1..) = from.read(&mut bytes).await {
        is_complete &=
            state.blocked() != Some(direction) && state.repairs.load(Ordering::Relaxed) == repairs_at_start;
        if is_complete && to.write_all(&bytes[..count]).await.is_err() {
            return;
        }
    }
}
