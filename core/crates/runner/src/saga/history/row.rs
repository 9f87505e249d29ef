//! How an entry of a history is stored.
//!
//! Nearly all entries are about the event of an aggregate or the outcome of a step. These are stored without the names of their
//! fields, and without the trigger, which the fields repeat: `[at, [values of the event], work, timers, status]`. All others
//! are stored as the JSON object of [`Entry`], which is valid for every entry.

use super::{Decided, Entry, Received};
use cloudlysis_machine::json::{self, encode};
use cloudlysis_machine::{Result, Table};
use cloudlysis_manifest::manifest::Trigger;
use serde::Deserialize;
use serde::de::Error;
use serde_json::Value;
use std::borrow::Cow;

/// The fields of the two kinds, sorted. Their number identifies the kind of a stored row, so they must not change.
const EVENT: [&str; 8] =
    ["aggregate_id", "aggregate_type", "name", "payload", "tenant_id", "timestamp", "type", "version"];
const STEP: [&str; 10] = [
    "command_id",
    "in_doubt",
    "item",
    "name",
    "payload",
    "remaining",
    "tenant_id",
    "timestamp",
    "type",
    "work",
];

/// The values of the event, if the event and its trigger can be restored from them.
fn values<'e>(received: &'e Received<'_>) -> Option<Vec<&'e Value>> {
    let Received::Message { trigger, event } = received else { return None };
    let fields = event.as_object()?;
    let values: Vec<&Value> = fields.values().collect();

    // The values are sorted by the names of their fields, as in `EVENT` and `STEP`.
    let is_usual = match (&**trigger, &values[..]) {
        (Trigger::Event { aggregate, event }, &[_, kind, name, ..]) => {
            fields.keys().eq(EVENT) && kind == aggregate.as_str() && name == event.as_str()
        }
        (Trigger::Work { work, outcome }, &[_, _, _, name, .., step]) => {
            fields.keys().eq(STEP) && step == work.as_str() && name == outcome.as_str()
        }
        _ => false,
    };
    is_usual.then_some(values)
}

impl Entry<'_> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let Decided { work, timers, status } = &self.decided;
        values(&self.received)
            .filter(|_| self.cause.is_none())
            .map_or_else(|| encode(self), |values| encode(&(self.at, values, work, timers, status)))
    }

    pub fn decode(row: &[u8]) -> Result<Self> {
        let entry = if row.starts_with(b"[") { Self::decode_list(row) } else { json::decode(row) };
        entry.map_err(|error| Table::SagaHistory.corrupt(error))
    }

    /// Decodes the short form. The number of values says whether they are those of `EVENT` or of `STEP`.
    fn decode_list(row: &[u8]) -> serde_json::Result<Self> {
        let (at, values, work, timers, status): (_, Vec<Value>, _, _, _) = json::decode(row)?;
        let (names, trigger) = match &values[..] {
            [_, kind, name, _, _, _, _, _] => (
                &EVENT[..],
                Trigger::Event { aggregate: <_>::deserialize(kind)?, event: <_>::deserialize(name)? },
            ),
            [_, _, _, name, _, _, _, _, _, step] => {
                (&STEP[..], Trigger::Work { work: <_>::deserialize(step)?, outcome: <_>::deserialize(name)? })
            }
            _ => return Err(Error::custom("unknown number of fields")),
        };
        let event = Cow::Owned(names.iter().copied().zip(values).collect());
        Ok(Self {
            at,
            received: Received::Message { trigger: Cow::Owned(trigger), event },
            decided: Decided { work, timers, status },
            cause: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF_STEP: &str = r#"{"at":5,"received":{"message":{"trigger":{"work":{"work":"pay","outcome":"failed"}},"event":{
        "command_id":"w-1","in_doubt":false,"item":null,"name":"failed","payload":[1],"remaining":0,"tenant_id":"acme",
        "timestamp":"t","type":"pay.failed","work":"pay"}}},"decided":{"timers":{"late":9},"status":"running"}}"#;
    const OF_EVENT: &str = r#"{"at":5,"received":{"message":{"trigger":{"event":{"aggregate":"order","event":"placed"}},"event":{
        "aggregate_id":"o-1","aggregate_type":"order","name":"placed","payload":{},"tenant_id":"acme","timestamp":"t",
        "type":"order.placed","version":1}}},"decided":{"work":[{"name":"a","effect":{"name":"a"}}],"status":"running"}}"#;

    #[test]
    fn history_entries_are_decoded_in_both_encodings_and_only_usual_ones_are_compact() {
        let (other_field, other_trigger) =
            (OF_STEP.replace("item", "items"), OF_EVENT.replacen("placed", "made", 1));
        for (row, is_short) in
            [(OF_STEP, true), (OF_EVENT, true), (&other_field, false), (&other_trigger, false)]
        {
            let entry = Entry::decode(row.as_bytes()).expect("an entry");
            assert_eq!(entry.encode().starts_with(b"["), is_short, "{row}");
            assert_eq!(Entry::decode(&entry.encode()), Ok(entry));
        }
    }
}
