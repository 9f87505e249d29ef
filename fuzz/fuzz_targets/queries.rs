//! Fuzz target: the arguments of queries. Parsing never panics, and fields and positions are read back from their texts.
//!
//! ```sh
//! cd fuzz && cargo +nightly fuzz run queries seeds/queries
//! ```

#![no_main]

use cloudlysis_core::query::{Field, Position, Query};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    drop((Query::parse(text, "", ""), Query::parse("", text, text)));
    if let Ok(field) = Field::try_from(text.to_owned()) {
        assert_eq!(Field::try_from(field.to_string()), Ok(field));
    }
    if let Ok(position) = text.parse::<Position>() {
        assert_eq!(position.to_string().parse(), Ok(position));
    }
});
