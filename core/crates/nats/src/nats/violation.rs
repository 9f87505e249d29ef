//! Protocol violations of clients: the text of each error, and whether it closes the connection.
//!
//! Clients compare these texts (without regard to case), so they are identical to those of the original server. Some
//! violations have no text: the original server closes the connection without a message.

use thiserror::Error;

/// A protocol violation of a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Violation {
    /// An unknown verb, or a message whose length does not match the announced size.
    #[error("unknown operation")]
    UnknownOperation,
    /// Invalid arguments, or an `-ERR` from the client.
    #[error("arguments that cannot be read")]
    Malformed,
    /// Headers from a client that did not announce header support.
    #[error("headers without support for headers")]
    HeadersNotSupported,
    #[error("control line too long")]
    ControlLineExceeded,
    #[error("payload too large")]
    PayloadExceeded,
    /// An operation before authentication, or wrong credentials.
    #[error("not authorized")]
    Authorization,
    /// The client did not authenticate in time.
    #[error("not authorized in time")]
    AuthenticationTimeout,
    /// The client requested `no_responders` without header support.
    #[error("no responders without headers")]
    NoRespondersNeedHeaders,
    #[error("too many connections")]
    ConnectionsExceeded,
    /// The client did not answer several pings.
    #[error("no sign of life")]
    StaleConnection,
    /// A subscription with an invalid subject.
    #[error("invalid subject")]
    InvalidSubject,
    /// A message with an invalid subject from a pedantic client.
    #[error("invalid publish subject")]
    InvalidPublishSubject,
    #[error("too many subscriptions")]
    SubscriptionsExceeded,
}

impl Violation {
    /// The text in quotes after `-ERR`; `None` if the original server sends no error.
    #[must_use]
    pub const fn text(self) -> Option<&'static str> {
        match self {
            Self::UnknownOperation => Some("Unknown Protocol Operation"),
            Self::Malformed | Self::HeadersNotSupported => None,
            Self::ControlLineExceeded => Some("maximum control line exceeded"),
            Self::PayloadExceeded => Some("Maximum Payload Violation"),
            Self::Authorization => Some("Authorization Violation"),
            Self::AuthenticationTimeout => Some("Authentication Timeout"),
            Self::NoRespondersNeedHeaders => Some("no responders requires headers support"),
            Self::ConnectionsExceeded => Some("maximum connections exceeded"),
            Self::StaleConnection => Some("Stale Connection"),
            Self::InvalidSubject => Some("Invalid Subject"),
            Self::InvalidPublishSubject => Some("Invalid Publish Subject"),
            Self::SubscriptionsExceeded => Some("maximum subscriptions exceeded"),
        }
    }

    /// Returns whether the violation closes the connection.
    #[must_use]
    pub const fn closes(self) -> bool {
        match self {
            Self::UnknownOperation
            | Self::Malformed
            | Self::HeadersNotSupported
            | Self::ControlLineExceeded
            | Self::PayloadExceeded
            | Self::Authorization
            | Self::AuthenticationTimeout
            | Self::NoRespondersNeedHeaders
            | Self::ConnectionsExceeded
            | Self::StaleConnection => true,
            Self::InvalidSubject | Self::InvalidPublishSubject | Self::SubscriptionsExceeded => false,
        }
    }
}
