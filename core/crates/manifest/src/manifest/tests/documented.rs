//! Tests that the examples in the documentation are correct.

use crate::manifest::{App, SourceFile};
use crate::program::Gas;
use crate::program::contract::{self, Decision};
use serde_json::json;
use std::collections::BTreeMap;

/// The YAML blocks of a page that start with a file name, as the files of an application.
pub(super) fn application_in(page: &str) -> Vec<SourceFile> {
    let blocks = page.split("```yaml\n# ").skip(1).filter_map(|rest| rest.split("\n```").next());
    let files = blocks.filter_map(|block| block.split_once('\n'));
    files.map(|(path, text)| SourceFile { path: path.to_owned(), text: format!("{text}\n") }).collect()
}

#[test]
fn the_examples_of_the_manifest_reference_are_a_valid_application() {
    let files = application_in(include_str!("../../../../../../docs/reference/manifests.md"));
    assert_eq!(files.len(), 12);
    let app = App::load(&files, &BTreeMap::new()).expect("they are valid");
    assert_eq!(app.warnings, []);
    assert_eq!((app.aggregates.len(), app.sagas.len(), app.effects.len(), app.schedules.len()), (3, 1, 2, 1));
}

#[test]
fn the_examples_of_the_guide_on_apis_are_a_valid_application() {
    let files = application_in(include_str!("../../../../../../docs/guides/apis.md"));
    let app = App::load(&files, &BTreeMap::new()).expect("they are valid");
    assert_eq!((app.effects.len(), app.warnings), (4, Vec::new()));
}

#[test]
fn the_examples_of_the_guides_on_webhooks_and_workers_are_a_valid_application() {
    let invoice = "aggregate: invoice\ninitial_state: {}\nevents: { paid: {} }\ncommands: { record_payment: { events: [{ type: paid }] } }";
    let mut files =
        vec![super::file("app.yaml", "app: billing"), super::file("aggregates/invoice.yaml", invoice)];
    files.extend(application_in(include_str!("../../../../../../docs/guides/webhooks.md")));
    files.extend(application_in(include_str!("../../../../../../docs/guides/workers.md")));

    let app = App::load(&files, &BTreeMap::new()).expect("they are valid");
    assert_eq!(
        (app.webhooks.len(), app.jobs().count(), app.roles.len(), app.warnings),
        (3, 2, 1, Vec::new())
    );
}

#[test]
fn the_examples_of_the_expression_reference_have_the_documented_results() {
    let page = include_str!("../../../../../../docs/reference/expressions.md");
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `")?.strip_suffix("` |"));
    let rows: Vec<_> = rows.filter_map(|row| row.split_once("` | `")).collect();
    assert!(rows.len() > 35, "{} examples", rows.len());
    let command = json!({ "payload": { "qty": 2, "sku": "tea", "tags": ["new", "sale"] } });
    for (expression, result) in rows {
        let program = json!({ "events": [{ "type": "done", "payload": format!("= {expression}") }] });
        let aggregate = json!({ "aggregate": "a", "initial_state": {}, "commands": { "c": program }, "events": { "done": {} } });
        let files = [("app.yaml", "app: a".to_owned()), ("aggregates/a.yaml", aggregate.to_string())];
        let files = files.map(|(path, text)| SourceFile { path: path.to_owned(), text });
        let app =
            App::load(&files, &BTreeMap::new()).unwrap_or_else(|errors| panic!("{expression}: {errors:?}"));
        let program =
            &app.aggregates.values().next().expect("one").commands.values().next().expect("one").clone();
        let decided = contract::decide(program, &json!({}), &command, &mut Gas::new(1_000_000));
        let Ok(Decision::Accepted { events, .. }) = decided else { panic!("{expression}: {decided:?}") };
        assert_eq!(events[0].payload.to_string(), result, "{expression}");
    }
}
