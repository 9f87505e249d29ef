//! Reads what accounts have and share: their JetStream limits, their exports and their imports.
//!
//! An import can name an account that comes later in the file. So imports are checked at the end.

use super::fields::{Field, read_fields};
use super::value::{Node, Problem, Value};
use cloudlysis_machine::wire::jetstream::AccountLimits;
use cloudlysis_machine::wire::subject::{Filter, Subject};
use cloudlysis_machine::wire::token;
use cloudlysis_nats_core::nats::accounts::{
    Accounts, Export, Import, Imports, JETSTREAM_ACCOUNTS_MAX, NAME_BYTES_MAX, Responses,
};
use std::collections::BTreeMap;

/// The system account, unless the configuration names another one.
const SYSTEM_ACCOUNT_DEFAULT: &str = "$SYS";

/// The settings of all accounts, with their positions.
#[derive(Default)]
pub(super) struct AccountSettings {
    pub(super) names: Vec<String>,
    pub(super) system: Option<(Node, String)>,
    /// Set by `no_system_account`.
    pub(super) has_no_default_system: bool,
    /// In the order of the file.
    jetstream: Vec<(Node, String, AccountLimits)>,
    exports: BTreeMap<String, Vec<Export>>,
    /// The accounts that exports name.
    allowed: Vec<(Node, String)>,
    imports: Vec<(Node, Import)>,
}

impl AccountSettings {
    pub(super) fn first_with_jetstream(&self) -> Option<&str> {
        self.jetstream.first().map(|(_, name, _)| name.as_str())
    }

    /// Checks the settings against each other.
    pub(super) fn finish(&self) -> Result<Accounts, Problem> {
        let system = self.system_account()?;
        if let Some((at, ..)) = self.jetstream.iter().find(|(_, name, _)| Some(name) == system.as_ref()) {
            return Err(at.problem("not allowed to enable JetStream on the system account"));
        }

        let jetstream = self.jetstream.iter().map(|(_, name, limits)| (name.clone(), *limits)).collect();
        Ok(Accounts { jetstream, system, imports: self.checked_imports()? })
    }

    fn system_account(&self) -> Result<Option<String>, Problem> {
        match &self.system {
            Some((at, name)) if !self.names.contains(name) && name != SYSTEM_ACCOUNT_DEFAULT => {
                Err(at.problem(format!("system account {name:?} is not defined in `accounts`")))
            }
            Some((_, name)) => Ok(Some(name.clone())),
            None if self.has_no_default_system => Ok(None),
            None => Ok(self.names.iter().find(|name| *name == SYSTEM_ACCOUNT_DEFAULT).cloned()),
        }
    }

    fn checked_imports(&self) -> Result<Imports, Problem> {
        if let Some((at, name)) = self.allowed.iter().find(|(_, name)| !self.names.contains(name)) {
            return Err(at.problem(format!("{name:?} account not defined for export")));
        }

        let mut imports = Imports::default();
        for (at, import) in &self.imports {
            let kind = if import.is_service { "service" } else { "stream" };
            if !self.names.contains(&import.exporter) {
                return Err(
                    at.problem(format!("{:?} account not defined for {kind} import", import.exporter))
                );
            }

            let exports = self.exports.get(&import.exporter).map_or(&[][..], Vec::as_slice);
            let subject = import.subject.as_str();
            let refused = |error| at.problem(format!("error adding {kind} import {subject:?}: {error}"));
            imports.add(import, exports).map_err(refused)?;
        }
        Ok(imports)
    }

    /// Reads the field `jetstream` of an account: a switch, or a map of limits.
    pub(super) fn read_jetstream(
        &mut self,
        account: &str,
        node: &Node,
        problems: &mut Vec<Problem>,
    ) -> Result<(), Problem> {
        let limits = match &node.value {
            Value::Bool(on) => on.then_some(AccountLimits::NONE),
            Value::Text(word) if matches!(word.as_str(), "enabled" | "enable") => Some(AccountLimits::NONE),
            Value::Text(word) if matches!(word.as_str(), "disabled" | "disable") => None,
            Value::Map(_) => Some(limits(node, problems)?),
            Value::Text(_) | Value::Integer(_) | Value::Float(_) | Value::List(_) => {
                return Err(node.problem("expected map, bool or string to define JetStream"));
            }
        };
        let Some(limits) = limits else { return Ok(()) };

        if self.jetstream.len() >= JETSTREAM_ACCOUNTS_MAX {
            return Err(node.problem(format!("at most {JETSTREAM_ACCOUNTS_MAX} accounts can have JetStream")));
        }
        if token::escaped_len(account) > NAME_BYTES_MAX {
            return Err(node.problem(format!(
                "the name of an account with JetStream has at most {NAME_BYTES_MAX} bytes"
            )));
        }
        self.jetstream.push((node.clone(), account.to_owned(), limits));
        Ok(())
    }

    pub(super) fn read_exports(
        &mut self,
        account: &str,
        node: &Node,
        problems: &mut Vec<Problem>,
    ) -> Result<(), Problem> {
        for node in node.list()? {
            let export = export(node, problems)?;
            self.allowed.extend(export.accounts.iter().map(|name| (node.clone(), name.clone())));
            self.exports.entry(account.to_owned()).or_default().push(export);
        }
        Ok(())
    }

    pub(super) fn read_imports(
        &mut self,
        account: &str,
        node: &Node,
        problems: &mut Vec<Problem>,
    ) -> Result<(), Problem> {
        for node in node.list()? {
            self.imports.push((node.clone(), import(account, node, problems)?));
        }
        Ok(())
    }
}

fn limits(node: &Node, problems: &mut Vec<Problem>) -> Result<AccountLimits, Problem> {
    let mut limits = AccountLimits::NONE;
    read_fields(node.map()?, problems, |key, node, _| {
        match key {
            "max_memory" | "max_mem" | "mem" | "memory" => limits.max_memory = node.bytes()?,
            "max_store" | "max_file" | "max_disk" | "store" | "disk" => limits.max_storage = node.bytes()?,
            "max_streams" | "streams" => limits.max_streams = node.integer()?,
            "max_consumers" | "consumers" => limits.max_consumers = node.integer()?,
            "max_ack_pending" => limits.max_ack_pending = node.integer()?,
            "max_bytes_required" | "max_stream_bytes" | "max_bytes" => {
                limits.max_bytes_required = node.bool()?
            }
            "mem_max_stream_bytes" | "memory_max_stream_bytes" => {
                limits.memory_max_stream_bytes = node.bytes()?
            }
            "disk_max_stream_bytes" | "store_max_stream_bytes" => {
                limits.storage_max_stream_bytes = node.bytes()?
            }
            "cluster_traffic" => return Ok(Field::Unsupported),
            _ => return Ok(Field::Unknown),
        }
        Ok(Field::Read)
    });
    Ok(limits)
}

fn filter(node: &Node) -> Result<Filter, Problem> {
    let text = node.text()?;
    Filter::parse(&text).map_err(|_| node.problem(format!("{text:?} is not a valid subject")))
}

/// Reads one entry of `exports`.
fn export(node: &Node, problems: &mut Vec<Problem>) -> Result<Export, Problem> {
    let mut stream = None;
    let mut service = None;
    let mut responses = None;
    let mut accounts = Vec::new();
    let mut account_token = None;

    read_fields(node.map()?, problems, |key, node, _| {
        match key {
            "stream" => stream = Some(filter(node)?),
            "service" => service = Some(filter(node)?),
            "accounts" => accounts = node.texts()?,
            "account_token_position" => account_token = Some(node.number::<usize>()?).filter(|at| *at > 0),
            "response" | "response_type" => {
                responses.get_or_insert(Responses::DEFAULT).is_streamed = is_streamed(node)?
            }
            "threshold" | "response_threshold" | "response_max_time" | "response_time" => {
                let ms = u64::try_from(node.duration()?.as_millis()).unwrap_or(u64::MAX);
                let wait_ms = if ms == 0 { Responses::DEFAULT.wait_ms } else { ms };
                responses.get_or_insert(Responses::DEFAULT).wait_ms = wait_ms;
            }
            "latency" | "allow_trace" => return Ok(Field::Unsupported),
            _ => return Ok(Field::Unknown),
        }
        Ok(Field::Read)
    });

    let (subject, service) = match (stream, service) {
        (Some(_), None) if responses.is_some() => {
            return Err(node.problem("only a service has a `response_type` or a `response_threshold`"));
        }
        (Some(subject), None) => (subject, None),
        (None, Some(subject)) => (subject, Some(responses.unwrap_or(Responses::DEFAULT))),
        (Some(_), Some(_)) | (None, None) => {
            return Err(node.problem("an export requires either `stream` or `service`"));
        }
    };
    if account_token.is_some_and(|at| subject.as_str().split('.').nth(at - 1) != Some("*")) {
        return Err(node.problem("`account_token_position` must be the position of a `*` in the subject"));
    }
    Ok(Export { subject, service, accounts, account_token })
}

fn is_streamed(node: &Node) -> Result<bool, Problem> {
    match node.text()?.to_ascii_lowercase().as_str() {
        "single" | "singleton" => Ok(false),
        "stream" | "chunk" | "chunked" => Ok(true),
        other => Err(node.problem(format!("unknown response type: {other:?}"))),
    }
}

/// Reads one entry of `imports`.
fn import(importer: &str, node: &Node, problems: &mut Vec<Problem>) -> Result<Import, Problem> {
    let mut stream = None;
    let mut service = None;
    let mut prefix = None;
    let mut to = None;
    let mut shares_client = false;

    read_fields(node.map()?, problems, |key, node, problems| {
        match key {
            "stream" => stream = Some(exported(node, problems)?),
            "service" => service = Some(exported(node, problems)?),
            "prefix" => prefix = Some(node.text()?).filter(|prefix| !prefix.is_empty()),
            "to" => to = Some(node.text()?).filter(|to| !to.is_empty()),
            "share" => shares_client = node.bool()?,
            "allow_trace" => return Ok(Field::Unsupported),
            _ => return Ok(Field::Unknown),
        }
        Ok(Field::Read)
    });

    let is_service = service.is_some();
    let (exporter, subject) =
        stream.xor(service).ok_or_else(|| node.problem("an import requires either `stream` or `service`"))?;
    if shares_client && !is_service {
        return Err(node.problem("only a service import has `share`"));
    }

    let to = match (prefix, to) {
        (None, to) => to.unwrap_or_else(|| subject.as_str().to_owned()),
        (Some(_), _) if is_service => return Err(node.problem("only a stream import has a `prefix`")),
        (Some(_), Some(_)) => return Err(node.problem("a stream import can not have a `prefix` and a `to`")),
        (Some(prefix), None) => {
            let prefix = prefix.strip_suffix('.').unwrap_or(&prefix);
            Subject::parse(prefix)
                .map_err(|_| node.problem("`prefix` must be a subject without wildcards"))?;
            format!("{prefix}.{}", subject.as_str())
        }
    };
    Ok(Import { importer: importer.to_owned(), exporter, subject, to, is_service, shares_client })
}

/// Reads the account and the subject that an import refers to.
fn exported(node: &Node, problems: &mut Vec<Problem>) -> Result<(String, Filter), Problem> {
    let mut account = None;
    let mut subject = None;
    read_fields(node.map()?, problems, |key, node, _| {
        match key {
            "account" => account = Some(node.text()?),
            "subject" => subject = Some(filter(node)?),
            _ => return Ok(Field::Unknown),
        }
        Ok(Field::Read)
    });
    account.zip(subject).ok_or_else(|| node.problem("expected an `account` and a `subject`"))
}
