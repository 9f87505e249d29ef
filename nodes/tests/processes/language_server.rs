//! The language server, on the files of the examples. The step `editors` of CI runs it in a real editor.

use cloudlysis_core::manifest::Overrides;
use cloudlysis_core::source::yaml;
use cloudlysis_lsp::{RequestError, Server};
use cloudlysis_process::application::read_all;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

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
        self.try_to_ask(method, file, text, "").expect("a result")
    }

    fn try_to_ask(
        &mut self,
        method: &str,
        file: &str,
        text: &str,
        new_name: &str,
    ) -> Result<Value, RequestError> {
        let (before, after) = text.split_once(CURSOR).expect("a cursor");
        let mut params = self.open(file, &format!("{before}{after}"));

        let character = before.rsplit('\n').next().unwrap_or_default().encode_utf16().count();
        params["position"] = json!({ "line": before.matches('\n').count(), "character": character });
        params["newName"] = new_name.into();
        self.server.request(&format!("textDocument/{method}"), &params)
    }

    /// The saved file, with the cursor in the first place that looks like `place`.
    fn with_cursor(&self, file: &str, place: &str) -> String {
        let text = self.saved(file).replacen(&place.replace(CURSOR, ""), place, 1);
        assert!(text.contains(CURSOR), "{file} has no `{place}`");
        text
    }

    fn path_of(&self, uri: &str) -> String {
        let file = reqwest::Url::parse(uri).expect("a URI").to_file_path().expect("a file");
        file.strip_prefix(&self.folder).expect("a file of the application").display().to_string()
    }

    /// The changed files after a rename. Only `file` may differ from the saved ones.
    fn rename(
        &mut self,
        file: &str,
        text: &str,
        name: &str,
    ) -> Result<BTreeMap<String, String>, RequestError> {
        let edit = self.try_to_ask("rename", file, text, name)?;
        let edited = |(uri, edits): (&String, &Value)| {
            let path = self.path_of(uri);
            let mut text = if path == file { text.replace(CURSOR, "") } else { self.saved(&path) };
            for edit in edits.as_array().expect("a list").iter().rev() {
                let [start, end] = ["start", "end"].map(|end| offset_of(&text, &edit["range"][end]));
                text.replace_range(start..end, edit["newText"].as_str().expect("a string"));
            }
            (path, text)
        };
        Ok(edit["changes"].as_object().expect("changes").iter().map(edited).collect())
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

/// For a line with only ASCII before the position.
fn offset_of(text: &str, position: &Value) -> usize {
    let number = |field: &str| position[field].as_u64().expect("a number") as usize;
    text.split_inclusive('\n').take(number("line")).map(str::len).sum::<usize>() + number("character")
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
        ("ship.refused: { work: { command: ‸", "stock.reserve", "reserve"),
        ("ship.refused: { work: { effect: ‸", "refund_card", "order"),
        ("ship.refused: { work: { command: stock.reserve, payload: { ‸", "qty", "cents"),
        ("ship.refused: { work: { effect: send_receipt, undo: { command: ‸", "stock.release", "refund_card"),
        ("ship.refused, rece‸", "receipt.failed", "receipt.refused"),
        ("ship.refused, receipt.failed: { set: { a: = event.payload.‸", "code", "sku"),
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
        (
            "aggregates/loan.yaml",
            "aggregate: loan\ncommands:\n  lend:\n    payload: { days: ‸".to_owned(),
            "timestamp",
        ),
        (
            "aggregates/loan.yaml",
            "aggregate: loan\nrefusals: { late: {} }\ncommands:\n  lend:\n    refuse_if: [‸".to_owned(),
            "late",
        ),
        (
            "projections/new.yaml",
            "projection: new\nview_id: event.‸\non: { order.order_placed: {} }".to_owned(),
            "aggregate_id",
        ),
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

        for method in ["completion", "hover", "definition", "references"] {
            editor.ask(method, &file.path, &text);
        }
        assert_ne!(editor.try_to_ask("rename", &file.path, &text, "other"), Err(RequestError::Unsupported));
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

#[test]
fn names_in_short_forms_lead_to_their_definitions() {
    let mut editor = Editor::of("claims");
    for (file, place, defined_in, name) in [
        ("sagas/intake.yaml", "command: claim.ass‸ess", "aggregates/claim.yaml", "assess"),
        ("sagas/intake.yaml", ", claim.clo‸sed,", "aggregates/claim.yaml", "closed"),
        ("sagas/payout.yaml", ", pay.fai‸led", "sagas/payout.yaml", "pay"),
        ("aggregates/claim.yaml", "[not_‸open]", "aggregates/claim.yaml", "not_open"),
    ] {
        let found = &editor.ask("definition", file, &editor.with_cursor(file, place))[0];
        let path = editor.path_of(found["uri"].as_str().expect(place));
        let text = editor.saved(&path);
        let [start, end] = ["start", "end"].map(|end| offset_of(&text, &found["range"][end]));
        assert_eq!((path.as_str(), &text[start..end]), (defined_in, name));
    }
}

#[test]
fn references_are_found_in_manifests_tests_and_simulations() {
    let mut editor = Editor::of("shop");
    let text = editor.with_cursor("effects/charge_card.yaml", "effect: char‸ge_card");
    let found = editor.ask("references", "effects/charge_card.yaml", &text);

    let paths = found
        .as_array()
        .expect("a list")
        .iter()
        .map(|one| editor.path_of(one["uri"].as_str().expect("a URI")));
    let folders: BTreeSet<String> =
        paths.filter_map(|path| Some(path.split_once('/')?.0.to_owned())).collect();
    assert_eq!(Vec::from_iter(folders), ["effects", "sagas", "simulation", "tests"]);
}

#[test]
fn the_tests_of_an_application_pass_after_a_rename() {
    for (example, file, place, expected) in [
        ("checkout", "aggregates/order.yaml", "  con‸firm:", "{ name: confirm, command: order.other,"),
        ("checkout", "sagas/checkout.yaml", "[order.pla‸ced]", "other: { renamed_from: placed, set:"),
        ("checkout", "projections/orders.yaml", "projection: or‸ders", "projection: other"),
        ("checkout", "aggregates/order.yaml", "[not_‸open]", "refuse_if: [other]"),
        ("shop", "sagas/checkout.yaml", "res‸erve.refused", "name: other\n      command: stock.reserve"),
        ("shop", "sagas/checkout.yaml", "effect: ship_‸parcel", "size(effects.other)"),
        ("shop", "sagas/checkout.yaml", "effect: charge_‸card", "effects.other.exists"),
        ("claims", "sagas/assessment.yaml", "rounds_‸max", "\nother: "),
        ("billing", "sagas/notification.yaml", "effect: not‸ify", "name: notify\n      effect: other"),
    ] {
        let mut editor = Editor::of(example);
        let changed = editor.rename(file, &editor.with_cursor(file, place), "other").expect(place);
        assert!(changed.values().any(|text| text.contains(expected)), "{place}: {changed:#?}");

        let renamed = tempfile::tempdir().expect("a folder");
        for saved in read_all(&editor.folder).expect("readable").0 {
            let path = renamed.path().join(&saved.path);
            std::fs::create_dir_all(path.parent().expect("a folder")).expect("writable");
            std::fs::write(path, changed.get(&saved.path).unwrap_or(&saved.text)).expect("writable");
        }
        let tested = Command::new(env!("CARGO_BIN_EXE_cloudlysis"))
            .arg("test")
            .arg(renamed.path())
            .output()
            .expect("runs");
        assert!(tested.status.success(), "{place}: {tested:?}");
    }
}

#[test]
fn a_renamed_event_keeps_its_former_names_in_every_style() {
    const HEAD: &str =
        "aggregate: loan\ninitial_state: {}\ncommands: { lend: { events: [{ type: le‸nt }] } }\nevents:\n";
    for (program, former) in [
        ("  lent: {}", json!("lent")),
        ("  lent:\n    set: { a: 1 }", json!("lent")),
        ("  lent: [{ set: { a: 1 } }]", json!("lent")),
        ("  lent:\n    # Why.\n    - when: 'true'\n      set: { a: 1 }\n\n  idle: {}", json!("lent")),
        ("  lent:\n  - when: 1 > 2\n    set: { a: 1 }\n  - set:\n      a: 2\n  idle: {}", json!("lent")),
        ("  lent: { renamed_from: given }", json!(["given", "lent"])),
        ("  lent:\n    renamed_from:\n    - other\n    - given\n    set: { a: 1 }", json!(["given", "lent"])),
    ] {
        for line_end in ["\n", "\r\n"] {
            let text = format!("{HEAD}{program}\n").replace('\n', line_end);
            let changed =
                Editor::of("checkout").rename("aggregates/loan.yaml", &text, "other").expect(program);
            let manifest = yaml::parse("", &changed["aggregates/loan.yaml"]).expect("YAML").to_json();
            assert_eq!(manifest["events"]["other"]["renamed_from"], former, "{program}");
        }
    }
}

#[test]
fn a_rename_that_could_change_a_result_is_refused() {
    const FILE: &str = "aggregates/loan.yaml";
    const LOAN: &str = "aggregate: loan\ninitial_state: {}\ndefine: { days: 7 }\nevents: { lent: { set: { last: = event.name } }, idle: {} }
commands: { lend: { steps: { weeks: '2' }, events: [{ type: lent, payload: { due: = days * weeks } }] } }";

    for (place, name, expected) in [
        ("type: le‸nt", "other", "line 4: this expression uses the name `lent` as a value"),
        ("type: le‸nt", "idle", "`idle` is already defined"),
        ("id‸le:", "two words", "cannot be a name"),
        ("= da‸ys", "weeks", "`weeks` already has another meaning"),
        ("= da‸ys", "state", "would cause this"),
        ("aggregate: lo‸an", "other", "only a command"),
    ] {
        let text = LOAN.replacen(&place.replace(CURSOR, ""), place, 1);
        let refusal = Editor::of("checkout").rename(FILE, &text, name);
        assert!(
            matches!(&refusal, Err(RequestError::Refused(why)) if why.contains(expected)),
            "{place}: {refusal:?}"
        );
    }
}

#[test]
fn a_rename_is_refused_wherever_its_name_may_be_a_value() {
    const LOAN: (&str, &str) = (
        "aggregates/loan.yaml",
        "aggregate: loan
initial_state: {}
refusals: { late: { when: 'false', refusal: { code: late, message: no } } }
commands: { lend: { refuse_if: [late], events: [{ type: lent }] } }
events: { lent: {} }",
    );
    const VIEW: (&str, &str) = (
        "projections/loans.yaml",
        "projection: loans\nview_id: event.aggregate_id\non: { loan.lent: { view: {} } }",
    );
    const SAGA: (&str, &str) = ("sagas/lending.yaml", "saga: lending
correlate: { loan: event.aggregate_id }
starts_on: [loan.lent]
on_event: { loan.lent: { work: { name: again, command: loan.lend, id: a } }, 'again.accepted, again.refused': { complete: true } }");
    const EVENT: (&str, &str) = (LOAN.0, "{ le‸nt: {");
    const AS_VALUE: &str = "as a value";

    for ((file, place), name, (changed, old, new), expected) in [
        (EVENT, "given", (VIEW.0, "event.aggregate_id", "event.name"), AS_VALUE),
        (EVENT, "given", (VIEW.0, "view: {}", "view: { last: = event }"), AS_VALUE),
        (EVENT, "given", (SAGA.0, "event.aggregate_id", "event.?name.value()"), AS_VALUE),
        (EVENT, "given", (LOAN.0, "type: lent", "type: = command.payload.kind"), AS_VALUE),
        (EVENT, "erased", (LOAN.0, "", ""), "reserved"),
        ((LOAN.0, "{ le‸nd: {"), "give", (LOAN.0, "message: no", "message: = command.name"), AS_VALUE),
        ((SAGA.0, "name: ag‸ain"), "signal", (LOAN.0, "", ""), "reserved"),
    ] {
        let mut editor = Editor::of("checkout");
        let texts = BTreeMap::from([LOAN, VIEW, SAGA].map(|(path, text)| {
            (path, if path == changed { text.replacen(old, new, 1) } else { text.to_owned() })
        }));
        texts.iter().for_each(|(path, text)| drop(editor.open(path, text)));

        let text = texts[file].replacen(&place.replace(CURSOR, ""), place, 1);
        let refusal = editor.try_to_ask("rename", file, &text, name);
        assert!(
            matches!(&refusal, Err(RequestError::Refused(why)) if why.contains(expected)),
            "{new}: {refusal:?}"
        );
    }
}

#[test]
fn a_rename_that_would_break_a_planted_mistake_is_refused() {
    const FILE: &str = "sagas/checkout.yaml";

    let mut editor = Editor::of("checkout");
    let refusal = editor.rename(FILE, &editor.with_cursor(FILE, "con‸firm.refused"), "other");
    assert!(
        matches!(&refusal, Err(RequestError::Refused(why)) if why.contains("this mistake")),
        "{refusal:?}"
    );
}

#[test]
fn a_definition_is_renamed_where_no_variable_hides_it() {
    const FILE: &str = "aggregates/loan.yaml";
    const LOAN: &str = "aggregate: loan\ninitial_state: {}\ndefine: { ra‸te: 2 }
commands: { lend: { events: [{ for: { rate: '= [rate]' }, type: lent, payload: { n: = rate } }] } }
events: { lent: { set: { n: = rate, values: { rate: 1 } } } }";

    let renamed = &Editor::of("checkout").rename(FILE, LOAN, "fee").expect("accepted")[FILE];
    for expected in ["{ rate: '= [fee]' }", "payload: { n: = rate }", "{ n: = fee, values: { rate: 1 } }"] {
        assert!(renamed.contains(expected), "{renamed}");
    }
}

#[test]
fn another_scheme_replaces_no_file_and_a_file_in_a_subfolder_is_reported() {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::create_dir_all(folder.path().join("projections/old")).expect("writable");
    std::fs::write(folder.path().join("app.yaml"), "app: shop").expect("writable");
    std::fs::write(folder.path().join("projections/old/sums.yaml"), "projection: sums").expect("writable");

    let mut editor = Editor { server: Server::new(Overrides::default()), folder: folder.path().to_owned() };
    editor.open("projections/old/sums.yaml", "projection: sums");
    let revision = format!("git:{}/app.yaml?HEAD", folder.path().display());
    editor
        .server
        .notify("textDocument/didOpen", &json!({ "textDocument": { "uri": revision, "text": "app: [" } }));

    let published = editor.server.changed_diagnostics();
    let paths =
        Vec::from_iter(published.iter().map(|params| editor.path_of(params["uri"].as_str().expect("a URI"))));
    assert_eq!(paths, ["projections/old", "projections/old/sums.yaml"]);
}

#[test]
fn no_input_ends_the_server() {
    let app = Editor::of("checkout").folder.join("app.yaml");
    let uri = reqwest::Url::from_file_path(app).expect("an absolute path");
    let document = format!(r#"{{"uri": "{uri}", "text": "app: shop # \ud83d"}}"#);
    let bodies = [
        r#"{"id": 1, "method": "initialize", "params": {"capabilities": {}}}"#.into(),
        format!(r#"{{"method": "textDocument/didOpen", "params": {{"textDocument": {document}}}}}"#).into_bytes(),
        b"{ no JSON \xff".to_vec(),
        b"[]".to_vec(),
        format!(r#"{{"id": 2, "method": "textDocument/hover", "params": {{"textDocument": {document}, "position": {{"line": 0, "character": 1}}}}}}"#).into(),
        r#"{"id": "last", "method": "shutdown"}"#.into(),
        r#"{"method": "exit"}"#.into(),
    ];

    let mut command = Command::new(env!("CARGO_BIN_EXE_cloudlysis"));
    command.args(["lsp", "--clientProcessId=1"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut server = command.spawn().expect("starts");
    let input = server.stdin.as_mut().expect("a pipe");
    for body in bodies {
        write!(input, "no header\r\n\r\nContent-Length: {}\r\n\r\n", body.len())
            .and_then(|()| input.write_all(&body))
            .expect("writable");
    }

    let output = server.wait_with_output().expect("ends");
    let responses = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && responses.contains(r#""id":"last""#), "{output:?}");
    assert_eq!(
        ["-32700", "-32600", "plaintext"].map(|part| responses.matches(part).count()),
        [1, 1, 1],
        "{responses}"
    );
}
