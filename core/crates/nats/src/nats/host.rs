//! The interface to the host of a [`Server`](super::Server), such as JetStream, and the collected output of the server.

use super::server::Output;
use super::{ConnectionId, Outgoing, Publish};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Output that is not sent yet: bytes, and connections to stall or to close.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Answers {
    outgoing: BTreeMap<ConnectionId, Outgoing>,
    pub(super) stalled: BTreeSet<ConnectionId>,
    pub(super) closed: Vec<ConnectionId>,
}

impl Answers {
    pub(super) fn to(&mut self, connection: ConnectionId) -> &mut Outgoing {
        self.outgoing.entry(connection).or_default()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.outgoing.is_empty() && self.stalled.is_empty() && self.closed.is_empty()
    }

    pub(crate) fn into_outputs(self) -> impl Iterator<Item = Output> {
        let sends = self.outgoing.into_iter().flat_map(|(connection, outgoing)| {
            outgoing.into_pieces().into_iter().map(move |bytes| Output::Send { connection, bytes })
        });
        let closes = self.closed.into_iter().map(|connection| Output::Close { connection });
        let stalls = self.stalled.into_iter().map(|connection| Output::Stall { connection });
        sends.chain(stalls).chain(closes)
    }
}

/// A receiver of published messages besides the clients: JetStream.
pub(crate) trait Host {
    /// Offers a message of a client. Returns whether the host accepts it: then the client is not told that there are no
    /// responders.
    fn offer(&mut self, from: ConnectionId, publish: &Publish) -> bool;

    /// Offers a message of a client in another account. The host stores nothing, but it may answer.
    fn offer_from_other_account(&mut self, from: ConnectionId, publish: &Publish) -> bool;

    /// The name of the stream that would store a message.
    fn stream_of(&self, publish: &Publish) -> Option<String>;
}

/// The host of a server without JetStream.
pub(super) struct NoHost;

impl Host for NoHost {
    fn offer(&mut self, _: ConnectionId, _: &Publish) -> bool {
        false
    }

    fn offer_from_other_account(&mut self, _: ConnectionId, _: &Publish) -> bool {
        false
    }

    fn stream_of(&self, _: &Publish) -> Option<String> {
        None
    }
}

/// A message that the host sends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostMessage<'m> {
    pub(crate) subject: &'m [u8],
    pub(crate) reply: Option<&'m [u8]>,
    pub(crate) headers: &'m Bytes,
    pub(crate) payload: &'m Bytes,
}
