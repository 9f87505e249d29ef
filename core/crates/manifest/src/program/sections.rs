//! Checks the fields of refusals and events that are written in a manifest. A misspelt field would be ignored, or make
//! every run of the program fail.
//!
//! Work items and timers are checked with the sagas, because sagas react to their names.

use super::expr::expression_in;
use super::reader::{Fields, Reader};
use crate::source::yaml::{Key, Node, Yaml};

const REFUSAL: [&str; 2] = ["code", "message"];

/// Checks the items of a section, if they have a fixed set of fields.
pub(super) fn check(section: &str, node: &Node, reader: &mut Reader<'_>) {
    if is_expression(node) {
        return;
    }
    match section {
        "refusal" => check_refusal(node, reader),
        "events" => reader.items(node).iter().for_each(|event| check_event(event, reader)),
        _ => {}
    }
}

/// Adds `item` to work items that are repeated with `for`: the outcome and the compensation of each can read its value.
pub(super) fn with_items(node: &Node) -> Node {
    let mut node = node.clone();
    let Yaml::List(items) = &mut node.value else { return node };
    for item in items {
        let Yaml::Map(entries) = &mut item.value else { continue };
        let field = |name: &str| entries.iter().find(|(key, _)| key.text == name).map(|(_, value)| value);
        if let (Some(Yaml::Map(each)), None) = (field("for").map(|each| &each.value), field("item"))
            && let [(variable, _)] = each.as_slice()
        {
            let value = Yaml::Text(format!("= {}", variable.text));
            let value = Node { span: variable.span, text_offset: 0, value };
            entries.push((Key { span: variable.span, text: "item".to_owned() }, value));
        }
    }
    node
}

fn is_expression(node: &Node) -> bool {
    matches!(&node.value, Yaml::Text(text) if expression_in(text).is_some())
}

fn check_refusal(node: &Node, reader: &mut Reader<'_>) {
    let mut node = node.clone();

    // In `{ message: sorry, sold out }`, YAML reads `sold out` as a further key without a value. `bare_keys` warns of it.
    // An error would stop applications that earlier releases have accepted.
    if let Yaml::Map(entries) = &mut node.value {
        entries.retain(|(key, value)| value.value != Yaml::Null || REFUSAL.contains(&key.text.as_str()));
    }

    let mut fields = Fields::of(&node, "refusal", reader);
    for name in REFUSAL {
        if let Some(value) = fields.required(name, reader) {
            reader.check_text(value);
        }
    }
    fields.finish(reader);
}

fn check_event(node: &Node, reader: &mut Reader<'_>) {
    if is_expression(node) {
        return;
    }
    let mut fields = Fields::of(node, "event", reader);
    fields.allow("for");
    fields.allow("if");
    if let Some(kind) = fields.required("type", reader) {
        reader.check_text(kind);
    }
    fields.allow("payload");
    fields.finish(reader);
}
