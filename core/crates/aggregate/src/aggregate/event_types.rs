//! The event types that occur in the event logs, as far as this node has appended or read them.
//!
//! A new definition may lack an event type that is still in the stream. Without this list, that would be noticed only
//! at the next command for an aggregate with such an event. With it, the node notices it at its start, without reading
//! the stream.
//!
//! Limit: there is one row for every event type that manifests have ever had.

use super::{Aggregate, AggregateKey, Input, Output};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::envelope::{COMMAND_REFUSED, Event};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::wire::keys;
use cloudlysis_manifest::manifest::CLAIMS;
use std::collections::BTreeMap;

const PREFIX: &str = "event:";

/// The stored event types, by aggregate type. The value is a sequence after which the event type occurs.
///
/// # Errors
/// When the table cannot be read.
pub fn known_events(txn: &dyn ReadTxn) -> Result<BTreeMap<(Name, Name), u64>, Halt> {
    let mut known = BTreeMap::new();
    for row in Table::Meta.rows(txn, PREFIX.as_bytes()) {
        let (key, row) = &row?;
        let name = String::from_utf8_lossy(&key[PREFIX.len()..]);
        let corrupt = || Halt::Corrupt { table: Table::Meta, detail: format!("{name} is not an event type") };
        let (kind, event) = name.split_once(':').ok_or_else(corrupt)?;
        let (Ok(kind), Ok(event)) = (Name::parse(kind), Name::parse(event)) else { return Err(corrupt()) };
        known.insert((kind, event), keys::parse_position(row).ok_or_else(corrupt)?);
    }
    Ok(known)
}

impl Aggregate {
    /// Stores event types that are new to this node. Each occurs after the sequence `after_seq`.
    pub(super) fn record_event_types(
        &mut self,
        key: &AggregateKey,
        events: &[Event],
        after_seq: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        // No manifest declares claims.
        if key.kind.as_str() == CLAIMS {
            return;
        }

        for event in
            events.iter().filter(|event| event.kind.as_str() != COMMAND_REFUSED && !event.is_erasure())
        {
            let event_type = (key.kind.clone(), event.kind.clone());
            if !self.event_types.contains(&event_type) {
                let row = format!("{PREFIX}{}:{}", key.kind, event.kind);
                cx.put(Table::Meta, row.as_bytes(), &keys::position(after_seq));
                self.event_types.insert(event_type);
            }
        }
    }
}
