//! The types of the values that the platform gives to programs.

use crate::cel::{Kind, Object, Type, Variables};
use cloudlysis_machine::CollectTree;

fn string() -> Type {
    Kind::String.into()
}

fn time() -> Type {
    Kind::PlatformTime.into()
}

pub(in crate::manifest) fn variables<const N: usize>(types: [(&str, Type); N]) -> Variables {
    types.into_iter().map(|(name, of)| (name.to_owned(), of)).collect_tree()
}

/// An object with these strings, and with further fields.
fn record(strings: &[&'static str], further: impl IntoIterator<Item = (&'static str, Type)>) -> Type {
    Type::record(strings.iter().map(|name| (*name, string())).chain(further))
}

/// A command of an aggregate.
pub(super) fn command(payload: Type) -> Type {
    record(
        &["name", "id", "command_id", "tenant_id"],
        [("payload", payload), ("timestamp", time()), ("caller", caller())],
    )
}

/// It is null without authentication.
fn caller() -> Type {
    string().or(&Kind::Null.into())
}

/// The `command` of an effect.
pub(super) fn call(payload: Type) -> Type {
    record(&["name", "command_id", "tenant_id"], [("payload", payload), ("timestamp", time())])
}

/// The payload of a success with `response_headers`.
pub(super) fn response_with_headers(names: &[String]) -> Type {
    let headers = Type::record(names.iter().map(|name| (name.clone(), Type::dynamic())));
    Type::record([("headers", headers), ("body", Type::dynamic())])
}

/// The inputs of a webhook.
pub(super) fn delivery() -> Variables {
    variables([("body", Type::dynamic()), ("headers", Type::dynamic()), ("tenant_id", string())])
}

/// An event of an aggregate.
pub(in crate::manifest) fn event(payload: Type) -> Type {
    message(
        &["aggregate_type", "aggregate_id"],
        payload,
        [("version", Kind::Int.into()), ("caller", caller())],
    )
}

/// The same input, with the strings that some of its fields are known to be.
pub(super) fn with_known(input: &Type, known: &[(&str, &str)]) -> Type {
    let Some(mut object) = input.as_object().cloned() else { return input.clone() };
    for (name, value) in known {
        object.fields.insert((*name).to_owned(), Type::string(value));
    }
    Type::object(object)
}

/// What a saga reacts to.
fn message<const N: usize>(
    strings: &[&'static str],
    payload: Type,
    further: [(&'static str, Type); N],
) -> Type {
    let common = [("payload", payload), ("timestamp", time())];
    record(&[&["type", "name", "tenant_id"], strings].concat(), common.into_iter().chain(further))
}

/// The end of a work item.
pub(super) fn outcome(payload: Type, item: Type) -> Type {
    let flag = || Type::from(Kind::Bool);
    let further =
        [("in_doubt", flag()), ("body_lost", flag()), ("item", item), ("remaining", Kind::Int.into())];
    message(&["work", "command_id"], payload, further)
}

/// An object with these fields. An operator or an earlier release may have given it others.
fn usual(fields: Type) -> Type {
    let fields = fields.as_object().map(|object| object.fields.clone()).unwrap_or_default();
    Type::object(Object { fields, others: Type::dynamic(), ..Object::default() })
}

/// The payload of `WORK.accepted`.
pub(super) fn accepted(reply: Type) -> Type {
    let reply = (!reply.is_never()).then_some(("reply", reply));
    usual(record(&[], [("seq", Kind::Int.into()), ("version", Kind::Int.into())].into_iter().chain(reply)))
}

/// The payload of `WORK.refused`.
pub(super) fn refused() -> Type {
    usual(record(&["code", "message"], [("errors", Kind::List.into())]))
}

/// The payload of `WORK.finished`.
pub(super) fn finished() -> Type {
    record(&[], [("accepted", Kind::Int.into()), ("refused", Kind::Int.into())])
}

/// The variable of `for_rows`.
pub(super) fn row(row: Type) -> Type {
    record(&["id"], [("row", row)])
}

/// The payload of `WORK.failed`.
pub(super) fn failed() -> Type {
    let of_refusal = [("status", Kind::Int.into()), ("body", Type::dynamic())];
    let of_used_up = [("attempts", Kind::Int.into()), ("last_error", Type::dynamic())];
    let of_child = [("result", Type::dynamic())];
    usual(record(&["error"], of_refusal.into_iter().chain(of_used_up).chain(of_child)))
}

/// The start of a child saga.
pub(super) fn started(payload: Type) -> Type {
    message(&[], payload, [("parent", record(&["saga", "id", "work", "command_id"], []))])
}

pub(super) fn timer() -> Type {
    message(&["timer"], Kind::Null.into(), [("due_at", time())])
}

pub(super) fn signal(payload: Type) -> Type {
    message(&["signal"], payload, [])
}

/// An occurrence, as a saga gets it.
pub(super) fn scheduled(payload: Type) -> Type {
    message(&["schedule"], payload, [("occurrence", occurrence())])
}

pub(super) fn occurrence() -> Type {
    let by = Type::union(["calendar", "trigger", "backfill"].map(Type::string));
    record(
        &["id", "schedule", "tenant_id", "date", "local"],
        [("due_at", time()), ("timestamp", time()), ("by", by)],
    )
}
