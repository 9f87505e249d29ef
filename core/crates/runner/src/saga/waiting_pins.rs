//! The pins of the start messages that wait, and the stored form of deferred messages.

use super::inbox;
use super::message::Incoming;
use cloudlysis_consumer::dead_letters::release::ReleasedMessage;
use cloudlysis_consumer::fairness;
use cloudlysis_machine::{ReadTxn, Result, Table};
use std::collections::BTreeSet;

/// A message whose flow had used up its time slice.
pub(crate) enum Deferred {
    /// Its instances are found later.
    Event(ReleasedMessage),
    ForInstance(Incoming),
}

impl Deferred {
    /// The first byte of the row of each kind.
    pub(crate) const EVENT: u8 = b'e';
    pub(crate) const FOR_INSTANCE: u8 = b'i';

    pub(crate) fn decode(row: &[u8]) -> Result<Self> {
        match row.split_first() {
            Some((&Self::EVENT, message)) => ReleasedMessage::decode(0, message).map(Self::Event),
            Some((&Self::FOR_INSTANCE, message)) => Incoming::decode(message)
                .map(Self::ForInstance)
                .map_err(|error| Table::Deferred.corrupt(error)),
            Some(_) | None => {
                Err(Table::Deferred.corrupt("it is neither an event nor a message for an instance"))
            }
        }
    }
}

/// The hashes of the definitions that deferred messages, and those in inboxes, would start.
pub(crate) fn read(txn: &dyn ReadTxn) -> Result<BTreeSet<String>> {
    let pin_of = |message: &Incoming| message.happened()?.pin.clone();

    let mut pins = BTreeSet::new();
    for row in Table::Deferred.rows(txn, b"") {
        pins.extend(match Deferred::decode(fairness::parse(&row?.1)?.1)? {
            Deferred::Event(message) => message.definition,
            Deferred::ForInstance(message) => pin_of(&message),
        });
    }

    // The rows of earlier releases have another form, and no pins.
    for row in Table::SagaHeld.rows(txn, b"") {
        pins.extend(inbox::ROWS.decode(&row?.1).ok().and_then(|waiting| pin_of(&waiting.message)));
    }
    Ok(pins)
}
