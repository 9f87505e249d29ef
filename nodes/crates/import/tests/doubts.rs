//! Rows that could be doubled, dropped or misread without an error.

use cloudlysis_import::{Command, DateOrder, Import, Options, Row, Schema};
use serde_json::{Value, json};
use std::io::Cursor;

fn open(file: &str, options: &Options) -> Result<Import<Cursor<String>>, String> {
    let schema = Schema(json!({ "type": "object", "properties": {
        "barcode": { "type": "string" },
        "note": { "type": "string" },
        "qty": { "type": "integer" },
        "amount": { "type": "string", "format": "decimal" },
        "day": { "type": "string", "format": "date" },
        "at": { "type": "string", "format": "date-time" },
        "parts": { "type": "array", "items": { "type": "string", "format": "decimal" } },
    } }));
    Import::open(Cursor::new(file.to_owned()), &schema, options).map_err(|error| error.to_string())
}

fn rows(file: &str, options: &Options) -> Vec<Row> {
    let mut import = open(file, options).expect("a file");
    std::iter::from_fn(|| import.next_row().expect("a row")).collect()
}

fn commands(file: &str) -> Vec<Result<Command, String>> {
    rows(file, &Options::default()).into_iter().map(|row| row.command).collect()
}

fn first_payload(file: &str, options: &Options) -> Value {
    rows(file, options).remove(0).command.expect("a command").payload
}

fn error(file: &str) -> String {
    open(file, &Options::default()).err().unwrap_or_else(|| panic!("no error for {file}"))
}

fn as_written() -> Options {
    Options { is_as_written: true, ..Options::default() }
}

fn first_key(file: &str) -> String {
    rows(file, &Options::default()).remove(0).key
}

/// The file with the rows that cannot be read.
fn rejects_with(file: &str, options: &Options) -> String {
    let rejects = open(file, options).expect("a file").rejects();
    let unreadable = rows(file, options).into_iter().filter(|row| row.command.is_err());
    rejects.header() + &String::from_iter(unreadable.map(|row| rejects.row(&row, "why")))
}

fn rejects_of(file: &str) -> String {
    rejects_with(file, &Options::default())
}

/// The id under which an aggregate remembers the first row of a file.
fn first_original(file: &str, options: &Options) -> String {
    Vec::from_iter(rows(file, options)[0].key.split('-').take(3)).join("-")
}

fn assert_one_command(files: &[&str], payload: &Value) {
    for file in files {
        assert_eq!(&first_payload(file, &Options::default()), payload, "{file}");
        assert_eq!(first_key(file), first_key(files[0]), "{file}");
    }
}

#[test]
fn a_time_is_one_command_in_each_notation() {
    let files = [
        "id,at\nx,2024-01-01T08:00:00Z",
        "id,at\nx,2024-01-01T08:00:00.000Z",
        "id,at\nx,2024-01-01T08:00:00+00:00",
        "id,at\nx,2024-01-01 10:00:00+02:00",
        r#"{"id": "x", "at": "2024-01-01T10:00:00+02:00"}"#,
    ];
    assert_one_command(&files, &json!({ "at": "2024-01-01T08:00:00Z" }));
    assert_one_command(&["id,at\nx,9999-12-31 23:59:59+00:00"], &json!({ "at": "9999-12-31T23:59:59Z" }));
    assert!(commands("id,at\nx,2016-12-31T23:59:60Z")[0].is_err(), "a leap second is not moved");
}

#[test]
fn a_number_is_one_command_in_each_notation() {
    let files = [
        "id;amount;qty;parts\nx;1.5;10;[\"10\",\"0\"]",
        "id;amount;qty;parts\nx;1,50;10,00;[\"10.00\",\"-0.0\"]",
        r#"{"id": "x", "amount": "01.500", "qty": 10.0, "parts": ["10.0", "0"]}"#,
    ];

    for (file, amount) in files.into_iter().zip(["1.5", "1.50", "1.500"]) {
        let payload = first_payload(file, &Options::default());
        assert_eq!(
            (&payload["amount"], &payload["qty"]),
            (&json!(amount), &json!(10)),
            "a decimal keeps its zeros"
        );
        assert_eq!(first_key(file), first_key(files[0]), "{file}");
    }
}

#[test]
fn a_string_is_sent_as_it_is_and_another_notation_is_no_new_command() {
    for (first, second) in [("007", "7"), ("2024-01-01T10:00:00+02:00", "2024-01-01T08:00:00Z")] {
        let [file, other] = [first, second].map(|note| format!("id,note\nx,{note}"));
        assert_eq!(first_payload(&file, &Options::default())["note"], first);
        assert_eq!(first_key(&file), first_key(&other));
    }
}

#[test]
fn another_header_stops_the_import() {
    for second in
        ["id,note,barcode", "id,note", "ID,other,more", "note,id,barcode", "other,id,note", "qty,note"]
    {
        let message = error(&format!("id,barcode,note\na,A,x\n{second}\nb,y,B\n"));
        assert!(message.starts_with("line 3") && message.contains("header"), "{message}");
    }
    assert!(open("id,barcode,note\na,A,x\nid,note,barcode\n", &as_written()).is_err());

    assert!(commands("id,note\na,ID\nnote,x\nid,note\nb,y").iter().all(Result::is_ok));
    assert_eq!(first_payload("id,note\nID,Indonesia", &as_written())["note"], "Indonesia");
}

#[test]
fn a_table_above_a_wider_one_is_no_title() {
    for first in ["id,note\na,x", "id;note\na;x", "id\na"] {
        let message = error(&format!("{first}\nid,barcode,note\nb,B,y\n"));
        assert!(message.starts_with("line 3 could be the header"), "{message}");
    }
}

#[test]
fn a_row_that_only_looks_like_a_total_is_rejected() {
    for (file, at) in [
        ("id,barcode\nsum,4006381333931\ntotal,88", 0),
        ("id,barcode\na,1\nb,2\ntotal,3", 2),
        ("id,amount\na,5\nTotal,5", 1),
        ("id,amount\na,0\nb,0\nTotal,0", 2),
        ("id,amount\na,5\nb,6\nTotal,", 2),
        ("id,amount\na,5\nb,6\nTotal,11\nc,1", 2),
        ("id,amount\na,5\nb,6\nTotal (2 rows),12", 2),
        ("id,amount\na,5\nSubtotal u,5\nb,6", 1),
        ("id,amount\na,5\nBerlin Total,5\nb,6", 1),
        ("id,amount,qty\na,5,1\nb,6,1\nTOTAL EUR,11,3", 2),
        ("id,amount,note\na,5,\nb,6,\nTotal:,11,EUR", 2),
    ] {
        let read = commands(file);
        assert_eq!(read.len(), file.lines().count() - 1, "{file}");
        assert!(read[at].as_ref().is_err_and(|reason| reason.contains("--as-written")), "{file}");
        assert!(rows(file, &as_written())[at].command.is_ok(), "{file}");
    }
    assert!(commands("id,amount\ntotal-1,1\nsummer,2\nsum_insured,3").iter().all(Result::is_ok));
}

#[test]
fn a_last_row_with_the_sums_of_its_columns_is_skipped() {
    let file = |last: &str| format!("id;note;amount;qty\na;x;1.000,5;1\nb;y;-0,25;\nc;z;1;2\n{last}\n");
    for last in ["Total;;1.001,25;3", "Total (3 rows);;1001,25;", "TOTAL EUR;;;3", ";Summe;1001,25;3"] {
        let import = open(&file(last), &Options::default()).expect("a file");
        assert_eq!(import.notes(), ["line 5 is skipped: it has the sums of its columns"], "{last}");
        assert_eq!(commands(&file(last)).len(), 3, "{last}");
        assert_eq!(rows(&file(last), &as_written()).len(), 4, "{last}");
    }
}

#[test]
fn only_dates_with_the_same_separator_show_an_order() {
    let message = error("id,day\na,01/02/2024\nb,02-13-2024\nc,02-14-2024\nd,03.04.2024");
    assert!(message.starts_with("line 2, column `day`"), "{message}");

    let slashes = "b,01/02/2024\nc,02/13/2024\nd,02/14/2024";
    assert!(error(&format!("id,day\n{slashes}\na,03.04.2024")).starts_with("line 5"));

    let both = commands(&format!("id,day\na,03.04.2024\n{slashes}\ne,13.04.2024\nf,14.04.2024"));
    let day = |at: usize| both[at].clone().expect("a command").payload["day"].clone();
    assert_eq!([day(0), day(1)], ["2024-04-03", "2024-01-02"]);
}

#[test]
fn a_dotted_date_is_month_first_only_with_the_option() {
    let file = "id,day\na,03.04.2024\nb,02.13.2024\nc,02.14.2024";
    assert!(error(file).contains("--date-order"));
    assert!(
        commands("id,day\nb,02.13.2024")[0].as_ref().is_err_and(|reason| reason.contains("--date-order"))
    );

    let options = Options { date_order: Some(DateOrder::MonthFirst), ..Options::default() };
    assert_eq!(first_payload(file, &options)["day"], "2024-03-04");
}

#[test]
fn a_change_of_one_value_does_not_change_the_meaning_of_another() {
    for others in ["b;12,5", "b;12.5", "b;12.5\nc;7,5"] {
        assert!(error(&format!("id;amount\na;1.234\n{others}")).contains("--decimal-mark"));
    }
    assert!(error("id,day\na,01/02/2024\nb,13/02/2024").contains("--date-order"));
    assert_eq!(first_payload("id;amount\na;1.234\nb;12,5\nc;7,5", &Options::default())["amount"], "1234");
}

#[test]
fn a_row_with_the_sums_and_an_unknown_label_is_rejected() {
    for (file, at) in [
        ("id,amount\na,10.50\nb,20.25\nc,1.00\nYhteensä,31.75", 3),
        ("id,amount,qty\na,105,1\nb,202,2\n合計,307,3\nc,5,1", 2),
        ("id,amount,note\na,10.50,EUR\nb,20.25,EUR\nc,1.00,EUR\nKokku,31.75,EUR", 3),
        ("id,note,amount\n1,tea,10.50\n2,mug,20.25\n3,Total,30.75\n4,pot,1.00", 2),
        ("id,note,amount\n1,tea,10.50\n2,mug,20.25\n3,Grand Total,30.75\n4,pot,1.00", 2),
        ("id,note,amount\n1,tea,10.50\n1,Total,10.50\n2,mug,20.25\n2,pot,1.00", 1),
    ] {
        let rejected = Vec::from_iter(commands(file).iter().map(Result::is_err));
        assert_eq!(rejected, Vec::from_iter((0..4).map(|row| row == at)), "{file}");
        assert!(rows(file, &as_written())[at].command.is_ok(), "{file}");
    }

    assert!(commands("id,note,amount\na,x,10.50\na,y,#N/A\na,z,20.25\na,Total,30.75")[3].is_err());

    for file in [
        "id,amount\na,10\nb,20\nc,30",
        "id,note,amount\na,Lump sum,500\nb,Lump sum,500",
        "id,amount\na,50\nb,-20\nc,-30\nd,0.00",
    ] {
        assert!(commands(file).iter().all(Result::is_ok), "{file}");
    }
}

#[test]
fn a_possible_total_has_one_id_in_the_file_of_rejected_rows_and_in_another_position() {
    let confirmed = first_key(&rejects_of("id,qty\na,1\nb,2\nc,3\nd,6"));
    assert!(confirmed.starts_with(&first_key("id,qty\nd,6\na,1\nb,2\nc,3")));
}

#[test]
fn a_cell_that_a_spreadsheet_has_damaged_is_rejected_in_any_language() {
    for cell in [
        "#VALUE!",
        "#NOM?",
        "#N/D",
        "#ЗНАЧ!",
        "#¡DIV/0!",
        "Err:502",
        "Fehler:511",
        "####",
        "1.2E+101",
        "1e+05",
        "-1.2E+17",
    ] {
        assert!(commands(&format!("id,note\na,{cell}"))[0].is_err(), "{cell}");
    }
    for cell in ["#1", "#FF0000", "#hashtag!", "Room:502", "#1/2"] {
        assert!(commands(&format!("id,note\na,{cell}"))[0].is_ok(), "{cell}");
    }
}

#[test]
fn a_row_knows_the_id_that_it_had_with_the_other_notation() {
    let with_commas = rows("id;amount\na;1.234\nb;12,5\nc;7,5", &Options::default());
    let with_points = rows("id;amount\na;1.234\nb;12.5\nc;7.5", &Options::default());

    assert_ne!(with_commas[0].key, with_points[0].key);
    assert_eq!(with_points[0].other_readings[0].key, with_commas[0].key);
    assert!(with_points[1].other_readings.is_empty());
}

#[test]
fn a_string_that_a_spreadsheet_has_saved_again_knows_the_id_of_its_original() {
    for (original, saved) in [
        ("-007", "-7"),
        ("+4930123", "4930123"),
        ("True", "TRUE"),
        ("false", "FALSCH"),
        ("1,50", "1,5"),
        ("1234", "1,234"),
        ("1234", "1.234"),
        ("1,234", "1.234"),
        ("1.234", "1,234"),
        ("1.234", "1234"),
        ("12.500", "12500"),
        ("-1.234", "-1234"),
        ("1.234", "1.234,00"),
        ("5%", "5.00%"),
        ("0.05", "5%"),
        ("12,5 %", "0.125"),
        ("1,500", "1,5"),
        ("1,000", "1"),
        ("31-01-24T09:00", "31.01.2024 09:00"),
        ("2024-01-31", "31 Jan 24"),
        ("Jan 31, 24 14:05", "31.01.2024 14:05"),
        ("9:05", "09:05:00 AM"),
        ("2024-01-02", "02.01.2024"),
        ("2024-01-02", "1/2/2024"),
        ("1/2/2024", "2024-01-02"),
        ("1/2/2024", "01/02/24"),
        ("2024-01-31 14:05", "01/31/24 2:05 PM"),
    ] {
        let row = |note| rows(&format!("id;note\nx;{note}"), &Options::default()).remove(0);
        let Row { key, other_keys, command, .. } = row(saved);

        assert!(key == row(original).key || other_keys.contains(&row(original).key), "{saved}");
        assert_eq!(command.expect("a command").payload["note"], saved);
    }
}

#[test]
fn a_number_that_has_lost_its_point_is_recognised_beside_a_postal_code() {
    let row = |note| rows(&format!("id;note;barcode\nx;{note};10115"), &Options::default()).remove(0);
    assert!(row("1234").other_keys.contains(&row("1.234").key));

    let row = |cells| rows(&format!("id;note;barcode\nx;{cells}"), &Options::default()).remove(0);
    assert!(row("1234;01/02/2024").other_keys.contains(&row("1.234;2024-02-01").key));
    assert!(row("1234;1,5").other_keys.contains(&row("1.234;1,500").key));
}

#[test]
fn a_row_knows_the_id_that_an_earlier_release_gave_it() {
    let row =
        rows("id;note;barcode\nx;0.05;TRUE\nx;5.0%;TRUE\nx;31 Jan 24;TRUE", &Options::default()).split_off(1);
    assert!(
        row[0].other_keys.contains(&"import-be619c1cd57dec22098654f035da0a49-1".to_owned()),
        "{:?}",
        row[0].other_keys
    );
    assert!(
        row[1].other_keys.contains(&"import-464c6d6f282d8859ae92724b56d8e865-1".to_owned()),
        "{:?}",
        row[1].other_keys
    );
}

#[test]
fn a_rejected_row_is_an_attempt_at_its_original_unless_its_key_is_copied_or_of_another_import() {
    let [none, june, july] =
        ["", "june", "july"].map(|id| Options { import_id: id.to_owned(), ..Options::default() });
    let file = "id,qty\na,1O";
    let original = first_original(file, &june);
    let corrected = rejects_with(file, &june).replace("1O", "10");

    let is_attempt = |options| first_original(&corrected, options) == original;
    assert_eq!([&none, &june, &july].map(is_attempt), [true, true, false]);

    let copy = corrected.lines().last().expect("a row").replace(",10", ",6");
    for half in rows(&(corrected + &copy), &june) {
        assert!(!half.key.starts_with(&original));
        assert!(half.other_keys.iter().any(|other| other.starts_with(&original)));
    }
}

#[test]
fn a_correction_knows_the_ids_that_the_key_of_an_earlier_release_gives_it() {
    let corrected = rejects_of("id,qty\na,1O").replace("1O", "10");
    let (before_tags, _) = corrected.split_once('~').expect("tags");
    let with_earlier_key = rows(&format!("{before_tags},a,10"), &Options::default()).remove(0);

    let other_keys = rows(&corrected, &Options::default()).remove(0).other_keys;
    let original = first_original(&format!("{before_tags},a,10"), &Options::default());
    assert!(other_keys.iter().any(|other| other.starts_with(&original)));
    assert!(with_earlier_key.other_keys.iter().all(|other| other_keys.contains(other)));
}

#[test]
fn an_unreadable_row_keeps_its_id_if_its_file_is_saved_again_or_read_with_other_options() {
    let ignoring = Options { ignored: ["ref".to_owned()].into(), ..Options::default() };
    let original = |file| first_original(file, &ignoring);
    assert_eq!(original("id,qty,amount,ref\na,many,1.50,x"), original("ref;Amount;qty;id\ny;1,5;many;a"));
    assert_ne!(original("id,qty,ref\na,many,x"), original("id,qty,ref\nb,many,x"));

    let file = "id,barcode\na,1.23E+15";
    assert!(first_key(&rejects_of(file)).starts_with(&first_key(file)));
    assert!(rows(file, &as_written())[0].other_keys.contains(&first_key(file)));
    for notations in
        [["2024-02-01", "2/1/2024", "01.02.24"], ["1.234", "1234", "1,234"], ["1,500", "1,5", "1500"]]
    {
        let [one, two, three] = notations.map(|note| first_key(&format!("id;qty;note\na;many;{note}")));
        assert!(one == two && two == three, "{notations:?}");
    }
    assert_ne!(first_key("id,qty\n007,many"), first_key("id,qty\n7,many"));

    let broken = r#"{"id": "a", "qty": 1O}"#;
    let repaired = rejects_of(&rejects_of(broken)).replace("1O", "10");
    assert_eq!(repaired.matches("import_key").count(), 1);
    assert!(first_key(&repaired).starts_with(&first_key(broken)));
}

#[test]
fn a_row_that_may_have_been_sent_needs_a_new_id_of_the_import() {
    let file = "id,qty\na,1";
    let rejects = open(file, &Options::default()).expect("a file").rejects();
    let mut row = rows(file, &Options::default()).remove(0);
    row.mark_as_sent();

    let second_file = rejects_of(&(rejects.header() + &rejects.row(&row, "why")));
    assert!(commands(&second_file)[0].is_err());
    assert!(
        rows(&second_file, &Options { import_id: "new".to_owned(), ..Options::default() })[0].command.is_ok()
    );
}

#[test]
fn corrections_do_not_decide_how_other_rejected_rows_are_read() {
    let file =
        "id;amount;day;qty\na;1.234;1/2/2024;x\nb;1,500;05.03.2024;x\nc;2,5;1/13/2024;1\nd;3,5;1/14/2024;1";
    let file = format!("{file}\ne;y;13.01.2024;1\nf;z;14.01.2024;1");
    let corrected = rejects_of(&file).replace(";x", ";1").replace(";y", ";3.5").replace(";z", ";4.5");

    let payloads =
        Vec::from_iter(commands(&corrected).into_iter().map(|row| row.expect("a command").payload));
    assert_eq!(payloads[0], json!({ "amount": "1234", "day": "2024-01-02", "qty": 1 }));
    assert_eq!(payloads[1], json!({ "amount": "1.500", "day": "2024-03-05", "qty": 1 }));
    assert!(error(&corrected.replace(";1234;", ";1.234;")).contains("--decimal-mark"));
}

#[test]
fn a_correction_of_the_notation_alone_is_not_taken_for_an_equal_accepted_row() {
    let file = "id,day\na,2024-01-31\na,1/31/24";
    assert!(!first_key(&rejects_of(file).replace("1/31/24", "2024-01-31")).starts_with(&first_key(file)));
}

#[test]
fn rows_that_differ_only_in_their_notation_are_all_sent() {
    let mixed = rows("id;note\nx;TRUE\nx;true\nx;true\nx;1/2/2024\nx;2/1/2024", &Options::default());
    let ids = std::collections::BTreeSet::from_iter(mixed.iter().map(|row| &row.key));
    assert_eq!(ids.len(), mixed.len());
    assert!(mixed.iter().flat_map(|row| &row.other_keys).all(|other| !ids.contains(other)));

    assert_eq!(mixed[0].key, first_key("id;note\nx;TRUE"), "later rows do not change its id");
}

#[test]
fn a_date_with_day_and_month_swapped_is_another_row() {
    for (one, other) in
        [("03/04/2024", "04/03/2024"), ("03.04.2024", "04.03.2024"), ("2024-03-04", "2024-04-03")]
    {
        let [one, other] =
            [one, other].map(|note| rows(&format!("id;note\nx;{note}"), &Options::default()).remove(0));
        assert!(one.key != other.key && !other.other_keys.contains(&one.key));
    }
}

#[test]
fn a_string_that_a_spreadsheet_has_changed_is_no_correction() {
    for (written, saved) in [
        ("007", "7"),
        ("0042", "42"),
        ("01234", "1234"),
        ("+4930123", "4930123"),
        ("1,50", "1,5"),
        ("2024-02-01", "2/1/24"),
        ("true", "WAHR"),
        ("1234567890123456", "1234567890123450"),
        ("1234567890123456", "1234567890123460"),
        ("1-2", "2-Jan"),
        ("2024-01", "Jan-24"),
        ("MARCH1", "1-Mar"),
        ("1.2", "01. Feb"),
        ("1.2.3", "01.02.2003"),
        ("(123)", "-123"),
        ("$5.5", "$5.50"),
        ("2024-01-31", "45322"),
        ("2024-01-31 10:00:45", "1/31/2024 10:00"),
        ("0.123456789012", "0.123456789"),
        ("'-007", "-7"),
    ] {
        for row in ["a;many;CELL;7", "a;many;;CELL;7"] {
            let rejected = rejects_of(&format!("id;qty;barcode;note\n{}", row.replace("CELL", written)));
            let corrected = rejected.replace("many;;", "many;").replace("many", "1");
            assert!(commands(&corrected)[0].is_ok(), "{corrected}");

            let damaged = corrected.replace(&format!(";{written};"), &format!(";{saved};"));
            for file in [&damaged, &rejects_of(&damaged)] {
                let reason = commands(file).remove(0).expect_err(file);
                assert!(reason.contains("`barcode`") && reason.contains("--trust-corrections"), "{reason}");
                assert!(rows(file, &as_written())[0].command.is_err());
                assert!(
                    rows(file, &Options { trusts_corrections: true, ..Options::default() })[0]
                        .command
                        .is_ok()
                );
                assert!(
                    commands(&file.replace(&format!(";1;{saved};"), &format!(";1;{written};")))[0].is_ok()
                );
            }
        }
    }

    let file = rejects_of("id,qty,barcode\n007,many,1.23E+15").replace("many", "1");
    let corrected = file.replace("1.23E+15", "1230000000000000");
    assert!(commands(&corrected)[0].is_ok() && commands(&corrected.replace(",007,", ",008,"))[0].is_ok());
    assert!(commands(&corrected.replace(",007,", ",7,"))[0].is_err());
}

#[test]
fn an_object_with_a_field_twice_is_rejected_until_it_is_corrected() {
    let line = r#"{"id": "a", "qty": 1, "qty": 2}"#;
    let rejected = rejects_of(&rejects_of(line));
    for file in [line, &rejected, r#"{"id": "a", "parts": [{"qty": 1, "q\u0074y": 2}]}"#] {
        assert!(commands(file).remove(0).expect_err(file).contains("`qty` twice"));
    }
    assert!(
        commands(
            r#"id;parts
a;[{"n": 1, "n": 2}]"#
        )[0]
        .is_err()
    );

    // Earlier releases have sent the last one.
    let corrected = rejected.replace(r#", "qty": 2"#, "");
    assert_eq!(first_payload(&corrected, &Options::default()), json!({ "qty": 1 }));
    assert!(first_key(&corrected).starts_with(&first_key(r#"{"id": "a", "qty": 2}"#)));
}

#[test]
fn attempts_from_the_files_of_two_releases_have_one_alias() {
    for (file, earlier_key) in [("id,qty,note\na,1O,x", 0), ("id,qty,note\na,10,TRUE", 1)] {
        let rejects = open(file, &Options::default()).expect("a file").rejects();
        let row = rows(file, &Options::default()).remove(0);
        let current = rejects.header() + &rejects.row(&row, "why");
        let earlier = format!("import_key,id,qty,note\n{},a,11,x", row.other_keys[earlier_key]);

        let ids =
            [&current, &rejects_of(&current.replace(",10,", ",1O,")), &earlier].map(|file| first_key(file));
        assert!(ids.iter().all(|id| id.len() == 58 && id[48..] == ids[0][48..]), "{ids:?}");
        assert_ne!(ids[0][..40], ids[2][..40]);
    }
}

#[test]
fn a_correction_that_keeps_its_shape_is_sent() {
    for (written, corrected) in [
        ("10115", "8001"),
        ("1-2", "1-3"),
        ("1234567890123456", "1234567890123457"),
        ("2.5", "two"),
        ("A-1", "7"),
    ] {
        let file = rejects_of(&format!("id;qty;note\na;many;{written}"));
        assert!(
            commands(&file.replace(&format!("many;{written}"), &format!("1;{corrected}")))[0].is_ok(),
            "{written}"
        );
    }
}

#[test]
fn a_file_of_rejected_rows_has_no_formula_and_notices_a_rounded_exponent() {
    let file = rejects_of("id,qty,amount,note\nz,1,1.5,\nz,2,2.5,\na,many,1.234,=1+1\nb,many,-5,'=x");
    assert!(file.contains(",1.234E+00,'=1+1") && file.contains(",-5,'=x"), "{file}");

    let corrected = file.replace("many", "1");
    assert_eq!(first_payload(&corrected, &Options::default())["note"], "=1+1");
    assert!(commands(&corrected.replace("1.234E+00", "1.23E+00"))[0].is_err());
    assert!(commands(&corrected.replace("1.234E+00", "2.5"))[0].is_ok());
}

#[test]
fn a_row_knows_the_id_that_it_had_while_it_was_unreadable() {
    let file = "id,day\na,31/01/2024";
    let unreadable =
        rows(file, &Options { date_order: Some(DateOrder::MonthFirst), ..Options::default() }).remove(0);
    assert!(unreadable.command.is_err());
    assert!(rows(file, &Options::default())[0].other_keys.contains(&unreadable.key));
}

#[test]
fn merged_files_of_rejected_rows_have_one_command_for_each_original() {
    let original = "id,qty\na,1O";
    let first = rejects_of(original);
    let with_last_row_of =
        |other: &str| format!("{first}{}", other.lines().last().expect("a row")).replace("1O", "10");

    let generations = rows(&with_last_row_of(&rejects_of(&first)), &Options::default());
    assert!(generations.iter().all(|row| row.command.is_ok() && row.key.starts_with(&first_key(original))));
    assert!(commands(&with_last_row_of(&first)).iter().all(Result::is_err));
}
