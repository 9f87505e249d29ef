//! Service discovery for `serve all`: each process announces its address through NATS, and hears those of the others.
//!
//! A peer gets the admin token with each call. So an announcement has a hash of the address and the token, and one without it is
//! ignored. Otherwise anybody who can publish could ask for the token.
//!
//! Limit: [`PEERS_MAX`] peers. Further ones are ignored.

use cloudlysis_core::CollectTree;
use cloudlysis_core::wire::id::derive_hex;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::task;
use cloudlysis_process::loopback::is_loopback_host;
use cloudlysis_process::probes::Findings;
use cloudlysis_process::random::unique_id;
use cloudlysis_process::token::Token;
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const SUBJECT: &str = "cloudlysis.presence.PROCESSES";
const ANNOUNCE_EVERY: Duration = Duration::from_millis(500);
/// A peer is gone after this time. That is longer than a connection needs to move to another NATS server.
const SILENCE_MAX: Duration = Duration::from_secs(5);
pub(crate) const PEERS_MAX: usize = 256;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Announcement {
    process: u64,
    machine: String,
    url: String,
    proof: String,
}

fn proof(url: &str, token: Option<&Token>) -> String {
    derive_hex(&["peer", token.map_or("", Token::as_str), url])
}

/// Texts, each with the time at which it was last heard.
#[derive(Default)]
struct Recent(BTreeMap<String, Instant>);

impl Recent {
    fn add(&mut self, text: String) {
        if self.0.len() < PEERS_MAX || self.0.contains_key(&text) {
            self.0.insert(text, Instant::now());
        }
    }

    fn current(&mut self) -> BTreeSet<String> {
        self.0.retain(|_, heard_at| heard_at.elapsed() < SILENCE_MAX);
        self.0.keys().cloned().collect_tree()
    }
}

#[derive(Default)]
struct Heard {
    urls: Recent,
    /// Why other processes cannot be called.
    problems: Recent,
}

/// The other processes of an installation. This one is announced until the value is dropped.
pub(crate) struct Peers {
    own: Announcement,
    token: Option<Token>,
    heard: Mutex<Heard>,
    urls: watch::Sender<BTreeSet<String>>,
}

impl Peers {
    /// A process that has no peers until [`Self::join`]. `url` is its own address.
    #[must_use]
    pub(crate) fn new(machine: String, url: String, token: Option<Token>) -> Arc<Self> {
        let own = Announcement { process: unique_id(), machine, proof: proof(&url, token.as_ref()), url };
        Arc::new(Self { own, token, heard: Mutex::default(), urls: watch::Sender::default() })
    }

    /// Begins to announce this process, and to listen to the others.
    pub(crate) fn join(self: &Arc<Self>, broker: &JetStreamClient) {
        task::spawn(announce(Arc::downgrade(self), broker.clone()));
        task::spawn(listen(Arc::downgrade(self), broker.clone()));
    }

    #[must_use]
    pub(crate) fn own_url(&self) -> &str {
        &self.own.url
    }

    #[must_use]
    pub(crate) fn urls(&self) -> watch::Receiver<BTreeSet<String>> {
        self.urls.subscribe()
    }

    #[must_use]
    pub(crate) fn findings(&self) -> Findings {
        Findings { not_ready: Vec::new(), warnings: Vec::from_iter(self.heard().problems.current()) }
    }

    fn heard(&self) -> MutexGuard<'_, Heard> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn hear(&self, other: Announcement) {
        match self.check(&other) {
            _ if other.process == self.own.process => return,
            Ok(()) => self.heard().urls.add(other.url),
            Err(problem) => {
                let machine = format!("{:.100}", other.machine);
                self.heard().problems.add(format!("a process on {machine:?} is left out: {problem}"));
            }
        }
        self.update();
    }

    fn check(&self, other: &Announcement) -> Result<(), &'static str> {
        if other.proof != proof(&other.url, self.token.as_ref()) {
            return Err("it has another admin token");
        }

        let uri = other.url.parse::<axum::http::Uri>().ok();
        let is_local = uri.is_some_and(|uri| uri.host().is_some_and(is_loopback_host));
        if other.url == self.own.url || (is_local && other.machine != self.own.machine) {
            return Err("this process cannot reach its address; change `listen` or `advertise` there");
        }
        Ok(())
    }

    fn update(&self) {
        let current = self.heard().urls.current();
        self.urls.send_if_modified(|urls| {
            let has_changed = *urls != current;
            if has_changed {
                tracing::info!(peers = ?current, "the peers have changed");
            }
            *urls = current;
            has_changed
        });
    }
}

async fn announce(peers: Weak<Peers>, broker: JetStreamClient) {
    while let Some(peers) = peers.upgrade() {
        peers.update();
        let payload = serde_json::to_vec(&peers.own).expect("plain data serialises");
        drop(peers);

        broker.send(SUBJECT.to_owned(), payload.into()).await;
        task::tick(ANNOUNCE_EVERY).await;
    }
}

async fn listen(peers: Weak<Peers>, broker: JetStreamClient) {
    let Some(mut announcements) = broker.listen(SUBJECT.to_owned()).await else { return };
    while let Some((announcement, peers)) = announcements.next().await.zip(peers.upgrade()) {
        peers.hear(announcement);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(machine: &str, url: &str, token: &str) -> Arc<Peers> {
        Peers::new(machine.to_owned(), url.to_owned(), Token::parse(&token.repeat(16)).ok())
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_needs_the_token_and_an_address_that_can_be_reached() {
        let own = process("a", "http://192.0.2.1:8080", "t");
        let stranger =
            Announcement { url: "http://192.0.2.9:8080".to_owned(), ..process("e", "", "t").own.clone() };
        own.hear(stranger);
        for other in [
            Arc::clone(&own),
            process("a", "http://127.0.0.1:8081", "t"),
            process("b", "http://192.0.2.2:8080", "t"),
            process("c", "http://192.0.2.3:8080", "x"),
            process("d", "http://127.0.0.1:8080", "t"),
        ] {
            own.hear(other.own.clone());
        }
        assert_eq!(
            Vec::from_iter(own.urls().borrow().iter()),
            ["http://127.0.0.1:8081", "http://192.0.2.2:8080"]
        );
        assert_eq!(own.findings().warnings.len(), 3);

        tokio::time::advance(SILENCE_MAX).await;
        own.update();
        assert!(own.urls().borrow().is_empty() && own.findings().warnings.is_empty());
    }
}
