//! The subjects, the subject transform and the republishing of a stream's configuration, parsed once.

use super::api::StreamConfig;
use super::stream::Stream;
use super::transform::Transform;
use super::{Output, StoredMessage};
use bytes::Bytes;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::wire::subject::Filter;

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Rules {
    /// The captured subjects.
    pub(super) subjects: Vec<Filter>,
    transform: Option<Transform>,
    republish: Option<Republish>,
}

#[derive(Clone, PartialEq, Debug)]
struct Republish {
    to: Transform,
    headers_only: bool,
}

impl Rules {
    /// Parses a configuration that was checked.
    pub(super) fn of(config: &StreamConfig) -> Result<Self, String> {
        let transform = match &config.subject_transform {
            Some(transform) => Some(Transform::parse(&transform.src, &transform.dest)?),
            None => None,
        };

        let subjects = config.subjects.iter().map(|subject| Filter::parse(subject));
        let subjects = subjects.collect::<Result<_, _>>().map_err(|why| why.to_string())?;

        let republish = match &config.republish {
            // With an empty destination, nothing is republished.
            Some(republish) if !republish.dest.is_empty() => {
                let to = Transform::parse(&republish.src, &republish.dest)?;
                Some(Republish { to, headers_only: republish.headers_only })
            }
            Some(_) | None => None,
        };
        Ok(Self { subjects, transform, republish })
    }

    /// A filter that matches everything that is republished, if the stream republishes.
    pub(super) fn republishes_to(&self) -> Option<Filter> {
        self.republish.as_ref().and_then(|republish| republish.to.output_pattern())
    }

    /// The subject after the subject transform; `None` if it does not change.
    pub(super) fn transformed(&self, subject: &str) -> Option<String> {
        self.transform.as_ref()?.apply(subject).map(std::borrow::Cow::into_owned)
    }
}

impl Stream {
    /// The republished copy of a message that is about to be stored.
    pub(super) fn republished(&self, txn: &dyn ReadTxn, message: &StoredMessage) -> Option<Output> {
        let Republish { to, headers_only } = self.rules.republish.as_ref()?;
        let subject = to.apply(&message.subject)?.into_owned();

        let last = self.log.last_on(txn, &message.subject);
        let seq = message.seq.to_string();
        let last = last.unwrap_or(0).to_string();
        let at = message.stored_at.rfc3339();
        let size = message.payload.len().to_string();
        let mut added = vec![
            ("Nats-Stream", self.config.name.as_str()),
            ("Nats-Subject", &message.subject),
            ("Nats-Sequence", &seq),
            ("Nats-Time-Stamp", &at),
            ("Nats-Last-Sequence", &last),
        ];
        if *headers_only {
            added.push(("Nats-Msg-Size", &size));
        }

        let mut headers = message.headers.clone();
        headers.append_all(&added);
        let payload = if *headers_only { Bytes::new() } else { message.payload.clone() };
        Some(Output::Republish { subject, headers, payload })
    }
}
