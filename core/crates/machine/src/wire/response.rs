//! What a response to a publish proves: stored, refused, or unknown.
//!
//! An adapter reports what it received as a [`PublishResponse`]; [`publish_outcome`] decides what that proves. The rule is
//! that an outcome is definite only if a response proves it (INV-ANS-1). A timeout after bytes were sent, a lost
//! connection, a missing leader and the error "the same id is in process" prove nothing.

use super::registry::faults;
use crate::faults::InjectedFaults;
use crate::outcome::Outcome;
use crate::wire::jetstream::err_code;

/// The response to a publish that requested an acknowledgement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PublishResponse {
    /// The broker acknowledged the message.
    Acked {
        /// The sequence of the message in the stream.
        seq: u64,
        /// The message was already stored with the same message id.
        duplicate: bool,
    },
    /// The broker answered with an error.
    Error {
        /// The error number of JetStream.
        err_code: u32,
        description: String,
    },
    /// The subject has no subscriber: there is no stream for it, or the stream has no leader.
    NoResponders,
    /// There was no response in time.
    TimedOut,
    /// The connection was lost before the response.
    Disconnected,
}

/// A publish that was stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Published {
    /// The sequence of the message in the stream.
    pub seq: u64,
    /// The message was already stored with the same message id.
    pub duplicate: bool,
}

/// A publish that was definitely not stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PublishRefused {
    /// The expected last sequence was wrong. After an attempt without a response, the newer message may be our own: read the
    /// subject before deciding.
    Conflict,
    /// The message is larger than the broker or the stream allows. It can never be stored.
    TooLarge,
    /// There is no free space at the moment: retry later.
    Full,
    /// The broker or the stream is configured wrongly: nothing is stored until an operator changes that.
    Misconfigured {
        /// The error number of JetStream.
        err_code: u32,
        description: String,
    },
}

/// Decides what a response proves.
#[must_use]
pub fn publish_outcome(
    response: PublishResponse,
    faults: InjectedFaults,
) -> Outcome<Published, PublishRefused> {
    match response {
        PublishResponse::Acked { seq, duplicate } => Outcome::Done(Published { seq, duplicate }),
        PublishResponse::NoResponders | PublishResponse::TimedOut | PublishResponse::Disconnected => {
            // Injected fault: a missing answer counts as a definite refusal.
            if faults.has(faults::RESPONSE_TIMEOUT_MEANS_REFUSED) {
                return Outcome::Refused(PublishRefused::TooLarge);
            }
            Outcome::Unknown
        }
        PublishResponse::Error { err_code, description } => match err_code {
            err_code::WRONG_LAST_SEQUENCE | err_code::WRONG_LAST_SEQUENCE_IN_FLIGHT => {
                Outcome::Refused(PublishRefused::Conflict)
            }
            err_code::MESSAGE_EXCEEDS_MAXIMUM | err_code::HEADER_EXCEEDS_MAXIMUM => {
                Outcome::Refused(PublishRefused::TooLarge)
            }
            err_code::STREAM_STORE_FAILED
            | err_code::RESOURCES_EXCEEDED
            | err_code::INSUFFICIENT_RESOURCES
            | err_code::MEMORY_EXCEEDED
            | err_code::STORAGE_EXCEEDED => Outcome::Refused(PublishRefused::Full),
            err_code::STREAM_NOT_MATCH
            | err_code::STREAM_SEALED
            | err_code::NOT_ENABLED
            | err_code::NOT_ENABLED_FOR_ACCOUNT
            | err_code::WRONG_LAST_MSG_ID => {
                Outcome::Refused(PublishRefused::Misconfigured { err_code, description })
            }
            _ if faults.has(faults::RESPONSE_ERROR_MEANS_REFUSED) => Outcome::Refused(PublishRefused::Full),
            // In process, no leader, offline, and every unknown error: the message may still be stored.
            _ => Outcome::Unknown,
        },
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::testkit::{MutationTests, injected_faults, test_mutations};
    use crate::wire::registry::faults;

    pub(crate) const MUTATION_TESTS: MutationTests = &[
        (
            faults::RESPONSE_TIMEOUT_MEANS_REFUSED,
            a_publish_is_unknown_unless_the_response_shows_whether_it_was_stored,
        ),
        (
            faults::RESPONSE_ERROR_MEANS_REFUSED,
            a_publish_is_unknown_unless_the_response_shows_whether_it_was_stored,
        ),
    ];

    #[test]
    fn every_injected_fault_is_noticed() {
        test_mutations(MUTATION_TESTS);
    }

    #[test]
    fn a_publish_is_unknown_unless_the_response_shows_whether_it_was_stored() {
        let outcome = |response| publish_outcome(response, injected_faults());
        let error = |err_code| PublishResponse::Error { err_code, description: String::new() };
        assert_eq!(
            outcome(PublishResponse::Acked { seq: 7, duplicate: true }),
            Outcome::Done(Published { seq: 7, duplicate: true })
        );
        for unknown in
            [PublishResponse::NoResponders, PublishResponse::TimedOut, PublishResponse::Disconnected]
        {
            assert_eq!(outcome(unknown), Outcome::Unknown);
        }
        for code in [10_158, 10_008, 10_009, 10_118, 10_119, 10_059, 99_999] {
            assert_eq!(outcome(error(code)), Outcome::Unknown, "{code}");
        }
        for code in [10_071, 10_164] {
            assert_eq!(outcome(error(code)), Outcome::Refused(PublishRefused::Conflict), "{code}");
        }
        for code in [10_077, 10_002, 10_023, 10_028, 10_047] {
            assert_eq!(outcome(error(code)), Outcome::Refused(PublishRefused::Full), "{code}");
        }
        for code in [10_054, 10_097] {
            assert_eq!(outcome(error(code)), Outcome::Refused(PublishRefused::TooLarge), "{code}");
        }
        assert!(matches!(outcome(error(10_039)), Outcome::Refused(PublishRefused::Misconfigured { .. })));
    }
}
