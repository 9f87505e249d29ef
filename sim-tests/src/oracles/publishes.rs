//! Checks what nodes publish, and what they conclude from the responses.

use super::Violation;
use crate::node_id::NodeId;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::headers::{NATS_MSG_ID, X_CAUSATION_ID};
use cloudlysis_core::wire::response::PublishRefused;
use cloudlysis_core::{Outcome, Token, aggregate, outbox};
use cloudlysis_io_sim::client::{Fact, Publisher};
use cloudlysis_nats_core::jetstream::Output;
use std::collections::{BTreeMap, BTreeSet};

/// What is known about the message of one outbox entry.
#[derive(Clone, Debug, Default)]
struct Message {
    /// The message ids of its attempts.
    ids: BTreeSet<Option<String>>,
    had_conflict: bool,
    /// Whether the broker acknowledged it, or its subject was read.
    is_verified: bool,
}

/// The sender of an append: one command, in one life of its node.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Append {
    incarnation: u64,
    command_id: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Publishes {
    /// The messages of outboxes, by subject.
    messages: BTreeMap<String, Message>,
    /// The subjects of attempts without a response.
    attempts: BTreeMap<(NodeId, Token), String>,
    /// The last append to each subject that was not read since, while its command is open.
    appends: BTreeMap<(NodeId, String), Append>,
    /// The reply subjects of requests that were carried out, but answered with an error.
    carried_out: BTreeSet<String>,
}

impl Publishes {
    /// Checks INV-AGG-3: between two appends of one command, the stream is read.
    pub(crate) fn on_aggregate_output(
        &mut self,
        node: NodeId,
        output: &aggregate::Output,
    ) -> Result<(), Violation> {
        match output {
            aggregate::Output::Append { token, subject, headers, .. } => {
                // A claim ends without a reply, so the next append to its subject may be of another command.
                let command_id = headers.get(X_CAUSATION_ID).map(str::to_owned);
                let append = Append { incarnation: token.incarnation, command_id };

                let earlier = self.appends.insert((node, subject.clone()), append.clone());
                if earlier == Some(append) {
                    let detail = format!("{node} appends to {subject} again without reading it");
                    return Err(Violation::new(invariants::AGG_3, detail));
                }
            }
            aggregate::Output::Load { subject, .. } => drop(self.appends.remove(&(node, subject.clone()))),
            // A reply does not name its aggregate, so any command of the node may have ended.
            aggregate::Output::Reply { .. } => self.appends.retain(|(other, _), _| *other != node),
            aggregate::Output::Inspect { .. }
            | aggregate::Output::DeleteClaims { .. }
            | aggregate::Output::Drained(_) => {}
        }
        Ok(())
    }

    pub(crate) fn on_outbox_output(&mut self, node: NodeId, output: &outbox::Output) {
        match output {
            outbox::Output::Publish { token, subject, headers, .. } => {
                self.attempts.insert((node, *token), subject.clone());
                let id = headers.get(NATS_MSG_ID).map(str::to_owned);
                self.messages.entry(subject.clone()).or_default().ids.insert(id);
            }
            outbox::Output::ReadMessage { subject, .. } => {
                self.messages.entry(subject.clone()).or_default().is_verified = true;
            }
            outbox::Output::Submit { .. } => {}
        }
    }

    /// Called when the broker carries out a request, but answers with an error.
    pub(crate) fn on_carried_out(&mut self, reply: &str) {
        self.carried_out.insert(reply.to_owned());
    }

    /// Whether this is such a response.
    pub(crate) fn was_carried_out(&self, response: &Output) -> bool {
        matches!(response, Output::Reply { to, .. } if self.carried_out.contains(to))
    }

    /// Checks INV-ANS-1: a publish that was carried out does not count as refused.
    pub(crate) fn on_fact(
        &mut self,
        node: NodeId,
        fact: &Fact,
        was_carried_out: bool,
    ) -> Result<(), Violation> {
        let Fact::Published(publisher, token, outcome) = fact else { return Ok(()) };
        if was_carried_out && matches!(outcome, Outcome::Refused(_)) {
            let detail = format!("a publish of {node} was carried out, but its outcome is {outcome:?}");
            return Err(Violation::new(invariants::ANS_1, detail));
        }
        if *publisher == Publisher::Outbox
            && let Some(subject) = self.attempts.remove(&(node, *token))
        {
            let message = self.messages.entry(subject).or_default();
            message.had_conflict |= matches!(outcome, Outcome::Refused(PublishRefused::Conflict));
            message.is_verified |= matches!(outcome, Outcome::Done(_));
        }
        Ok(())
    }

    /// Whether an outbox knows nothing about this subject, except that there was a conflict.
    pub(super) fn has_unread_conflict(&self, subject: &str) -> bool {
        self.messages.get(subject).is_some_and(|message| message.had_conflict && !message.is_verified)
    }

    /// Checks INV-OUT-3: all attempts of an entry had the same message id. This is done at the end, so that the harm of
    /// different ids, a message that is stored twice, is reported first.
    pub(super) fn check_ids(&self) -> Result<(), Violation> {
        match self.messages.iter().find(|(_, message)| message.ids.len() > 1) {
            Some((subject, Message { ids, .. })) => {
                Err(Violation::new(invariants::OUT_3, format!("{subject} was sent with the ids {ids:?}")))
            }
            None => Ok(()),
        }
    }
}
