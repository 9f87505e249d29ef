//! Tracks interest: JetStream sends to inboxes and deliver subjects only while they have subscriptions.
//!
//! For a consumer with a deliver group, only the members of that queue group count. For a consumer without one, only
//! subscriptions without a queue group count. Subscriptions in other accounts count if imports lead to them.

use super::{AccountId, Input, NatsServer, Output};
use crate::jetstream::{self, JetStream};
use crate::nats::routes::InterestChange;
use crate::nats::subject;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::cx::Cx;
use std::collections::BTreeSet;

impl NatsServer {
    /// The inputs for JetStream after subscriptions changed: inboxes without subscriptions, and deliver subjects that
    /// gained or lost interest.
    pub(super) fn interest_changes(&mut self) -> Vec<Input> {
        let mut inputs = Vec::new();
        for (changed_account, change) in self.server.take_interest_changes() {
            for (account, engine) in self.accounts.engines() {
                if self.server.has_imports() || self.accounts[account].name == changed_account {
                    let caused = self.inputs_after(account, engine, &changed_account, &change);
                    inputs.extend(caused.into_iter().map(|input| Input::Engine(account, Box::new(input))));
                }
            }
        }
        inputs
    }

    /// The inputs for the JetStream of one account after a change in `changed_account`.
    fn inputs_after(
        &self,
        account: AccountId,
        engine: &JetStream,
        changed_account: &str,
        change: &InterestChange,
    ) -> Vec<jetstream::Input> {
        let name = &self.accounts[account].name;
        let is_changed = |account: &str, subject: &[u8]| {
            account == changed_account && subject::matches(&change.filter, subject)
        };
        let is_affected = |subject: &str| {
            let hops = || self.server.destinations(name, subject.as_bytes());
            is_changed(name, subject.as_bytes())
                || hops().iter().any(|hop| is_changed(&hop.account, &hop.subject))
        };
        let is_of_group = |group: Option<&str>| group.map(str::as_bytes) == change.queue.as_deref();

        let mut inputs = Vec::new();
        let delivered =
            engine.deliver_subjects().filter(|(subject, group)| is_affected(subject) && is_of_group(*group));
        for (subject, group) in delivered {
            // Another subscription may still match the subject.
            let has_listener = self.server.has_member(name, subject.as_bytes(), change.queue.as_deref());
            let subject = subject.to_owned();
            let group = group.map(str::to_owned);
            if change.gained {
                inputs.push(jetstream::Input::InterestGained { subject, group });
            } else if !has_listener {
                inputs.push(jetstream::Input::InterestLost { subject, group });
            }
        }

        if change.gained {
            let inboxes: BTreeSet<&str> =
                engine.inboxes_without_interest().filter(|inbox| is_affected(inbox)).collect_tree();
            for inbox in inboxes {
                inputs.push(jetstream::Input::InboxInterestGained { inbox: inbox.to_owned() });
            }
        } else {
            let inboxes = engine.inboxes().filter(|inbox| is_affected(inbox));
            for inbox in inboxes.filter(|inbox| !self.server.has_listener(name, inbox.as_bytes())) {
                inputs.push(jetstream::Input::InboxInterestLost { inbox: inbox.to_owned() });
            }
        }
        inputs
    }

    /// Whether an inbox has a subscriber, or a stream that captures it.
    pub(super) fn has_receiver(&self, account: AccountId, inbox: &str) -> bool {
        let account = &self.accounts[account];
        self.server.has_listener(&account.name, inbox.as_bytes()) || account.captures(inbox)
    }

    /// After streams were restored: finds consumers whose deliver subjects already have subscriptions.
    pub(super) fn check_all_interest(&self, account: AccountId, cx: &mut Cx<'_, Input, Output>) {
        let Some(engine) = &self.accounts[account].engine else { return };
        for (subject, group) in engine.deliver_subjects() {
            let deliver_subject = (subject.to_owned(), group.map(str::to_owned));
            if let Some(gained) = self.existing_interest(account, Some(deliver_subject)) {
                cx.then(Input::Engine(account, Box::new(gained)));
            }
        }
    }

    /// The input for a new push consumer or snapshot if its deliver subject already has a subscription. It can then be
    /// served immediately.
    pub(super) fn existing_interest(
        &self,
        account: AccountId,
        deliver_subject: Option<(String, Option<String>)>,
    ) -> Option<jetstream::Input> {
        let name = &self.accounts[account].name;
        let has_listener = |(subject, group): &(String, Option<String>)| {
            self.server.has_member(name, subject.as_bytes(), group.as_deref().map(str::as_bytes))
        };
        let (subject, group) = deliver_subject.filter(has_listener)?;
        Some(jetstream::Input::InterestGained { subject, group })
    }
}
