//! The inverse of the shorthands, so that tests can run any application in both forms.

use super::TYPES;
use super::saga::read_of_outcome;
use crate::source::{SourceFile, yaml};
use serde_json::{Map, Value, json};

/// The same file with as many shorthands as it can have. A file without such forms stays as it is.
#[must_use]
pub fn shorten(file: &SourceFile) -> SourceFile {
    let Some(mut manifest) = super::parse(&file.path, &file.text).map(|root| root.to_json()) else {
        return file.clone();
    };
    match file.path.split('/').next() {
        Some("aggregates") => shorten_aggregate(&mut manifest),
        Some("projections") => shorten_projection(&mut manifest),
        Some("sagas") => shorten_saga(&mut manifest),
        Some(_) | None => return file.clone(),
    }
    SourceFile { path: file.path.clone(), text: format!("{manifest:#}") }
}

fn remove(object: &mut Value, name: &str) -> Option<Value> {
    object.as_object_mut()?.remove(name)
}

fn remove_if_empty(object: &mut Value, name: &str) {
    if object[name] == json!({}) {
        remove(object, name);
    }
}

fn keys(object: &Value) -> Vec<String> {
    object.as_object().into_iter().flat_map(Map::keys).cloned().collect()
}

fn shorten_aggregate(manifest: &mut Value) {
    for name in keys(&manifest["commands"]) {
        let mut short = json!({});
        if let Some(payload) = short_payload(&manifest["schemas"]["commands"][&name]) {
            short = payload;
            remove(&mut manifest["schemas"]["commands"], &name);
            remove_if_empty(&mut manifest["schemas"], "commands");
            remove_if_empty(manifest, "schemas");
        }

        let mut program = manifest["commands"][&name].take();
        let cases = if program.is_array() { Some(&mut program) } else { program.get_mut("cases") };
        if let Some(Value::Array(cases)) = cases
            && cases.len() > 1
            && keys(&cases[0]) == ["refusal", "when"]
        {
            manifest["refusals"][&name] = cases.remove(0);
            short["refuse_if"] = json!([name]);
        }

        if program.is_array() && short != json!({}) {
            program = json!({ "cases": program });
        }
        keys(&short).into_iter().for_each(|field| program[&field] = short[&field].take());
        manifest["commands"][&name] = program;
    }
}

/// JSON sorts the fields, so only a schema with a sorted `required` has a short form.
fn short_payload(schema: &Value) -> Option<Value> {
    if schema.is_string() {
        return Some(json!({ "payload": schema }));
    }

    let properties = schema["properties"].as_object()?;
    let is_required =
        |name: &&String| schema["required"].as_array().is_some_and(|all| all.contains(&json!(name)));
    let required = Vec::from_iter(properties.keys().filter(is_required));
    let mut long = json!({ "type": "object", "properties": properties });
    if !required.is_empty() {
        long["required"] = json!(required);
    }

    let mut short = json!({ "payload": {} });
    for (name, of) in properties {
        let mark = if is_required(&name) { "" } else { "?" };
        short["payload"][format!("{name}{mark}")] = short_type(of.is_object().then_some(of)?);
    }
    if schema["additionalProperties"] == false {
        long["additionalProperties"] = false.into();
        short["other_fields"] = false.into();
    }
    (long == *schema).then_some(short)
}

fn short_type(schema: &Value) -> Value {
    for (name, kind, format) in TYPES {
        if *schema
            == format.map_or(json!({ "type": kind }), |format| json!({ "type": kind, "format": format }))
        {
            return name.into();
        }
    }
    let is_list =
        keys(schema) == ["items", "type"] && schema["type"] == "array" && schema["items"].is_object();
    if is_list { json!([short_type(&schema["items"])]) } else { schema.clone() }
}

fn shorten_projection(manifest: &mut Value) {
    let triggers = keys(&manifest["on"]);
    let Some(view_id) = triggers.first().map(|first| manifest["on"][first]["view_id"].clone()) else {
        return;
    };

    for trigger in triggers {
        let source = &mut manifest["on"][trigger];
        if source["view_id"] == view_id {
            remove(source, "view_id");
        }
        if keys(source) == ["project"] {
            *source = source["project"].take();
        }
    }
    manifest["view_id"] = view_id;
    join_triggers(&mut manifest["on"]);
}

fn join_triggers(section: &mut Value) {
    let mut joined: Vec<(String, Value)> = Vec::new();
    for trigger in keys(section) {
        let program = section[&trigger].take();
        match joined.iter_mut().find(|(_, other)| *other == program) {
            Some((triggers, _)) => *triggers = format!("{triggers}, {trigger}"),
            None => joined.push((trigger, program)),
        }
    }
    *section = Value::from_iter(joined);
}

fn shorten_saga(manifest: &mut Value) {
    for trigger in keys(&manifest["correlate"]) {
        let Some((kind, _)) = trigger.split_once('.') else { continue };
        let common = &manifest["correlate"][kind];
        if manifest["on_event"].get(&trigger).is_some()
            && (common.is_null() || *common == manifest["correlate"][&trigger])
        {
            manifest["correlate"][kind] = remove(&mut manifest["correlate"], &trigger).unwrap_or_default();
        }
    }

    let mut compensation = remove(manifest, "compensation").unwrap_or_default();
    let mut moved = Vec::new();
    for work in work_sections(&mut manifest["on_event"]) {
        for step in work.as_array_mut().into_iter().flatten() {
            let name = step["name"].as_str().unwrap_or_default().to_owned();
            if keys(&compensation[&name]) == ["work"] && !reads_outcome(&compensation[&name]) {
                step["undo"] = compensation[&name]["work"].clone();
                shorten_work(&mut step["undo"]);
                moved.push(name);
            }
        }
        shorten_work(work);
    }

    moved.iter().for_each(|step| drop(remove(&mut compensation, step)));
    work_sections(&mut compensation).into_iter().for_each(shorten_work);
    if !compensation.is_null() && (moved.is_empty() || compensation != json!({})) {
        manifest["compensation"] = compensation;
    }
    join_triggers(&mut manifest["on_event"]);
}

fn reads_outcome(compensation: &Value) -> bool {
    yaml::parse("", &compensation.to_string()).is_ok_and(|node| read_of_outcome(&node).is_some())
}

fn work_sections(programs: &mut Value) -> Vec<&mut Value> {
    let mut sections = Vec::new();
    for program in programs.as_object_mut().into_iter().flat_map(Map::values_mut) {
        let cases = if program.get("cases").is_some() { &mut program["cases"] } else { program };
        if let Value::Array(cases) = cases {
            sections.extend(cases.iter_mut().filter_map(|case| case.get_mut("work")));
        } else {
            sections.extend(cases.get_mut("work"));
        }
    }
    sections
}

fn shorten_work(work: &mut Value) {
    let Value::Array(steps) = work else { return };
    for step in steps.iter_mut() {
        let Some(kind) = ["command", "effect", "saga"].into_iter().find(|kind| step[kind].is_object()) else {
            continue;
        };
        let mut target = step[kind].take();
        if step["name"] == target["name"] {
            remove(step, "name");
        }

        let names = ["aggregate", "name"].into_iter().filter_map(|part| remove(&mut target, part));
        step[kind] =
            Vec::from_iter(names.map(|name| name.as_str().unwrap_or_default().to_owned())).join(".").into();
        keys(&target).into_iter().for_each(|field| step[&field] = target[&field].take());
    }

    if let [only] = &mut steps[..] {
        *work = only.take();
    }
}
