//! `command --from`, and views as CSV.

mod cut;
mod identity;

pub(crate) use cut::a_cut_export_fails_in_each_format_and_a_whole_one_does_not;
pub(crate) use identity::{
    a_file_is_not_booked_again_after_a_change_of_the_schema,
    each_key_is_booked_once_and_no_row_is_dropped_silently,
};

use crate::world::{Node, World, cloudlysis};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::process::{Process, Signal};
use serde_json::{Value, json};
use std::fs;
use std::io::{self, Write};
use std::net::TcpStream;

const ACCOUNT: &str = "
aggregate: account
initial_state: { entries: 0 }
schemas:
  commands:
    post:
      type: object
      required: [amount]
      properties:
        amount: { type: string, format: decimal, maximum: 5000 }
        entry: { type: integer }
        note: { type: string }
        payee: { type: object, properties: { city: { type: string } } }
commands:
  post:
    - when: has(command.payload.entry) && command.payload.entry != state.entries
      refusal: { code: out_of_order, message: another entry is next }
    - events: [{ type: posted, payload: = command.payload }]
events:
  posted:
    set: { entries: = state.entries + 1 }
";

const ENTRIES: &str = "
projection: entries
on:
  account.posted:
    view_id: event.aggregate_id + '/' + string(event.version)
    project:
      view:
        amount: = event.payload.amount
        note: = event.payload.?note.orValue('')
        payee: { city: \"= event.payload.?payee.?city.orValue('')\" }
";

const HEADER: &str = "\u{feff}id,amount,note,payee.city\r\n";

struct Bank {
    node: Node,
    world: World,
}

impl Bank {
    async fn start() -> Self {
        Self::start_in(World::without_broker()).await
    }

    async fn start_in(world: World) -> Self {
        let app = world
            .application_with(&[("aggregates/account.yaml", ACCOUNT), ("projections/entries.yaml", ENTRIES)]);
        Self { node: world.dev_of(&app, "data").await, world }
    }

    fn write(&self, name: &str, text: &str) -> String {
        fs::write(self.world.data(name), text).expect("written");
        self.world.data(name).display().to_string()
    }

    fn start_verb(&self, arguments: &[&str]) -> Process {
        let url = self.node.url();
        let arguments =
            Vec::from_iter(arguments.iter().chain(&["--node", &url]).map(|word| (*word).to_owned()));
        cloudlysis(&arguments[0], &arguments, self.world.dir())
    }

    fn start_import(&self, file: &str, extra: &[&str]) -> Process {
        self.start_verb(&[&["command", "account", "post", "--json", "--from", file], extra].concat())
    }

    /// Returns the exit code, the summary and standard error.
    async fn import(&self, file: &str, extra: &[&str]) -> (Option<i32>, Value, String) {
        let mut process = self.start_import(file, extra);
        let code = process.exit().await.code();
        (code, process.out().parse().unwrap_or_default(), process.log())
    }

    async fn export(&self) -> String {
        let mut process = self.start_verb(&["query", "entries", "--format", "csv"]);
        assert!(process.exit().await.success(), "{}", process.log());
        process.out()
    }

    async fn wait_for_entries(&self, at_least: u64) {
        eventually("the view has the entries", async || {
            let (_, page) = self.node.shop().get("/v1/query/entries?count=true&limit=1").await?;
            if page["count"].as_u64() >= Some(at_least) { Ok(()) } else { Err(page.to_string()) }
        })
        .await;
    }
}

fn counts(summary: &Value) -> [u64; 3] {
    ["accepted", "accepted_before", "rejected"].map(|name| summary[name].as_u64().expect("a count"))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_continues_after_a_kill_and_doubles_nothing() {
    const ROWS: u64 = 1_200;
    let bank = Bank::start().await;
    // The rows of half of the accounts are equal. The others are refused if they are out of order.
    let row = |at: u64| {
        format!("a-{},1.50,{}\n", at % 40, if at % 40 < 20 { String::new() } else { (at / 40).to_string() })
    };
    let file =
        bank.write("entries.csv", &format!("id,amount,entry\n{}", String::from_iter((0..ROWS).map(row))));

    let mut killed = bank.start_import(&file, &["--concurrency", "1"]);
    bank.wait_for_entries(10).await;
    killed.assert_running();
    killed.kill();

    let mut interrupted = bank.start_import(&file, &["--concurrency", "1"]);
    bank.wait_for_entries(200).await;
    interrupted.signal(Signal::INT);
    assert_eq!(interrupted.exit().await.code(), Some(6), "{}", interrupted.log());

    let (code, summary, log) = bank.import(&file, &[]).await;
    let [accepted, before, rejected] = counts(&summary);
    assert!(code == Some(0) && accepted > 0 && before >= 200, "{summary} {log}");
    assert_eq!((accepted + before, rejected), (ROWS, 0));

    bank.wait_for_entries(ROWS).await;
    let export = bank.export().await;
    assert_eq!(export.lines().count() as u64, ROWS + 1, "two pages");
    assert_eq!(export.matches("/30,").count(), 40);
    assert!(!export.contains("/31,"));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_rows_are_corrected_and_imported() {
    let bank = Bank::start().await;
    let file = bank.write(
        "may.csv",
        "\u{feff}May;;\r\nID;Amount;Entry\r\na;1,50;\r\na;1,5O;\r\nb;9.000,00;\r\nc;2;1\r\n",
    );

    let (code, summary, log) = bank.import(&file, &["--dry-run"]).await;
    assert_eq!(
        (code, &summary["valid"], &summary["rejects_file"]),
        (Some(4), &json!(2), &Value::Null),
        "{log}"
    );
    assert!(log.contains("line 5: invalid_payload: payload.amount"), "{log}");

    let (code, summary, log) = bank.import(&file, &[]).await;
    assert_eq!((code, counts(&summary)), (Some(4), [1, 0, 3]), "the dry run has sent nothing: {log}");
    let rejects = summary["rejects_file"].as_str().expect("a file");
    let text = fs::read_to_string(rejects).expect("a file");
    for reason in
        ["line 4: column `Amount`", "line 5: invalid_payload: payload.amount", "line 6: out_of_order"]
    {
        assert!(text.contains(reason), "{text}");
    }

    // After this, the refused row is right as it is.
    bank.import(&bank.write("first.jsonl", r#"{"id": "c", "amount": "1"}"#), &[]).await;
    fs::write(rejects, text.replace(";1,5O", ";1,50").replace(";9.000,00", ";900")).expect("written");
    assert_eq!(counts(&bank.import(rejects, &[]).await.1), [3, 0, 0]);
    assert_eq!(counts(&bank.import(rejects, &[]).await.1), [0, 3, 0]);
    assert_eq!(counts(&bank.import(rejects, &["--id", "june"]).await.1), [2, 0, 1]);

    // The original knows what became of its rows.
    let (_, summary, log) = bank.import(&file, &[]).await;
    assert_eq!(counts(&summary), [0, 3, 1], "{log}");
    assert_eq!(summary["accepted_with_other_values"], 1, "{log}");

    let ambiguous = bank.write("june.csv", "id;amount\nd;1\nd;1,234\n");
    for (extra, message) in [
        (&[][..], "line 3, column `amount`: `1,234` is ambiguous"),
        (&["--decimal-mark", "point", "--rejects", &file], "name another file with --rejects"),
    ] {
        let (code, _, log) = bank.import(&ambiguous, extra).await;
        assert!(code == Some(2) && log.contains(message), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rejected_rows_of_an_earlier_release_are_not_imported_unchecked() {
    let bank = Bank::start().await;
    let original = bank.write("may.csv", "id,amount\na,1O\n");
    let key = format!("import-{}-1", "5".repeat(32));
    let rejects =
        bank.write("may.rejected.csv", &format!("import_reason,import_key,id,amount\nwhy,{key},a,10\n"));

    for (file, advice) in [(&original, "move this file away"), (&rejects, "--trust-corrections")] {
        let (code, _, log) = bank.import(file, &[]).await;
        assert!(code == Some(2) && log.contains(advice), "{log}");
    }
    assert_eq!(counts(&bank.import(&rejects, &["--trust-corrections"]).await.1), [1, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn strings_in_another_notation_are_not_booked_again() {
    let bank = Bank::start().await;
    let first = bank.write("first.csv", "id;amount;note\na;1;true\na;1;TRUE\nb;1;1,234\nc;1;2024-01-02\n");
    assert_eq!(counts(&bank.import(&first, &[]).await.1), [4, 0, 0]);
    assert_eq!(counts(&bank.import(&first, &[]).await.1), [0, 4, 0]);

    let saved =
        bank.write("saved.csv", "id;amount;note\na;1;TRUE\na;1;TRUE\nb;1;1.234\nc;1;1/2/2024\nd;1;new\n");
    let (_, summary, log) = bank.import(&saved, &[]).await;
    assert_eq!(summary["accepted"], 1, "{summary} {log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_has_no_formulas_and_can_be_imported() {
    let bank = Bank::start().await;
    assert_eq!(bank.export().await, HEADER, "an empty view");

    let row =
        json!({ "id": "=a", "amount": "-1.50", "note": "=cmd|\"x\",y;@z\n-1", "payee": { "city": "-5" } });
    bank.import(&bank.write("hostile.jsonl", &row.to_string()), &[]).await;
    bank.wait_for_entries(1).await;
    let cells = "-1.50,\"'=cmd|\"\"x\"\",y;'@z\n'-1\",'-5\r\n";
    let export = bank.export().await;
    assert_eq!(export, format!("{HEADER}'=a/1,{cells}"));

    bank.import(&bank.write("export.csv", &export), &[]).await;
    bank.wait_for_entries(2).await;
    assert_eq!(bank.export().await, format!("{export}'=a/1/1,{cells}"));

    // Without chunks, only the length shows that a body is complete.
    let mut link = TcpStream::connect(bank.node.url().trim_start_matches("http://")).expect("connected");
    link.write_all(b"GET /v1/query/entries HTTP/1.0\r\nhost: 127.0.0.1\r\naccept: text/csv\r\n\r\n")
        .expect("sent");
    let response = io::read_to_string(link).expect("a response");
    let (head, body) = response.split_once("\r\n\r\n").expect("a body");
    assert_eq!(body, bank.export().await);
    assert!(head.contains(&format!("content-length: {}", body.len())), "{head}");

    let again = bank.write("again.csv", "id,amount\n=a,-1.5\n");
    bank.import(&bank.write("first.csv", "id,amount\n=a,-1.50\n"), &[]).await;
    assert_eq!(counts(&bank.import(&again, &[]).await.1), [0, 1, 0], "zeros make no new row");

    let mut unknown = bank.start_verb(&["query", "nothing", "--format", "csv"]);
    assert_eq!((unknown.exit().await.code(), unknown.out().as_str()), (Some(3), ""));
}
