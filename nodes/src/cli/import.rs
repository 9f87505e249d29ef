//! The arguments of `cloudlysis command --from`.

use clap::{Args, ValueEnum};
use cloudlysis_import::Kind;
use std::path::PathBuf;

const IMPORT: &str = "Import";

#[derive(Debug, Args)]
pub struct ImportArguments {
    /// Send one command for each row of a CSV or JSON Lines file: `command AGGREGATE NAME --from FILE`.
    ///
    /// Name the columns that identify a row with --key-column. Rows that were accepted before are recognised, so the same
    /// command continues an import. With another --id, they are sent again.
    #[arg(help_heading = IMPORT, long, value_name = "FILE", conflicts_with_all = ["name", "payload", "if_version"])]
    pub from: Option<PathBuf>,
    /// Check each row against the schema of the payload, and send nothing.
    #[arg(help_heading = IMPORT, long, requires = "from", conflicts_with = "name")]
    pub dry_run: bool,
    /// File for the rejected rows; by default, `orders.rejected.csv` for `orders.csv`, and none in a dry run.
    #[arg(help_heading = IMPORT, long, value_name = "FILE", requires = "from", conflicts_with = "name")]
    pub rejects: Option<PathBuf>,
    /// Column with the id of the aggregate.
    #[arg(help_heading = IMPORT, long, value_name = "COLUMN", default_value = "id", conflicts_with = "name")]
    pub id_column: String,
    /// Column that identifies a row among those of its aggregate, such as the number of a booking; can be repeated.
    ///
    /// Each key is carried out once, in whichever file it comes. Without key columns, a row that equals one of an earlier file
    /// is not carried out, and a changed row is a new one.
    #[arg(help_heading = IMPORT, long = "key-column", value_name = "COLUMN", conflicts_with = "name")]
    pub key_columns: Vec<String>,
    /// Field of the payload for a column with another name; can be repeated.
    #[arg(help_heading = IMPORT, long = "column", value_name = "COLUMN=FIELD", value_parser = pair, conflicts_with = "name")]
    pub renamed: Vec<(String, String)>,
    /// Column that is not imported; can be repeated.
    #[arg(help_heading = IMPORT, long = "ignore-column", value_name = "COLUMN", conflicts_with = "name")]
    pub ignored: Vec<String>,
    /// Type of a column, if the schema has none: string, integer, number, decimal, boolean, date, date-time or json; can be
    /// repeated.
    #[arg(help_heading = IMPORT, long = "type", value_name = "COLUMN=TYPE", value_parser = typed, conflicts_with = "name")]
    pub kinds: Vec<(String, Kind)>,
    /// Encoding of a file that is neither UTF-8 nor UTF-16, such as `windows-1252`.
    #[arg(help_heading = IMPORT, long, conflicts_with = "name")]
    pub encoding: Option<String>,
    /// Character before the fraction of a number.
    #[arg(help_heading = IMPORT, long, value_enum, value_name = "MARK", conflicts_with = "name")]
    pub decimal_mark: Option<DecimalMark>,
    /// Order in a date such as 01/02/2024.
    #[arg(help_heading = IMPORT, long, value_enum, value_name = "ORDER", conflicts_with = "name")]
    pub date_order: Option<DateOrder>,
    /// Time zone of times without an offset, such as `UTC` or `Europe/Berlin`.
    #[arg(help_heading = IMPORT, long, value_name = "ZONE", conflicts_with = "name")]
    pub time_zone: Option<String>,
    /// Take 1.23E+15, and an id such as 1001.0, Total or ID, as they are written. A row of totals is then imported too.
    #[arg(help_heading = IMPORT, long, conflicts_with = "name")]
    pub as_written: bool,
    /// In a file of rejected rows, take each changed cell for a correction, even if a spreadsheet may have changed it.
    #[arg(help_heading = IMPORT, long, conflicts_with = "name")]
    pub trust_corrections: bool,
    /// Maximum number of commands in flight; with 1, all rows are sent in the order of the file.
    #[arg(help_heading = IMPORT, long, value_name = "NUMBER", default_value_t = 256, conflicts_with = "name")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=512))]
    pub concurrency: u16,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum DecimalMark {
    /// 1,234.5
    Point,
    /// 1.234,5
    Comma,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum DateOrder {
    /// 31/01/2024
    DayFirst,
    /// 01/31/2024
    MonthFirst,
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (column, value) = text.rsplit_once('=').ok_or("expected the name of a column, `=` and a value")?;
    Ok((column.to_owned(), value.to_owned()))
}

fn typed(text: &str) -> Result<(String, Kind), String> {
    let (column, name) = pair(text)?;
    match Kind::NAMED.into_iter().find(|(known, _)| *known == name) {
        Some((_, kind)) => Ok((column, kind)),
        None => Err(format!("the types are {}", Kind::NAMED.map(|(name, _)| name).join(", "))),
    }
}
