//! Why a file cannot be imported. Each message says what to change.

use std::io;
use thiserror::Error;

/// A fault of the whole file, or of the options for it.
#[derive(Debug, Error)]
pub enum FileError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the file is empty")]
    Empty,
    #[error("the file is {0}: save it as CSV in UTF-8")]
    OtherFormat(&'static str),
    #[error("the file is a JSON array: write one object on each line, as `jq -c '.[]'` does")]
    JsonArray,
    #[error("--encoding: `{0}` is unknown; examples are windows-1252, windows-1250, macintosh and shift_jis")]
    UnknownEncoding(String),
    #[error(
        "line {line} is not {encoding}: name the encoding of the file with --encoding. With `--encoding windows-1252`, as \
         Excel writes in Western Europe and America, the line has `{sample}`"
    )]
    Encoding { line: u64, encoding: &'static str, sample: String },
    #[error("--time-zone: `{0}` is unknown; examples are UTC and Europe/Berlin")]
    UnknownTimeZone(String),
    #[error(
        "line {line}: a quoted value is not closed, or text follows its closing quote; write a quote in a value as two"
    )]
    Quote { line: u64 },
    #[error("line {line}: the row is larger than {bytes_max} bytes; check for a quote that is not closed")]
    RowTooLarge { line: u64, bytes_max: usize },
    #[error(
        "no header has the column `{id_column}`: name the column with the ids of the aggregates with --id-column; found {found}"
    )]
    NoHeader { id_column: String, found: String },
    #[error(
        "line {line} could be the header, but so could a line above it: remove the lines above the header, or name the \
         column with the ids of the aggregates with --id-column"
    )]
    UnclearHeader { line: u64 },
    #[error("{flag}: the file has no column `{column}`")]
    NoSuchColumn { flag: &'static str, column: String },
    #[error("{0} is only for CSV, and this file is JSON Lines")]
    OnlyForCsv(&'static str),
    #[error(
        "line {line}: the payload has no field for the column `{column}`: add --column '{column}=FIELD' or \
         --ignore-column '{column}'; the fields are {fields}"
    )]
    UnknownColumn { line: u64, column: String, fields: String },
    #[error("line {line}: the columns `{first}` and `{second}` are for the same field")]
    SameField { line: u64, first: String, second: String },
    #[error(
        "line {line}: no column is for the required field `{field}`: add one, or --column 'COLUMN={field}'"
    )]
    MissingColumn { line: u64, field: String },
    #[error("line {line}, column `{column}`: `{value}` is ambiguous: {question}")]
    Ambiguous { line: u64, column: String, value: String, question: String },
    #[error(
        "line {line}: the import that has rejected this row had {had} --key-column: use the options of that import"
    )]
    OtherIdentity { line: u64, had: &'static str },
    #[error("the file has changed during the import: repeat the command")]
    Changed,
}
