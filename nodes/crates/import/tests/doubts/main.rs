//! Rows that could be doubled, dropped or misread without an error.

mod identity;
mod rejected;

use cloudlysis_import::{
    Command, DateOrder, DecimalMark, Import, Kind, Options, Origin, Rejects, Row, Schema,
};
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
