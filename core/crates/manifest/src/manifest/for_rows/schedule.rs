//! A schedule with `for_rows` starts a saga of its own name. That has only this step, and the counts are its result.

use super::{FIELD, add_field, copy_fields, name_in};
use crate::manifest::SagaDef;
use crate::program::reader::Reader;
use crate::source::yaml::{Node, Yaml};
use serde_json::json;

/// The saga for a schedule, with its manifest.
pub(in crate::manifest) fn saga(schedule: &Node, reader: &mut Reader<'_>) -> Option<(Node, SagaDef)> {
    let span = schedule.field(FIELD)?.span;
    let name = name_in(schedule, "schedule")?;
    let trigger = format!("schedule.{name}");

    let mut item = Node { span, ..Node::of_json(&json!({ "name": FIELD })) };
    copy_fields(schedule, &[FIELD, "at_once", "command", "effect", "saga"], &mut item);

    let mut start = Node::of_json(&json!({ "steps": { "occurrence": "event.occurrence" } }));
    add_field(&mut start, "work", Node { span, text_offset: 0, value: Yaml::List(vec![item]) });

    let end = json!({ "complete": true, "result": "= event.payload" });
    let mut on_event = Node::of_json(&json!({ format!("{FIELD}.finished"): end }));
    add_field(&mut on_event, &trigger, start);

    let mut manifest = Node::of_json(&json!({ "saga": name, "starts_on": [trigger] }));
    add_field(&mut manifest, "on_event", on_event);
    copy_fields(schedule, &["define"], &mut manifest);

    let saga = SagaDef::read(&manifest, reader)?;
    Some((manifest, saga))
}
