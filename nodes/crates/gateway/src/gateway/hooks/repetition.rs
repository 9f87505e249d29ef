//! Sends the message of a delivery again after a node was unavailable.
//!
//! The sender usually repeats such a delivery, but perhaps at another gateway. The message has the same id each time, so its
//! outcome tells this gateway that the warning can end. And a sender that never retries loses nothing in a short outage.
//!
//! Not persisted. Limits: [`REPEATED_FOR`], and [`BYTES_MAX`] of payloads. A deployment ends the repetitions, because the next
//! version may give the payload another meaning.

use super::failures::DeliveryKey;
use super::{Incoming, send};
use cloudlysis_core::manifest::{WebhookDef, WebhookMessage};
use cloudlysis_io_nats::task;
use cloudlysis_process::problem::Problem;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

const REPEATED_FOR: Duration = Duration::from_secs(600);
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(15);

const BYTES_MAX: usize = 16 << 20;
/// Each message counts with at least this size, so at most 1,024 are repeated at a time.
const MESSAGE_BYTES_MIN: usize = 16 << 10;

static MEMORY: Semaphore = Semaphore::const_new(BYTES_MAX);

pub(super) struct Repetition {
    pub(super) sender: Incoming,
    pub(super) webhook: Arc<WebhookDef>,
    pub(super) key: DeliveryKey,
    pub(super) message: WebhookMessage,
    pub(super) payload: Vec<u8>,
}

/// Whether only the state of the installation has caused a failure. A rate limit is not bypassed.
pub(super) fn can_help(problem: &Problem) -> bool {
    problem.is_retryable() && problem.is_server_error()
}

impl Repetition {
    /// Begins the repetitions, if there is memory for them.
    pub(super) fn begin(self) {
        let bytes = u32::try_from(self.payload.len().max(MESSAGE_BYTES_MIN)).unwrap_or(u32::MAX);
        let Ok(reserved) = MEMORY.try_acquire_many(bytes) else { return };

        task::spawn(async move {
            self.run().await;
            drop(reserved);
        });
    }

    async fn run(self) {
        let end = Instant::now() + REPEATED_FOR;
        let mut pause = FIRST_PAUSE;

        loop {
            tokio::time::sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
            if Instant::now() > end || !self.is_wanted() {
                return;
            }

            match send(&self.sender.repeated(), &self.message, &self.payload).await {
                Ok(ending) => return self.on_ended(ending.as_str()),
                Err(problem) if can_help(&problem) => {}
                Err(_) => return,
            }
        }
    }

    fn is_wanted(&self) -> bool {
        let current = self.sender.webhook(&self.webhook.name);
        let is_same_version = current.is_some_and(|current| Arc::ptr_eq(&current, &self.webhook));
        is_same_version && self.sender.failed_deliveries().contains(&self.key)
    }

    fn on_ended(&self, outcome: &str) {
        self.sender.failed_deliveries().remove(&self.key);
        tracing::info!(
            request_id = self.sender.request.id.as_str(),
            webhook = self.webhook.name.as_str(),
            outcome,
            "the gateway has repeated the message of a webhook"
        );
    }
}
