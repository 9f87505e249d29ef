//! Changes that would give a wrong value to a call that waits, or to a run over rows, or would keep personal data.

use super::{App, BTreeMap, OpenWork, Severity, SourceFile, app_with, messages, plan_with};
use crate::saga::queries::open_work::OpenEffects;

#[test]
fn an_optional_field_of_an_effect_is_renamed_in_two_steps() {
    let app = |cents: &str| {
        let effect = format!(
            "effect: pay\nhttp: {{ method: POST, url: 'https://pay.example', body: {{ cents: '= {cents}' }} }}"
        );
        let files = [("app.yaml", "app: escrow\negress: ['pay.example:443']"), ("effects/pay.yaml", &effect)];
        let files = files.map(|(path, text)| SourceFile { path: path.to_owned(), text: text.to_owned() });
        App::load(&files, &BTreeMap::new()).expect("valid manifests")
    };
    let old = app("command.payload.?cents.orValue(0)");
    let both = app("command.payload.?amount.orValue(command.payload.?cents.orValue(0))");
    let new = app("command.payload.?amount.orValue(0)");

    let is_stopped = |active, next: &App, waiting: &str| {
        let (name, effect) = next.effects.first_key_value().expect("an effect");
        let with_default = effect.uses_default_for(&serde_json::json!({ waiting: 500 })).into();
        let open = OpenEffects { all: 1, with_default, ..OpenEffects::default() };
        let work = OpenWork { effects: [(name.clone(), open)].into(), ..OpenWork::default() };
        messages(&plan_with(active, next, &work), Severity::Error).contains("would get a default")
    };

    assert!(is_stopped(&old, &new, "cents"));
    assert!(is_stopped(
        &old,
        &app(r#""amount" in command.payload ? command.payload["amount"] : 0"#),
        "cents"
    ));
    assert!(!is_stopped(&old, &both, "cents"));
    assert!(is_stopped(&both, &new, "cents"));
    assert!(!is_stopped(&both, &new, "amount"));
}

#[test]
fn a_view_keeps_the_strings_that_a_filter_looks_for() {
    for query in ["filter: \"sum == 'open'\"", "filter: sum == $s, with: { s: open }"] {
        let step = format!("name: book, for_rows: {{ one: {{ view: sums, {query} }} }},");
        let app = |row| {
            let ends = ("book.accepted: { complete: true }\n  book.refused", "book.finished");
            app_with(&[("name: book,", &step), ends, ("sum: 0", row)])
        };
        let errors =
            |row| messages(&plan_with(&app("sum: open"), &app(row), &OpenWork::default()), Severity::Error);

        assert!(errors("sum: due").contains("is no longer `open`"), "{query}");
        assert_eq!(errors("sum: \"= event.version > 9 ? 'due' : 'open'\""), "");
    }
}

#[test]
fn a_copy_that_an_erasure_would_miss_is_an_error() {
    let personal = ("initial_state: {}", "initial_state: {}\npersonal: [net]");
    let next = app_with(&[personal, ("view_id: event.aggregate_id", "view_id: string(event.payload.net)")]);

    let errors = messages(&plan_with(&app_with(&[personal]), &next, &OpenWork::default()), Severity::Error);
    assert!(errors.contains("view `sums` would keep the personal field `net`"), "{errors}");
}
