//! `cloudlysis dlq`: lists and shows dead letters through `/admin` of a running node.
//!
//! Not here: verbs that replay, discard or change dead letters ([`redrive`](super::redrive)).

use super::output::{Table, cell};
use super::redrive::Client;
use super::request::{RequestError, call, for_each, on_each_node, wherever_found};
use super::response::NodeResponse;
use super::{VerbError, print, progress};
use crate::cli::{Dlq, DlqNode, NodeArguments, SelectionArguments};
use cloudlysis_backends::admin::messages::dead_letters::{
    FailedLine, GroupsPage, KeysPage, KeysQuery, Messages, MessagesQuery, RunBody,
};
use cloudlysis_backends::admin::messages::{Page, PageRequest};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::dead_letters::{BlockedKey, Cause, DeadLetter, Group};
use cloudlysis_core::wire::token;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub(super) async fn run(command: Dlq) -> Result<(), VerbError> {
    match command {
        Dlq::Ls { node, of: node_kind, group } => print_keys(&node, node_kind, group).await,
        Dlq::Groups { node, of: node_kind } => {
            let header = "NODE       GROUP              KEYS  MESSAGES  SINCE                     CAUSE";
            let query = |after| PageRequest { after, limit: None };
            print_list::<GroupsPage<_>, _, _>(
                &node,
                node_kind,
                Operation::DlqGroups,
                query,
                header,
                group_row,
            )
            .await
        }
        Dlq::Show { node, of: node_kind, key } => show(&node, node_kind, &key).await,
        Dlq::Select { node, of: node_kind, keys, because } => {
            let select = async |node: &NodeArguments| {
                Client::new(node, node_kind, keys.key.as_deref()).select(&keys, &because.reason).await
            };
            // A later request for the selection does not reach the sink unless it names it, so this one does not either.
            change_everywhere(&node, select).await
        }
        Dlq::Selections { node, of: node_kind } => Client::new(&node, node_kind, None).selections().await,
        Dlq::Replay { node, of: node_kind, what, per_second, migrate } => {
            let options = RunBody { per_second: Some(per_second), migrate };
            change(&node, node_kind, &what, Operation::DlqReplay, options).await
        }
        Dlq::Discard { node, of: node_kind, what } => {
            change(&node, node_kind, &what, Operation::DlqDiscard, RunBody::default()).await
        }

        // Without `--yes`, a purge only lists what it would discard.
        Dlq::Purge { node, of: node_kind, yes: false, because: _ } => {
            print_keys(&node, Some(node_kind.unwrap_or(DlqNode::Runner)), None).await?;
            Err(VerbError::NotConfirmed)
        }
        Dlq::Purge { node, of: node_kind, yes: true, because } => {
            let purge = async |node: &NodeArguments| {
                Client::new(node, node_kind, None).purge(because.reason.clone()).await
            };
            change_everywhere(&node.with_sinks(), purge).await
        }
        Dlq::Unselect { node, of: node_kind, selection } => {
            Client::new(&node, node_kind, None).unselect(&selection).await
        }
        Dlq::Skip { node, of: node_kind, key, position, because } => {
            let skip = async |node: &NodeArguments| {
                Client::new(node, node_kind, Some(&key))
                    .skip(key.clone(), position, because.reason.clone())
                    .await
            };
            change_everywhere(&node.with_sinks(), skip).await
        }
        Dlq::Edit { node, of: node_kind, key, position, payload, because } => {
            Client::new(&node, node_kind, Some(&key)).edit(key, position, &payload, because.reason).await
        }
    }
}

/// Replays or discards dead letters. The id of a selection means something else at each node, so the operator must choose that.
async fn change(
    node: &NodeArguments,
    node_kind: Option<DlqNode>,
    what: &SelectionArguments,
    operation: Operation,
    options: RunBody,
) -> Result<(), VerbError> {
    let change_at = async |node: &NodeArguments| {
        Client::new(node, node_kind, what.keys.key.as_deref()).run(what.clone(), operation, options).await
    };
    if what.selection.is_some() {
        change_at(node).await
    } else {
        change_everywhere(&node.with_sinks(), change_at).await
    }
}

/// Changes dead letters at each node that has some of them, and names these nodes.
async fn change_everywhere(
    node: &NodeArguments,
    change: impl AsyncFn(&NodeArguments) -> Result<(), VerbError>,
) -> Result<(), VerbError> {
    let named = async |at: &NodeArguments| {
        if let (None, Some(name)) = (&node.target, &at.target) {
            progress(&format!("{name}:"));
        }
        change(at).await
    };
    wherever_found(node, named).await
}

/// The kinds of nodes to which requests are sent: both, unless one is selected.
fn kinds(node_kind: Option<DlqNode>) -> Vec<DlqNode> {
    node_kind.map_or_else(|| vec![DlqNode::Runner, DlqNode::Projection], |kind| vec![kind])
}

async fn print_keys(
    node: &NodeArguments,
    node_kind: Option<DlqNode>,
    group: Option<String>,
) -> Result<(), VerbError> {
    let header = "NODE       GROUP          MESSAGES  SINCE                     KEY";
    let query = |after| KeysQuery { group: group.clone(), after, limit: None };
    print_list::<KeysPage<_>, _, _>(node, node_kind, Operation::DlqList, query, header, key_row).await
}

/// Prints a list of each kind of node. A process may have only one of them, so it is only a failure if no kind answers.
async fn print_list<P, T, Q>(
    node: &NodeArguments,
    node_kind: Option<DlqNode>,
    operation: Operation,
    query: impl Fn(String) -> Q,
    header: &str,
    row: fn(DlqNode, T) -> String,
) -> Result<(), VerbError>
where
    P: Page<Item = NodeResponse<T>> + DeserializeOwned,
    T: DeserializeOwned,
    Q: Serialize,
{
    let mut table = Table::new(header.to_owned());
    let mut missing = None;
    let mut has_response = false;
    for kind in kinds(node_kind) {
        let arguments = [kind.as_str()];
        let listed = for_each::<P, Q>(node, operation, &arguments, &query, |item| {
            if node.json {
                print(&with_node(kind, item.json()).to_string());
            } else {
                table.row(&row(kind, item.read()?));
            }
            Ok(())
        });
        match listed.await {
            Ok(()) => has_response = true,
            Err(refused @ RequestError::Refused { status: 404, .. }) => missing = Some(refused),
            Err(error) => return Err(error.into()),
        }
    }

    match missing {
        Some(refused) if !has_response => Err(refused.into()),
        Some(_) | None => Ok(()),
    }
}

/// Prints all messages of a key, in order, from the first kind of node that has the key.
async fn show(node: &NodeArguments, node_kind: Option<DlqNode>, key: &str) -> Result<(), VerbError> {
    let mut missing = None;
    for kind in kinds(node_kind) {
        let is_shown_at = async |node: &NodeArguments| match show_at(node, kind, key).await {
            Err(refused @ RequestError::Refused { status: 404, .. }) => {
                missing = Some(refused);
                Ok(false)
            }
            shown => shown.map(|()| true),
        };
        if on_each_node(node, is_shown_at).await?.contains(&true) {
            return Ok(());
        }
    }
    missing.map_or(Ok(()), |refused| Err(refused.into()))
}

async fn show_at(node: &NodeArguments, kind: DlqNode, key: &str) -> Result<(), RequestError> {
    let mut from = 0;
    loop {
        let query = MessagesQuery { key: key.to_owned(), from, limit: None };
        let page: NodeResponse<Messages<NodeResponse<BlockedKey>, NodeResponse<DeadLetter>>> =
            call(node, Operation::DlqShow, &[kind.as_str()], &query).await?;
        let Messages { key, failed_line, messages, next } = page.read()?;

        // The key itself is printed only above the first page.
        if !node.json && from == 0 {
            print(&key_row(kind, key.read()?));
            if let Some(line) = &failed_line {
                print(&failed_line_text(line));
            }
        }

        // The cause of the key is that of its first message.
        let mut failed_line = failed_line.filter(|_| from == 0);
        for message in messages {
            if !node.json {
                print(&message_lines(&message.read()?));
                continue;
            }

            let mut line = with_node(kind, message.json());
            if let Some(failed_line) = failed_line.take() {
                line["failed_line"] = json!(failed_line);
            }
            print(&line.to_string());
        }

        match next {
            Some(next) => from = next,
            None => return Ok(()),
        }
    }
}

/// Adds the kind of node to a JSON object.
fn with_node(kind: DlqNode, item: &Value) -> Value {
    let mut item = item.clone();
    if let Some(fields) = item.as_object_mut() {
        fields.insert("node".to_owned(), json!(kind.as_str()));
    }
    item
}

fn cause_text(Cause { kind, detail }: &Cause) -> String {
    format!("{kind}: {detail}")
}

fn failed_line_text(FailedLine { file, line, expression, text }: &FailedLine) -> String {
    let shown = text.as_ref().or(expression.as_ref()).map_or_else(String::new, |text| format!(" | {text}"));
    format!("{:11}{file}:{line}{shown}", "")
}

fn key_row(kind: DlqNode, blocked: BlockedKey) -> String {
    let BlockedKey { key, messages, since, cause, group, .. } = blocked;
    let node = kind.as_str();
    let since = since.rfc3339();
    let cause = cause_text(&cause);
    format!("{node:<10} {group} {messages:>8}  {since}  {key}\n{:11}{}{cause}", "", written_id(&key))
}

/// The id at the end of a key as its user wrote it, if the key has escapes there.
fn written_id(key: &str) -> String {
    let escaped = key.rsplit([':', '.']).next().unwrap_or_default();
    let id = token::unescape(escaped).filter(|id| *id != escaped);
    id.map(|id| format!("id {}: ", cell(&id))).unwrap_or_default()
}

fn group_row(kind: DlqNode, group: Group) -> String {
    let Group { group, kind: cause, example, keys, messages, since, .. } = group;
    let node = kind.as_str();
    let since = since.rfc3339();
    format!("{node:<10} {group} {keys:>8} {messages:>9}  {since}  {cause}: {example}")
}

fn message_lines(message: &DeadLetter) -> String {
    let DeadLetter { position, stream, stream_seq, subject, parked_at, cause, payload, .. } = message;
    let from = match stream.as_str() {
        "" => "internal message".to_owned(),
        stream => format!("{stream} {stream_seq} {subject}"),
    };
    let cause = cause.as_ref().map_or_else(|| "blocked by an earlier message".to_owned(), cause_text);
    format!("{position}  {}  {from}\n        {cause}\n        {payload}", parked_at.rfc3339())
}
