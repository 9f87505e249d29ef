//! The language server, on the files of the examples. The step `editors` of CI runs it in a real editor.

use cloudlysis_core::manifest::Overrides;
use cloudlysis_lsp::Server;
use cloudlysis_process::application::read_all;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// The place of the cursor in the texts of these tests.
const CURSOR: char = '‸';

struct Editor {
    server: Server,
    folder: PathBuf,
}

impl Editor {
    fn of(example: &str) -> Self {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace");
        Self { server: Server::new(Overrides::default()), folder: root.join("examples").join(example) }
    }

    fn saved(&self, file: &str) -> String {
        std::fs::read_to_string(self.folder.join(file)).unwrap_or_default()
    }

    fn open(&mut self, file: &str, text: &str) -> Value {
        let uri = reqwest::Url::from_file_path(self.folder.join(file)).expect("an absolute path");
        let params = json!({ "textDocument": { "uri": uri.as_str(), "text": text } });
        self.server.notify("textDocument/didOpen", &params);
        params
    }

    fn ask(&mut self, method: &str, file: &str, text: &str) -> Value {
        let (before, after) = text.split_once(CURSOR).expect("a cursor");
        let mut params = self.open(file, &format!("{before}{after}"));

        let character = before.rsplit('\n').next().unwrap_or_default().encode_utf16().count();
        params["position"] = json!({ "line": before.matches('\n').count(), "character": character });
        self.server.request(&format!("textDocument/{method}"), &params).expect("a known method")
    }

    fn offers(&mut self, file: &str, text: &str) -> Vec<String> {
        let items = self.ask("completion", file, text);
        items
            .as_array()
            .into_iter()
            .flatten()
            .map(|item| item["label"].as_str().expect("a string").to_owned())
            .collect()
    }
}

#[test]
fn a_half_written_program_of_a_saga_has_completion() {
    const FILE: &str = "sagas/checkout.yaml";
    for (typed, offered, not_offered) in [
        ("‸", "ship.refused", "reserve.accepted"),
        ("rece‸", "receipt.failed", "receipt.refused"),
        ("ship.refused:\n    ‸", "timers", "saga"),
        ("ship.refused:\n    work:\n      - ‸", "effect", "timers"),
        ("ship.refused: { work: [{ effect: { name: ‸", "refund_card", "order"),
        ("ship.refused: { work: [{ read: { view: ‸", "order_summary", "order"),
        ("ship.refused: { work: [{ command: { aggregate: stock, name: ‸ } }] }", "reserve", "place"),
        ("ship.refused: { work: [{ command: { aggregate: stock, name: reserve, payload: { ‸", "qty", "cents"),
        ("ship.refused: { set: { a: = '🙂' + event.payload.‸", "code", "sku"),
        ("ship.refused:\n    when: \"true ? size(state.?c‸", "cents", "code"),
        ("ship.refused:\n    when: >-\n      true &&\n      ‸", "state", "command"),
        ("ship.refused:\n    when: state.sku.‸", "startsWith", "filter"),
        ("ship.refused:\n    steps: { b: a, a: '[state]' }\n    when: b.exists(x, x.‸", "sku", "code"),
        ("ship.refused:\n    work:\n      - for: { x: '= [event]' }\n        if: x.‸", "payload", "sku"),
    ] {
        for line_end in ["\n", "\r\n"] {
            // The server has never seen this file without errors.
            let mut editor = Editor::of("shop");
            let text = editor.saved(FILE).replace("  sell.accepted", &format!("  {typed}\n  sell.accepted"));

            let labels = editor.offers(FILE, &text.replace('\n', line_end));
            let has = |label: &str| labels.iter().any(|own| own == label);
            assert!(has(offered) && !has(not_offered), "{typed}: {labels:?}");
        }
    }
}

#[test]
fn a_new_file_has_completion_from_its_first_line() {
    const HEAD: &str = "aggregate: loan\ninitial_state: { due: 0 }\nschemas:\n  commands:\n    lend: { type: object, properties: { days: { type: ";
    const LEND: &str = "integer } } }\ncommands:\n  lend:\n    events: [{ type: lent, payload: { long: = 9 < command.payload.";

    for (file, text, inserted) in [
        ("aggregates/loan.yaml", "‸".to_owned(), "aggregate: "),
        ("aggregates/loan.yaml", format!("{HEAD}‸"), "integer"),
        ("aggregates/loan.yaml", format!("{HEAD}{LEND}‸"), "days"),
        ("aggregates/loan.yaml", format!("{HEAD}{LEND}days + state.‸"), "due"),
        ("aggregates/loan.yaml", format!("{HEAD}{LEND}days }} }}]\nevents:\n  ‸"), "lent"),
        (
            "aggregates/loan.yaml",
            format!("{HEAD}{LEND}days }} }}]\nevents:\n  lent: {{ state: = event.payload.‸"),
            "long",
        ),
        ("aggregates/loan.json", r#"{"aggregate": "loan", ‸}"#.to_owned(), r#""events": "#),
        ("effects/mail.yaml", "effect: mail\nhttp:\n  url: ${var:‸".to_owned(), "services"),
        ("access/guest.yaml", "role: guest\nviews: { order_summary: { hide: [‸".to_owned(), "cents"),
    ] {
        let items = Editor::of("shop").ask("completion", file, &text);
        assert!(
            items.as_array().into_iter().flatten().any(|item| item["textEdit"]["newText"] == inserted),
            "{text}: {items}"
        );
    }
}

/// This keeps the variables of the editor equal to those of the checker.
#[test]
fn the_fields_that_the_examples_read_are_offered() {
    let mut missing = Vec::new();
    let mut asked = 0;
    for example in ["billing", "marketplace"] {
        let mut editor = Editor::of(example);
        let (files, _) = read_all(&editor.folder).expect("readable");

        for file in files.iter().filter(|file| !file.path.starts_with("simulation/")) {
            let variables = [
                " state.",
                " event.",
                " command.",
                " view.",
                " row.",
                " caller.",
                " occurrence.",
                " payload.",
            ];
            for (at, variable) in
                variables.iter().flat_map(|variable| file.text.match_indices(variable).step_by(3))
            {
                let (before, after) = file.text.split_at(at + variable.len());
                let field =
                    after.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
                let labels = editor.offers(&file.path, &format!("{before}{CURSOR}{after}"));

                asked += 1;
                if !field.is_empty() && !labels.iter().any(|label| label == field) {
                    missing.push(format!(
                        "{example}/{}:{}{variable}{field}",
                        file.path,
                        before.lines().count()
                    ));
                }
            }
        }
    }
    assert!(asked > 100 && missing.is_empty(), "{missing:#?}");
}

#[test]
fn any_damaged_file_gets_a_response() {
    let mut rng = cloudlysis_testkit::seeded_rng();
    let mut below = |end: usize| rng.below(end as u64) as usize;
    let mut editor = Editor::of("shop");
    let (files, _) = read_all(&editor.folder).expect("readable");

    for _ in 0..cloudlysis_testkit::env_number("CLOUDLYSIS_EDITS", 100) {
        let file = &files[below(files.len())];
        let (before, rest) = file.text.split_at(file.text.floor_char_boundary(below(file.text.len())));
        let typed = ["", "🙂", "\"", "'", "{", "(", ")).", "\r", "\t", ": ", "\\", ".map(é,", "\n- "];
        let typed = [typed[below(typed.len())], typed[below(typed.len())]].concat();
        let text = format!("{before}{typed}{CURSOR}{}", &rest[rest.floor_char_boundary(below(40))..]);

        for method in ["completion", "hover", "definition"] {
            editor.ask(method, &file.path, &text);
        }
        editor.server.changed_diagnostics();
        editor.open(&file.path, &file.text);
    }
    assert!(editor.server.changed_diagnostics().iter().all(|params| params["diagnostics"] == json!([])));
}

#[test]
fn a_finding_has_its_place_in_every_style_of_string() {
    for written in [
        "size('🙂') > event.versoin",
        "event.versoin >\n        1",
        ">-\n      event.versoin",
        "|\n      'a' != event.aggregate_id &&\n\n        event.versoin > 1",
        r#""size(\"\u00e4\t\x20\ud83d\ude00\") > event.versoin""#,
        "'size(''a'') > event.versoin + 1'",
    ] {
        let text = format!(
            "projection: new\non:\n order.order_placed:\n  view_id: event.aggregate_id\n  project:\n    when: {written}\n    view: {{}}\n"
        );
        let mut editor = Editor::of("shop");
        editor.open("projections/new.yaml", &text.replace('\n', "\r\n"));

        let published = editor.server.changed_diagnostics();
        let range = &published[0]["diagnostics"][0]["range"];
        let number = |end: &str, field: &str| range[end][field].as_u64().expect("a number") as usize;
        let line = Vec::from_iter(text.lines().nth(number("start", "line")).expect("a line").encode_utf16());
        assert_eq!(
            String::from_utf16_lossy(&line[number("start", "character")..number("end", "character")]),
            "event.versoin",
            "{written}"
        );
    }
}
