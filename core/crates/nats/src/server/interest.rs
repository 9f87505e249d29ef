//! Tracks interest: JetStream sends to inboxes and deliver subjects only while they have subscriptions.
//!
//! For a consumer with a deliver group, only the members of that queue group count. For a consumer without one, only
//! subscriptions without a queue group count.

use super::{Input, NatsServer, Output};
use crate::jetstream;
use crate::nats::subject;
use cloudlysis_machine::cx::Cx;
use std::collections::BTreeSet;

impl NatsServer {
    /// The inputs for JetStream after subscriptions changed: inboxes without subscriptions, and deliver subjects that
    /// gained or lost interest.
    pub(super) fn interest_changes(&mut self) -> Vec<Input> {
        let mut inputs = Vec::new();
        for change in self.server.take_interest_changes() {
            let Some(engine) = &self.engine else { continue };
            let is_affected = |subject: &str| subject::matches(&change.filter, subject.as_bytes());
            let is_of_group = |group: Option<&str>| group.map(str::as_bytes) == change.queue.as_deref();

            let delivered = engine
                .deliver_subjects()
                .filter(|(subject, group)| is_affected(subject) && is_of_group(*group));
            for (subject, group) in delivered {
                // Another subscription may still match the subject.
                let has_listener = self.server.has_member(subject.as_bytes(), change.queue.as_deref());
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
                    engine.inboxes_without_interest().filter(|inbox| is_affected(inbox)).collect();
                for inbox in inboxes {
                    inputs.push(jetstream::Input::InboxInterestGained { inbox: inbox.to_owned() });
                }
            } else {
                let inboxes = engine.inboxes().filter(|inbox| is_affected(inbox));
                for inbox in inboxes.filter(|inbox| !self.server.has_listener(inbox.as_bytes())) {
                    inputs.push(jetstream::Input::InboxInterestLost { inbox: inbox.to_owned() });
                }
            }
        }
        inputs.into_iter().map(|input| Input::Engine(Box::new(input))).collect()
    }

    /// After streams were restored: finds consumers whose deliver subjects already have subscriptions.
    pub(super) fn check_all_interest(&self, cx: &mut Cx<'_, Input, Output>) {
        let owned = |(subject, group): (&str, Option<&str>)| (subject.to_owned(), group.map(str::to_owned));
        let subjects = self.engine.iter().flat_map(|engine| engine.deliver_subjects().map(owned));
        for deliver_subject in subjects.collect::<Vec<_>>() {
            if let Some(gained) = self.existing_interest(Some(deliver_subject)) {
                cx.then(Input::Engine(Box::new(gained)));
            }
        }
    }

    /// The input for a new push consumer or snapshot if its deliver subject already has a subscription. It can then be
    /// served immediately.
    pub(super) fn existing_interest(
        &self,
        deliver_subject: Option<(String, Option<String>)>,
    ) -> Option<jetstream::Input> {
        let has_listener = |(subject, group): &(String, Option<String>)| {
            self.server.has_member(subject.as_bytes(), group.as_deref().map(str::as_bytes))
        };
        let (subject, group) = deliver_subject.filter(has_listener)?;
        Some(jetstream::Input::InterestGained { subject, group })
    }
}
