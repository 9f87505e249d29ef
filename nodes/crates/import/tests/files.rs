//! Whole files, as people and spreadsheets save them.

use cloudlysis_import::cells::{append_row, protected};
use cloudlysis_import::{DateOrder, DecimalMark, Import, Kind, Options, Row, Schema};
use proptest::prelude::*;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::Cursor;

fn schema() -> Schema {
    Schema(json!({ "type": "object", "properties": {
        "name": { "type": "string" },
        "qty": { "type": "integer" },
        "weight": { "type": "number" },
        "price": { "type": "string", "format": "decimal" },
        "since": { "type": "string", "format": "date" },
        "paid_at": { "type": "string", "format": "date-time" },
        "vip": { "type": "boolean" },
        "tags": { "type": "array" },
        "any": {},
        "address": {
            "type": "object",
            "required": ["floor"],
            "properties": { "city": { "type": "string" }, "floor": { "type": ["integer", "null"] } },
        },
    } }))
}

fn open(file: impl AsRef<[u8]>, options: &Options) -> Result<Import<Cursor<Vec<u8>>>, String> {
    Import::open(Cursor::new(file.as_ref().to_vec()), &schema(), options).map_err(|error| error.to_string())
}

fn rows(file: impl AsRef<[u8]>, options: &Options) -> Vec<Row> {
    let mut import = open(file, options).expect("a file");
    std::iter::from_fn(|| import.next_row().expect("a row")).collect()
}

/// For each row its id and its payload, or its line and the reason.
fn read_with(file: impl AsRef<[u8]>, options: &Options) -> Value {
    let outcome = |row: Row| match row.command {
        Ok(command) => json!([command.id, command.payload]),
        Err(reason) => json!(format!("{}: {reason}", row.line)),
    };
    rows(file, options).into_iter().map(outcome).collect()
}

fn read(file: impl AsRef<[u8]>) -> Value {
    read_with(file, &Options::default())
}

fn error(file: impl AsRef<[u8]>) -> String {
    open(file, &Options::default()).err().expect("an error")
}

fn keys(file: &str) -> Vec<String> {
    rows(file, &Options::default()).into_iter().map(|row| row.key).collect()
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

#[test]
fn the_forms_of_one_table_give_the_same_commands() {
    let expected = json!([["a", { "name": "Müller, A", "price": "1234.50" }], ["b", { "price": "0.99" }]]);
    let plain = "id,name,price\na,\"Müller, A\",1234.50\nb,,0.99\n";
    for file in [
        plain,
        "\u{feff}id;name;price\r\na;Müller, A;1.234,50\r\nb;;0,99",
        "sep=;\nPrices, May;;\n;;\nID ;Name;PRICE;\na;Müller, A;1 234,50;\n;;\nb;;0,99;\nTotal;;1.235,49;\n",
        "ID,4711\nprice\tid\tname\r1,234.50\ta\tMüller, A\r  \r9.9E-1\tb\t\r",
        "\"id\", \"name\", \"price\"\na, \"Müller, A\" , 1234.50\nid,name,price\n b , , .99\n",
        "{\"id\":\"a\",\"price\":\"1234.50\",\"name\":\"Müller, A\"}\r\n\r\n{\"id\":\"b\",\"price\":\"0.99\"}",
    ] {
        assert_eq!(read(file), expected, "{file}");
        assert_eq!(keys(file), keys(plain), "{file}");
    }

    assert_eq!(read(utf16(&format!("\u{feff}{plain}"), u16::to_le_bytes)), expected);
    assert_eq!(read(utf16(plain, u16::to_be_bytes)), expected);
}

#[test]
fn a_legacy_encoding_must_be_named() {
    let file = b"id,name\r\na,x\r\nb,M\xfcller\r\n";
    let message = error(file);
    assert!(message.starts_with("line 3 is not UTF-8") && message.ends_with("`b,Müller`"), "{message}");

    let options = Options { encoding: Some("windows-1252".to_owned()), ..Options::default() };
    assert_eq!(read_with(file, &options)[1][1]["name"], "Müller");
    assert_eq!(read_with("id,name\nb,Müller", &options)[0][1]["name"], "Müller", "UTF-8 stays that");
}

#[test]
fn cells_get_the_types_of_the_schema() {
    let file = "id,name,qty,weight,Paid At,vip,tags,address.city,address.floor,any\n\
        007,0123,12.0,2.50,2024-01-31 10:00:00+01:00,WAHR,\"[1,\"\"a\"\"]\",Oslo,,word\n\
        '-8,'+49,-3,6.02E+23,,no,,,,\n";
    let first = json!({
        "name": "0123", "qty": 12, "weight": 2.5, "paid_at": "2024-01-31T09:00:00Z", "vip": true, "tags": [1, "a"],
        "address": { "city": "Oslo", "floor": null }, "any": "word",
    });
    let second = json!({ "name": "+49", "qty": -3, "weight": 6.02e23, "vip": false });
    assert_eq!(read(file), json!([["007", first], ["-8", second]]));
}

#[test]
fn an_ambiguous_value_stops_the_import_unless_its_column_or_an_option_settles_it() {
    for (file, start, flag) in [
        ("id;qty\na;1\nb;1,000", "line 3, column `qty`: `1,000` is ambiguous", "--decimal-mark"),
        ("id;price\na;1.234\nb;1,5\nc;1.5", "line 2, column `price`", "--decimal-mark"),
        ("id;price;weight\na;1.234;1,5", "line 2, column `price`", "--decimal-mark"),
        ("id,since\na,01/02/2024", "line 2, column `since`", "--date-order"),
        ("id,paid_at\na,2024-01-31 10:00", "line 2, column `paid_at`", "--time-zone"),
        ("id,any\na,x\nb,12", "line 3, column `any`", "--type 'any=TYPE'"),
    ] {
        let message = error(file);
        assert!(message.starts_with(start) && message.contains(flag), "{message}");
    }

    let settled = read("id;price;since\na;1.234;01/02/2024\nb;1,5;02/13/2024\nc;2,5;02/14/2024");
    assert_eq!(settled[0][1], json!({ "price": "1234", "since": "2024-01-02" }));

    let options = Options {
        decimal_mark: Some(DecimalMark::Comma),
        date_order: Some(DateOrder::DayFirst),
        time_zone: Some("Europe/Berlin".to_owned()),
        kinds: vec![("any".to_owned(), Kind::Integer)],
        ..Options::default()
    };
    let given = read_with("id;any;paid_at\na;1.000;01.02.2024 10:00\nb;1.5;27.10.2024 02:30", &options);
    assert_eq!(given[0][1], json!({ "any": 1000, "paid_at": "2024-02-01T09:00:00Z" }));
    let reason = given[1].as_str().expect("a reason");
    assert!(reason.contains("with a decimal comma") && reason.contains("clocks change"), "{reason}");
}

#[test]
fn a_fault_of_a_row_rejects_only_that_row() {
    for (row, reason) in [
        ("a,x,1.5", "column `qty`: `1.5` is not an integer"),
        ("a,x,1.23E+15", "column `qty`: `1.23E+15` may have lost digits"),
        ("1.23E+15,x,1", "column `id`: `1.23E+15` may have lost digits"),
        ("1001.0,x,1", "column `id`: `1001.0` may be a formatted number"),
        ("a,x,18446744073709551616", "does not fit into 64 bits"),
        ("a,#N/A,1", "column `name`: `#N/A` is the error of a formula"),
        ("a,x,1,", "the row has 4 cells, and the header 3"),
        ("a,x", "the row has only 2 of 3 cells"),
        (",x,1", "column `id` is empty"),
    ] {
        let read = read(format!("id,name,qty\nz,\"two\nlines\",1\n{row}\ny,Total SE,2\n"));
        let found = read[1].as_str().expect("a reason");
        assert!(found.starts_with("4: ") && found.contains(reason), "{found}");
        assert_eq!(read[2][0], "y");
    }
}

#[test]
fn a_fault_of_the_file_is_an_error_before_the_first_row() {
    let large = format!("id,name\na,\"{}", "x\n".repeat(600_000));
    for (file, expected) in [
        ("", "the file is empty"),
        ("PK\x03\x04", "the file is a workbook"),
        ("[\n {\"id\": 1}]", "the file is a JSON array"),
        ("sku;qty\na;1", "found `sku`, `qty` on line 1"),
        ("sku,country\na,ID\nb,NO", "line 2 could be the header"),
        ("id,quantity\na,1", "line 1: the payload has no field for the column `quantity`"),
        ("id,qty,QTY\na,1,2", "the columns `qty` and `QTY` are for the same field"),
        ("id,ID\na,b", "the columns `id` and `ID` are for the same field"),
        ("id,address.city,address\na,b,c", "are for the same field"),
        ("id,name\na,\"x\nb,y\n", "line 2: a quoted value is not closed"),
        ("id,name\na,\"x\nb,\"y\"\n", "line 2: a quoted value is not closed"),
        (&large, "line 2: the row is larger than"),
    ] {
        let message = error(file);
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn columns_are_renamed_and_ignored() {
    let options = Options {
        id_column: "Name".to_owned(),
        renamed: vec![("Menge".to_owned(), "qty".to_owned())],
        ignored: vec!["note".to_owned()],
        ..Options::default()
    };
    assert_eq!(read_with("name,Menge,Note\na,1,x", &options), json!([["a", { "name": "a", "qty": 1 }]]));
}

#[test]
fn a_command_id_depends_on_the_content_and_on_equal_rows_before_it() {
    let first = keys("id,price\na,1.50\nb,2\na,1.50");
    assert_eq!(BTreeSet::from_iter(&first).len(), 3);
    assert_eq!(
        first[0], "import-6a38adf2683c335879ca2016bf56f395-1",
        "an import must continue after an upgrade"
    );

    let edited = keys("price,id\n7,c\n2,b\n1.5,a\n1.5,a");
    assert_eq!(edited[1..], [1, 0, 2].map(|at| first[at].clone()));

    let again = Options { import_id: "june".to_owned(), ..Options::default() };
    assert_ne!(rows("id,price\na,1.50", &again)[0].key, first[0]);
}

#[test]
fn a_corrected_row_is_not_taken_for_an_equal_accepted_one() {
    for file in ["id;qty\na;10\na;1O\n", "{\"id\":\"a\",\"qty\":10}\n{\"id\":\"a\",\"qty\":1O}\n"] {
        let rejects = open(file, &Options::default()).expect("a file").rejects();
        let original = rows(file, &Options::default());
        let text = rejects.header() + &rejects.row(&original[1], "a; \"b\"");

        let corrected = rows(text.replace("1O", "10"), &Options::default());
        assert_eq!(corrected[0].command, original[0].command, "{text}");
        assert!(original.iter().all(|row| row.key != corrected[0].key));

        let rejects = open(&text, &Options::default()).expect("a file").rejects();
        let second = rejects.header() + &rejects.row(&corrected[0], "refused");
        assert_eq!(second.matches("import_key").count(), 1, "{second}");
        assert_ne!(keys(&second)[0], corrected[0].key, "a refused row is decided again");
    }
}

/// A decimal with two digits after the mark, and groups if there is a separator.
fn money(cents: i64, mark: char, separator: &str) -> String {
    let digits: Vec<char> = (cents.abs() / 100).to_string().chars().collect();
    let groups: Vec<String> = digits.rchunks(3).rev().map(String::from_iter).collect();
    format!("{}{}{mark}{:02}", if cents < 0 { "-" } else { "" }, groups.join(separator), cents.abs() % 100)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_table_is_read_as_it_was_written(
        table in prop::collection::vec(("[ab]", "[aü=\"'@][a=;,|\t\r\n\" ]{0,6}[a😀\"]", -99_999_999..99_999_999_i64), 0..6),
        delimiter in prop::sample::select(&[',', ';', '\t', '|'][..]),
        notation in prop::sample::select(&[('.', ""), ('.', ","), ('.', "'"), (',', "."), (',', "\u{a0}")][..]),
        // The longer titles put the end of the first chunk into the table.
        title_length in prop_oneof![0..3_usize, 16_300..16_384_usize, 32_680..32_768_usize],
        is_utf16: bool,
    ) {
        let mut file = format!("\u{feff}{}\r\n", "t".repeat(title_length));
        append_row(&mut file, ["id", "name", "price"], delimiter);
        for (id, name, cents) in &table {
            append_row(&mut file, [id.as_str(), &protected(name), &money(*cents, notation.0, notation.1)], delimiter);
        }
        let file = if is_utf16 { utf16(&file, u16::to_le_bytes) } else { file.into_bytes() };

        let price = |cents| money(cents, '.', "");
        let expected = table.iter().map(|(id, name, cents)| json!([id, { "name": name, "price": price(*cents) }]));
        prop_assert_eq!(read(&file), expected.collect::<Value>());
    }

    #[test]
    fn equal_rows_have_different_command_ids(quantities in prop::collection::vec(0..20_u8, 0..100)) {
        let rows: String = quantities.iter().map(|qty| format!("a,{qty}\n")).collect();
        let reversed: String = rows.split_inclusive('\n').rev().collect();
        let ids = BTreeSet::from_iter(keys(&format!("id,qty\n{rows}")));

        prop_assert_eq!(ids.len(), quantities.len());
        prop_assert_eq!(ids, BTreeSet::from_iter(keys(&format!("id,qty\n{reversed}"))));
    }
}
