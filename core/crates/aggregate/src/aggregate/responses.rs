//! The stored responses to commands. With them, a repeated command gets the same response, and is not carried out again.
//!
//! An id belongs to its caller: what one caller sends under it never changes the response to another one. The first
//! accepted command with an id has its row under that id. Those of other callers have [keys of their
//! own](second_key).
//!
//! An accepted command without a known caller counts for all callers. It was sent without access rules, or to an earlier release.
//!
//! So does a row of an import, whose id is a hash of that row. Otherwise an import with another API key would book it twice. With
//! another payload, it may be the same row in another notation, so it is refused as a reused id.
//!
//! A rejected row is sent again with a suffix after its id. Each suffix has its own refusal, so the row is decided again. But all
//! share the row of the accepted command, so only one of them is carried out (INV-AGG-15). A second suffix is an alias of the
//! row. It joins attempts whose originals have different ids, because different releases have read them.

use super::{AggregateKey, keys};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::envelope::{COMMAND_REFUSED, Command, Event};
use cloudlysis_machine::wire::fingerprint::Fingerprint;
use cloudlysis_machine::wire::id::{CommandId, Name};
use cloudlysis_manifest::cel::Shape;
use cloudlysis_manifest::manifest::AggregateDef;
use cloudlysis_manifest::program::contract::Refusal;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The caller of a command, if a client has chosen its id. A derived id is unique without its caller.
fn client<'c>(id: &CommandId, caller: Option<&'c str>) -> Option<&'c str> {
    caller.filter(|_| !CommandId::is_derived(id.as_str()))
}

/// The key that a command has if another caller has used its id.
pub(super) fn second_key(id: &CommandId, caller: Option<&str>) -> Option<CommandId> {
    client(id, caller).map(|caller| id.for_caller(caller))
}

/// `import-HASH-COUNT` and `import-ALIAS` for `import-HASH-COUNT-ATTEMPT[-ALIAS]`. Other ids have none.
fn rows_attempted_by(id: &CommandId) -> Vec<CommandId> {
    if !is_of_import(id) {
        return Vec::new();
    }

    let parts = Vec::from_iter(id.as_str().split('-'));
    let original = (parts.len() > 3).then(|| parts[..3].join("-"));
    let alias = parts.get(4).map(|alias| format!("import-{alias}"));
    original.iter().chain(&alias).filter_map(|row| CommandId::parse(row).ok()).collect()
}

/// Whether an id begins with `import-HASH-`.
pub(super) fn is_of_import(id: &CommandId) -> bool {
    let hash = id.as_str().strip_prefix("import-").and_then(|rest| rest.split_once('-'));
    hash.is_some_and(|(hash, _)| hash.len() == 32 && hash.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

/// Identifies the content of a command. For a row of an import, `1.50` is `1.5`, because a spreadsheet saves one as the other.
pub(super) fn fingerprint(command: &Command, definition: Option<&Arc<AggregateDef>>) -> Fingerprint {
    let Command { command_id, name, payload, .. } = command;
    let schema = definition
        .filter(|_| is_of_import(command_id))
        .and_then(|definition| definition.schemas.commands.get(name));
    let Some(schema) = schema else { return Fingerprint::of(name, payload) };

    let mut payload = payload.clone();
    shorten_decimals(&mut payload, &schema.described().shape());
    Fingerprint::of(name, &payload)
}

/// Whether the id of this command was used for another command before.
///
/// Sagas are exempt. They derive ids from steps or causes, so a repeated step has the same id. A changed manifest
/// may give it another payload, but the step is already done.
pub(super) fn is_reused_id(
    command: &Command,
    definition: Option<&Arc<AggregateDef>>,
    earlier: Option<Fingerprint>,
) -> bool {
    let Command { name, payload, record_refusal, .. } = command;
    // Earlier releases have not shortened the decimals that an import sent as strings.
    let is_other =
        |earlier| earlier != Fingerprint::of(name, payload) && earlier != fingerprint(command, definition);
    !record_refusal && earlier.is_some_and(is_other)
}

fn shorten_decimals(value: &mut Value, shape: &Shape) {
    match value {
        Value::String(text) if *shape == Shape::Decimal && text.contains('.') => {
            text.truncate(text.trim_end_matches('0').trim_end_matches('.').len());
        }
        Value::Array(items) => items.iter_mut().for_each(|item| shorten_decimals(item, shape.item())),
        Value::Object(fields) => {
            fields.iter_mut().for_each(|(name, field)| shorten_decimals(field, shape.field(name)))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// The position of a command's events, and its reply. The row has two or three numbers, or JSON if it has a reply or a caller.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CommandRow {
    /// The sequence of their message.
    pub seq: u64,
    /// The version after them.
    pub version: u64,
    /// Identifies the content of the command. Events stored by release 0.1.0 have none.
    pub fingerprint: Option<Fingerprint>,
    pub reply: Option<Value>,
    /// The client that has sent the command. Earlier releases have stored it only with a reply.
    pub caller: Option<String>,
}

impl CommandRow {
    pub(super) fn read(
        key: &AggregateKey,
        command: &CommandId,
        txn: &dyn ReadTxn,
    ) -> Result<Option<Self>, Halt> {
        // A node of an earlier release has stored an attempt under its whole id.
        for id in [command].into_iter().chain(&rows_attempted_by(command)) {
            if let Some(row) = txn.get(Table::Command, &keys::command(&key.tenant, &key.kind, &key.id, id))? {
                return Self::decode(row).map(Some);
            }
        }
        Ok(None)
    }

    /// The row that a command repeats; `None` if its id is new for its caller.
    pub(super) fn repeated_by(
        key: &AggregateKey,
        command: &Command,
        txn: &dyn ReadTxn,
    ) -> Result<Option<Self>, Halt> {
        let Some(first) = Self::read(key, &command.command_id, txn)? else { return Ok(None) };
        let Command { command_id, caller, .. } = command;
        let Some(second) = second_key(command_id, caller.as_deref()) else {
            return Ok(Some(first));
        };
        if first.caller == *caller {
            return Ok(Some(first));
        }

        if let Some(own) = Self::read(key, &second, txn)? {
            return Ok(Some(own));
        }

        Ok((first.caller.is_none() || is_of_import(command_id)).then_some(first))
    }

    /// Stages the row of an accepted command. `earlier` has the sequence of each id's first row that this step has staged.
    pub(super) fn stage<I, O>(
        mut self,
        key: &AggregateKey,
        id: &CommandId,
        earlier: &BTreeMap<CommandId, u64>,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<(), Halt> {
        self.caller = client(id, self.caller.as_deref()).map(str::to_owned);

        let rows = rows_attempted_by(id);
        if rows.is_empty() {
            return self.stage_under(key, id.clone(), earlier, cx);
        }
        rows.into_iter().try_for_each(|row| self.stage_under(key, row, earlier, cx))
    }

    fn stage_under<I, O>(
        &self,
        key: &AggregateKey,
        mut id: CommandId,
        earlier: &BTreeMap<CommandId, u64>,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<(), Halt> {
        if let Some(second) = second_key(&id, self.caller.as_deref()) {
            let first_seq =
                Self::read(key, &id, cx.txn())?.map(|first| first.seq).or_else(|| earlier.get(&id).copied());
            if first_seq.is_some_and(|seq| seq != self.seq) {
                id = second;
            }
        }

        cx.put(Table::Command, &keys::command(&key.tenant, &key.kind, &key.id, &id), &self.encode());
        Ok(())
    }

    /// Decodes a row.
    ///
    /// # Errors
    /// [`Halt::Corrupt`] when the row is invalid.
    pub fn decode(row: &[u8]) -> Result<Self, Halt> {
        // No sequence is so large that its first byte is this one.
        if row.starts_with(b"{") {
            return cloudlysis_machine::json::decode(row).map_err(|error| Table::Command.corrupt(error));
        }

        let corrupt = || Table::Command.corrupt("expected two or three numbers");
        let (seq, rest) = row.split_first_chunk::<8>().ok_or_else(corrupt)?;
        let (version, rest) = rest.split_first_chunk::<8>().ok_or_else(corrupt)?;
        let fingerprint = match rest {
            [] => None,
            bytes => Some(Fingerprint::from_bytes(bytes.try_into().map_err(|_| corrupt())?)),
        };
        Ok(Self {
            seq: u64::from_be_bytes(*seq),
            version: u64::from_be_bytes(*version),
            fingerprint,
            reply: None,
            caller: None,
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        if self.reply.is_some() || self.caller.is_some() {
            return cloudlysis_machine::json::encode(self);
        }

        let mut row = [self.seq.to_be_bytes(), self.version.to_be_bytes()].concat();
        row.extend(self.fingerprint.map(Fingerprint::to_bytes).into_iter().flatten());
        row
    }
}

/// A refusal as it is stored.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Refused {
    #[serde(flatten)]
    pub(super) refusal: Refusal,
    /// Identifies the content of the command. Refusals stored by release 0.1.0 have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) fingerprint: Option<Fingerprint>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) caller: Option<String>,
}

/// A refusal that is recorded in the event log of the aggregate.
pub(super) struct RecordedRefusal;

impl RecordedRefusal {
    /// The event that records it.
    pub(super) fn event(refusal: &Refusal) -> Event {
        let kind = Name::parse(COMMAND_REFUSED).expect("a name");
        Event { kind, payload: serde_json::to_value(refusal).expect("a refusal serialises") }
    }

    pub(super) fn read(
        key: &AggregateKey,
        command: &CommandId,
        txn: &dyn ReadTxn,
    ) -> Result<Option<Refused>, Halt> {
        let row = txn.get(Table::Refusal, &keys::command(&key.tenant, &key.kind, &key.id, command))?;
        let refused = row.map(cloudlysis_machine::json::decode).transpose();
        refused.map_err(|error| Table::Refusal.corrupt(error))
    }

    /// Stages the row for the payload of such an event.
    pub(super) fn stage_row<I, O>(
        key: &AggregateKey,
        command: &CommandId,
        payload: &Value,
        fingerprint: Option<Fingerprint>,
        cx: &mut Cx<'_, I, O>,
    ) {
        // A message from another program may lack the code. It still counts as a refusal.
        let text = |field: &str| payload[field].as_str().unwrap_or_default().to_owned();
        let refusal = Refusal::new(text("code"), text("message"));
        let row = serde_json::to_vec(&Refused { refusal, fingerprint, caller: None })
            .expect("a refusal serialises");
        cx.put(Table::Refusal, &keys::command(&key.tenant, &key.kind, &key.id, command), &row);
    }
}

/// The most recent refusals of an aggregate that are not recorded in its event log, oldest first.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Refusals(Vec<(CommandId, Refused)>);

impl Refusals {
    pub(super) fn read(key: &AggregateKey, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let row = txn.get(Table::Refusal, &keys::aggregate(&key.tenant, &key.kind, &key.id))?;
        row.map_or(Ok(Self::default()), |row| {
            cloudlysis_machine::json::decode(row).map_err(|error| Table::Refusal.corrupt(error))
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("refusals serialise")
    }

    pub(super) fn find(&self, command: &Command) -> Option<&Refused> {
        let Self(refusals) = self;
        let is_own =
            |id: &CommandId, refused: &Refused| *id == command.command_id && refused.caller == command.caller;
        refusals.iter().find(|(id, refused)| is_own(id, refused)).map(|(_, refused)| refused)
    }

    /// Adds a refusal, and drops others so that at most `max` are left. The caller with the most loses its oldest.
    pub(super) fn add(&mut self, command: CommandId, refused: Refused, max: usize) {
        let Self(refusals) = self;
        refusals.push((command, refused));

        while refusals.len() > max {
            let count_of =
                |caller| refusals.iter().filter(|(_, other)| other.caller.as_ref() == caller).count();
            let oldest = (0..refusals.len()).rev().max_by_key(|at| count_of(refusals[*at].1.caller.as_ref()));
            refusals.remove(oldest.unwrap_or_default());
        }
    }
}
