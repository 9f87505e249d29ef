//! The broker while the store of JetStream is not available. Clients stay connected and can exchange messages; requests
//! to JetStream are refused.
//!
//! ```text
//!  a turn with the store fails ─► Handover ─► a broker without a store ─► Handover ─► a broker recovered from the store
//!                                               refuses the inputs of that turn         tells clients to repeat their pulls
//! ```
//!
//! - A publisher is told that its message was not stored only if that is certain. It is not certain if the failed turn
//!   may have been committed.
//! - A pull request gets no response during the outage, because the client would only repeat it immediately.
//! - An ack is not confirmed, and its message is delivered again.

use super::accounts::{Account, Accounts};
use super::call::{self, Api, Call};
use super::{Captured, Input, NatsServer, Output};
use crate::jetstream::{self, OutageState, PullStatus, Response};
use crate::nats::server::Server;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::StoreError;

/// The state that a broker passes to its replacement.
#[derive(Clone, PartialEq, Debug)]
pub struct Handover {
    server: Server,
    /// The accounts without their machines.
    accounts: Accounts,
}

impl NatsServer {
    /// The state for the broker that replaces this one. It is also valid after a failed turn.
    #[must_use]
    pub fn hand_over(&self) -> Handover {
        let mut server = self.server.clone();
        server.undo_unsent();

        let accounts = self.accounts.ids().map(|id| {
            let Account { name, prefix, engine, remains } = &self.accounts[id];
            let served = self.served_inboxes.iter().filter(|(account, _)| *account == id);
            let unanswered: Vec<String> = served.map(|(_, inbox)| inbox.clone()).collect();
            let remains =
                engine.as_ref().map_or_else(|| remains.clone(), |engine| engine.outage_state(&unanswered));
            Account { name: name.clone(), prefix: prefix.clone(), engine: None, remains }
        });
        Handover { server, accounts: Accounts(accounts.collect()) }
    }

    pub(super) fn on_store_failed(&mut self, Handover { server, accounts }: Handover, error: StoreError) {
        self.server = server;
        self.accounts = accounts;
        self.outage = Some(error);
    }

    pub(super) fn on_store_recovered(
        &mut self,
        Handover { server, accounts }: Handover,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        self.server = server;
        // `check_all_interest` below checks all subscriptions.
        self.server.take_interest_changes();

        for Account { name, remains, .. } in accounts.0 {
            let Some(account) = self.accounts.find(&name) else { continue };
            for inbox in remains.inboxes() {
                self.send_status(account, inbox, &PullStatus::LeadershipChange, None);
            }
            if let Some(engine) = &mut self.accounts[account].engine {
                engine.restore_outage_state(remains);
            }
            self.check_all_interest(account, cx);
        }
    }

    /// Refuses a request while the store is not available. `was_tried` means that the request may have been committed
    /// in the failed turn.
    pub(super) fn respond_unavailable(&mut self, captured: &Captured, was_tried: bool) {
        let Some(error) = self.outage else { return };
        let remains = &mut self.accounts[captured.account].remains;
        let publish = &captured.publish;
        let (api, response) = match call::read(self.domain.as_deref(), publish) {
            Call::Engine(input) => {
                let jetstream::Input::Published(message) = input else { return };
                let Some(response) = remains.publish_response(&message, error, was_tried) else { return };
                (Api::Bare, response)
            }
            Call::Api { api, request: Ok(input) } => {
                if let jetstream::Input::Pulled { inbox, .. } = input {
                    return remains.remember_inbox(inbox);
                }
                (api, Response::Failed(OutageState::unavailable()))
            }
            Call::Api { api, request: Err(error) } => (api, Response::Failed(error)),
            Call::Malformed { .. } => (Api::Bare, Response::Failed(OutageState::unavailable())),
            Call::Ignored => return,
        };
        self.respond(captured.account, publish, api, response);
    }
}
