//! The probes of one replica: requests to which only a NATS server responds, with "no responders".

use super::Journal;
use async_nats::{StatusCode, Subscriber};
use bytes::Bytes;
use cloudlysis_core::journal::message::ProcessId;
use cloudlysis_core::journal::presence::SILENCE_MS;
use futures_util::StreamExt;
use futures_util::stream::{Select, select};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// After the restart of a NATS server, the owner may connect later than this replica, and the server may lack its routes.
const SETTLE: Duration = Duration::from_millis(SILENCE_MS);

#[derive(Debug)]
pub struct Probes {
    journal: Journal,
    inbox: String,
    /// The probes of others, and the responses to ours.
    messages: Select<Subscriber, Subscriber>,
    connected: watch::Receiver<bool>,
    settled_at: Instant,
}

impl Probes {
    /// The others find this replica until the value is dropped. `None` if the connection is closed.
    pub async fn subscribe(journal: &Journal, own: ProcessId) -> Option<Self> {
        let connection = journal.broker.connection();
        let inbox = connection.client().new_inbox();
        let of_others = connection.client().subscribe(journal.name.probe_subject(own)).await.ok()?;
        let responses = connection.client().subscribe(format!("{inbox}.*")).await.ok()?;

        Some(Self {
            journal: journal.clone(),
            inbox,
            messages: select(of_others, responses),
            connected: connection.changes(),
            settled_at: Instant::now() + SETTLE,
        })
    }

    /// Must be called at the interval of the probes, also without an owner.
    pub async fn send(&mut self, owner: Option<ProcessId>) {
        if self.connected.borrow_and_update().has_changed() {
            self.settled_at = Instant::now() + SETTLE;
        }

        if let Some(owner) = owner.filter(|_| Instant::now() >= self.settled_at) {
            let reply = format!("{}.{}", self.inbox, owner.0);
            self.journal
                .broker
                .send_with_reply(self.journal.name.probe_subject(owner), reply, Bytes::new())
                .await;
        }
    }

    /// Waits for a probe that has found no subscriber, and returns for whom it was.
    pub async fn next_miss(&mut self) -> Option<ProcessId> {
        loop {
            let message = self.messages.next().await?;
            let owner = message.subject.rsplit('.').next().and_then(|token| token.parse().ok());
            if let Some(owner) = owner.filter(|_| message.status == Some(StatusCode::NO_RESPONDERS)) {
                return Some(ProcessId(owner));
            }
        }
    }
}
