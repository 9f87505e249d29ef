//! Files for `command --from`. A file that can be opened has as many rows as it says, each with its own command id. The file of
//! its rejected rows gives the same commands.

use cloudlysis_import::{DateOrder, DecimalMark, Import, Options, Row, Schema};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::Cursor;

pub fn run(data: &[u8]) {
    let options = Options {
        decimal_mark: Some(DecimalMark::Comma),
        date_order: Some(DateOrder::DayFirst),
        time_zone: Some("Europe/Berlin".to_owned()),
        encoding: Some("windows-1252".to_owned()),
        ..Options::default()
    };
    check(data, &Options::default());
    check(data, &options);
}

fn check(data: &[u8], options: &Options) {
    let schema = Schema(json!({ "additionalProperties": true, "properties": {
        "s": { "type": "string" },
        "i": { "type": "integer" },
        "n": { "type": "number" },
        "m": { "type": "string", "format": "decimal" },
        "d": { "type": "string", "format": "date" },
        "t": { "type": "string", "format": "date-time" },
        "b": { "type": "boolean" },
        "l": { "type": "array" },
    } }));
    let Ok(mut import) = Import::open(Cursor::new(data), &schema, options) else { return };

    let rows: Vec<Row> =
        std::iter::from_fn(|| import.next_row().expect("the file has not changed")).collect();
    let keys: BTreeSet<&str> = rows.iter().map(|row| row.key.as_str()).collect();
    assert_eq!(keys.len() as u64, import.rows());

    let rejects = import.rejects();
    let readable: Vec<&Row> = rows.iter().filter(|row| row.command.is_ok()).collect();
    let text = readable.iter().fold(rejects.header(), |text, row| text + &rejects.row(row, "a reason"));
    // Without the other rows, a value can be ambiguous.
    let Ok(mut again) = Import::open(Cursor::new(text), &schema, options) else { return };
    for row in readable {
        assert_eq!(again.next_row().expect("a file").map(|row| row.command), Some(row.command.clone()));
    }
}
