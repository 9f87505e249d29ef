//! The arguments of queries. Parsing never panics, and fields and positions are read back from their texts.

use cloudlysis_core::query::{Field, Position, Query, Totals};

pub fn run(data: &[u8]) {
    let Ok(text) = str::from_utf8(data) else { return };

    let _ = Query::parse(text, "", "");
    let _ = Query::parse("", text, text);
    let _ = Query::parse(&format!("words(a).match('{text}')"), "-rank()", "");
    let _ = Totals::parse([text, "", text, ""], &Default::default());
    let _ = Totals::parse(["", text, text, ""], &Default::default());

    if let Ok(field) = Field::try_from(text.to_owned()) {
        assert_eq!(Field::try_from(field.to_string()), Ok(field));
    }
    if let Ok(position) = text.parse::<Position>() {
        assert_eq!(position.to_string().parse(), Ok(position));
    }
}
