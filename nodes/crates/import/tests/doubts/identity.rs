//! What identifies a row under any schema: its cells, and its key columns.

use super::*;
use proptest::prelude::*;

const TYPES: [&str; 8] = ["string", "integer", "number", "boolean", "array", "decimal", "date", "date-time"];
const CELLS: [&str; 9] =
    ["10", "1", "2.5", "007", "yes", "31.01.2024", "2024-01-31T10:00:00+02:00", "[1]", ""];

fn keyed(columns: &[&str]) -> Options {
    Options { key_columns: columns.iter().map(|name| (*name).to_owned()).collect(), ..Options::default() }
}

fn field(kind: &str) -> Value {
    match kind {
        "decimal" | "date" | "date-time" => json!({ "type": "string", "format": kind }),
        _ => json!({ "type": kind }),
    }
}

fn rows_under(file: &str, fields: &Value, options: &Options) -> Vec<Row> {
    let schema = Schema(json!({ "type": "object", "properties": fields }));
    let options = Options { time_zone: Some("UTC".to_owned()), ..options.clone() };
    let mut import = Import::open(Cursor::new(file.to_owned()), &schema, &options).expect("a file");
    std::iter::from_fn(|| import.next_row().expect("a row")).collect()
}

fn alias(row: &Row) -> &str {
    row.command_id.rsplit('-').next().expect("a part")
}

proptest! {
    #[test]
    fn a_row_has_one_alias_under_all_schemas_and_options(
        table in prop::collection::vec([prop::sample::select(&CELLS[..]), prop::sample::select(&CELLS[..])], 1..5),
        [a, b, other] in prop::array::uniform3(prop::sample::select(&TYPES[..])),
        is_keyed: bool,
    ) {
        let file = format!("id,a,b\n{}", String::from_iter(table.iter().map(|[a, b]| format!("x,{a},{b}\n"))));
        let before = rows_under(&file, &json!({ "a": field(a), "b": field(b) }), &Options::default());

        // A field has another type and another name, one is removed, and the id is a field now.
        let options = Options {
            renamed: [("a".to_owned(), "c".to_owned())].into(),
            ignored: ["b".to_owned()].into(),
            ..keyed(if is_keyed { &["b"] } else { &[] })
        };
        let after = rows_under(&file, &json!({ "c": field(other), "id": field("string") }), &options);

        let aliases = Vec::from_iter(before.iter().map(alias));
        prop_assert_eq!(&aliases, &Vec::from_iter(after.iter().map(alias)));
        prop_assert_eq!(std::collections::BTreeSet::from_iter(&aliases).len(), table.len());
        prop_assert!(before.iter().chain(&after).all(|row| row.command_id.len() <= 58));
    }

    #[test]
    fn a_row_knows_what_an_earlier_release_sent_while_a_column_had_another_type(
        cell in prop::sample::select(&CELLS[..]),
        kinds in prop::array::uniform2(prop::sample::select(&TYPES[..])),
    ) {
        let [before, after] = kinds.map(|kind| {
            let fields = json!({ "a": field(kind), "b": field("integer") });
            rows_under(&format!("id,a,b\nx,{cell},5"), &fields, &Options::default()).remove(0)
        });

        if let (Ok(earlier), Ok(command)) = (&before.command, &after.command) {
            let mut retyped = after.retyped.iter();
            prop_assert!(
                before.key == after.key || retyped.any(|other| other.key == before.key && other.applied_to(command) == *earlier)
            );
        }
    }
}

#[test]
fn only_the_key_columns_identify_a_row() {
    let key = |file: &str| rows(file, &keyed(&["Ref", "day"])).remove(0).key;
    let first = key("id,ref,day,qty,barcode\na,007,2024-01-31,1,1234567890123456789");
    assert_eq!(
        first, "import-d204e553bcacfe06eaac95b4b6df3b81-1",
        "an import must continue after an upgrade"
    );

    for same in [
        "day;qty;REF;id;barcode\n31.01.2024;2;7;a;1234567890123450000",
        "id,ref,day,qty\na,7,2024-01-31,many",
    ] {
        assert_eq!(key(same), first, "{same}");
    }
    assert_ne!(key("id,ref,day\na,7000,2024-01-31"), first);
    assert_ne!(key("id,ref,day\na,7,2024-01-02"), key("id,ref,day\na,7,2024-02-01"));

    let line = rows(r#"{"id": "a", "ref": 7, "day": "2024-01-31"}"#, &keyed(&["day", "ref"])).remove(0);
    assert_eq!((line.key, line.command.expect("a command").payload), (first, json!({ "day": "2024-01-31" })));
}

#[test]
fn a_key_that_is_missing_repeated_or_damaged_rejects_its_rows() {
    for (keys, reason) in [
        (["", ""], "is empty"),
        (["7", "007"], "the same values in the key columns"),
        (["1.23457E+18", "1.2E+15"], "may have lost digits"),
        (["1234567890123450000", "1234567890123460000"], "may have rounded"),
        (["1.234", "2.345"], "--decimal-mark"),
        (["01/02/2024", "03/04/2024"], "--date-order"),
    ] {
        let file = format!("id,ref,note\na,{},x\na,{},y\nb,7,z", keys[0], keys[1]);
        let read = Vec::from_iter(rows(&file, &keyed(&["ref"])).into_iter().map(|row| row.command));
        assert!(read[..2].iter().all(|row| row.as_ref().is_err_and(|why| why.contains(reason))), "{read:?}");
        assert!(read[2].is_ok(), "{read:?}");
    }

    let long = "id,ref\na,1234567890123450\na,1234567890123451";
    assert!(rows(long, &keyed(&["ref"])).iter().all(|row| row.command.is_ok()));
    assert!(open("id,qty\na,1", &keyed(&["ref"])).is_err_and(|error| error.contains("--key-column")));
}

#[test]
fn a_rejected_row_keeps_its_key_and_needs_the_same_options() {
    let options = keyed(&["ref"]);
    let file = "id,ref,qty\na,7,many";
    let rejected = rejects_with(file, &options);

    let [original, attempt] = [file, &rejected].map(|file| rows(file, &options).remove(0));
    assert!(attempt.key == original.key && attempt.command_id != original.command_id);

    let ignoring = Options { ignored: ["ref".to_owned()].into(), ..Options::default() };
    for (file, options) in [(&rejected, &ignoring), (&rejects_with(file, &ignoring), &options)] {
        assert!(open(file, options).is_err_and(|error| error.contains("--key-column")));
    }
}
