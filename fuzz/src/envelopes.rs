//! The four kinds of messages of the platform. A decoded message is equal after it was encoded and decoded again.
//!
//! An input is a subject, a header block and a body, separated by NUL bytes.

use cloudlysis_core::wire::envelope::{
    DecodeError, EffectCommand, EffectResult, EventMessage, WorkflowEvent,
};
use cloudlysis_core::wire::headers::Headers;
use cloudlysis_core::wire::subject::Route;
use std::fmt::Debug;

const POSITION: &str = "fuzz:1";

type Decode<T> = fn(&str, &Headers, &[u8], &str) -> Result<T, DecodeError>;

pub fn run(data: &[u8]) {
    let [subject, headers, body] = crate::parts(data);
    let Ok(subject) = str::from_utf8(subject) else { return };
    let headers = str::from_utf8(headers).ok().and_then(Headers::decode).unwrap_or_default();

    if let Some(route) = Route::parse(subject) {
        assert_eq!(route.subject().as_str(), subject, "INV-WIR-1");
    }

    let message = Message { subject, headers, body };
    message.check_round_trip(EventMessage::decode, EventMessage::encode);
    message.check_round_trip(EffectCommand::decode, EffectCommand::encode);
    message.check_round_trip(EffectResult::decode, EffectResult::encode);
    message.check_round_trip(WorkflowEvent::decode, WorkflowEvent::encode);
}

struct Message<'m> {
    subject: &'m str,
    headers: Headers,
    body: &'m [u8],
}

impl Message<'_> {
    fn check_round_trip<T: PartialEq + Debug>(&self, decode: Decode<T>, encode: fn(&T) -> Vec<u8>) {
        let Ok(envelope) = decode(self.subject, &self.headers, self.body, POSITION) else { return };
        let again = decode(self.subject, &self.headers, &encode(&envelope), POSITION);
        assert_eq!(again, Ok(envelope));
    }
}
