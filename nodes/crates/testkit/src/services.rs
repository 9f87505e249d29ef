//! The external services of the example shop, served by a thread of the test process.
//!
//! A pause blocks that thread. For callers this is like SIGSTOP for a process: the kernel still accepts connections and
//! requests, and they are answered after the pause.

use crate::shop::Shop;
use shop_services::Operation;
use std::net::TcpListener;
use std::sync::{Mutex, mpsc};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Payments, shipping and mail. They stop when this value is dropped.
#[derive(Debug)]
pub struct Services {
    pub url: String,
    client: Shop,
    pauses: UnboundedSender<Pause>,
    /// The pause lasts as long as this sender exists.
    current_pause: Mutex<Option<mpsc::Sender<()>>>,
}

/// Asks the thread of the services to block.
#[derive(Debug)]
struct Pause {
    began: mpsc::Sender<()>,
    ended: mpsc::Receiver<()>,
}

impl Services {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));

        let (pauses, requested_pauses) = unbounded_channel();
        std::thread::spawn(|| serve(listener, requested_pauses));
        Self { client: Shop::of(url.clone()), url, pauses, current_pause: Mutex::default() }
    }

    /// The services answer no requests until [`resume`](Self::resume).
    pub fn pause(&self) {
        let mut current_pause = self.current_pause.lock().expect("no panic with the lock");
        if current_pause.is_some() {
            return;
        }

        let (began, has_begun) = mpsc::channel();
        let (end, ended) = mpsc::channel();
        self.pauses.send(Pause { began, ended }).expect("the services run");
        has_begun.recv().expect("the services run");
        *current_pause = Some(end);
    }

    pub fn resume(&self) {
        *self.current_pause.lock().expect("no panic with the lock") = None;
    }

    pub fn client(&self) -> &Shop {
        &self.client
    }

    /// All operations that were ever requested.
    pub async fn operations(&self) -> Vec<Operation> {
        self.client.operations().await
    }

    /// The arguments that give a node of the shop the address of these services.
    pub fn arguments(&self) -> Vec<String> {
        let host = self.url.trim_start_matches("http://");
        vec![
            "--var".to_owned(),
            format!("services={}", self.url),
            "--var".to_owned(),
            format!("services_host={host}"),
        ]
    }
}

fn serve(listener: TcpListener, mut pauses: UnboundedReceiver<Pause>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        listener.set_nonblocking(true).expect("a socket");
        let listener = tokio::net::TcpListener::from_std(listener).expect("a socket");
        let router = shop_services::Services::default().router();
        tokio::spawn(axum::serve(listener, router).into_future());

        while let Some(pause) = pauses.recv().await {
            pause.began.send(()).ok();
            // This blocks the only thread of the runtime, and so all requests.
            pause.ended.recv().ok();
        }
    });
}
