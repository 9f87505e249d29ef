//! The arguments of `cloudlysis query`.

use super::NodeArguments;
use clap::{Args, ValueEnum};

#[derive(Debug, Args)]
pub struct QueryArguments {
    #[command(flatten)]
    pub node: NodeArguments,
    /// Name of the view.
    pub view: String,
    /// Id of a row; without it, the first page of rows is listed.
    #[arg(conflicts_with_all = ["limit", "after", "all", "filter", "sort", "count", "explain", "group", "totals", "time_zone"])]
    pub id: Option<String>,
    /// Condition for the rows, such as `status == "paid" && cents > 1000`.
    #[arg(long)]
    pub filter: Option<String>,
    /// Order of the rows, such as `status,-cents`.
    #[arg(long, value_name = "FIELDS", allow_hyphen_values = true)]
    pub sort: Option<String>,
    /// Show only these fields, such as `status,cents`.
    #[arg(long)]
    pub fields: Option<String>,
    /// Add the rows that references name, such as `client.name,freelancer`.
    #[arg(long, value_name = "REFERENCES")]
    pub include: Option<String>,
    /// Print totals by these keys, such as `status,month(paid_at)`.
    #[arg(long, value_name = "KEYS", conflicts_with = "all")]
    pub group: Option<String>,
    /// Print these totals, such as `count(),sum(cents),avg(cents,2)`.
    #[arg(long, conflicts_with = "all")]
    pub totals: Option<String>,
    /// Time zone of the periods in --group; the default is UTC.
    #[arg(long, value_name = "ZONE")]
    pub time_zone: Option<String>,
    /// Fail if the view lacks an event; the default is true for totals and CSV.
    #[arg(long, value_name = "BOOL")]
    pub complete: Option<bool>,
    /// Wait until the view has this position of a command.
    #[arg(long, value_name = "POSITION")]
    pub at_least: Option<String>,
    /// Print only the number of rows.
    #[arg(long, conflicts_with_all = ["limit", "after", "all"])]
    pub count: bool,
    /// Also show which index is used, and how many rows were read.
    #[arg(long)]
    pub explain: bool,
    /// Maximum number of rows in a page.
    #[arg(long, value_name = "NUMBER")]
    pub limit: Option<u32>,
    /// Continue after an earlier page. Without a filter and an order, the cursor is an id.
    #[arg(long, value_name = "CURSOR")]
    pub after: Option<String>,
    /// List all pages.
    #[arg(long)]
    pub all: bool,
    /// Print the rows of all pages in this format, instead of a table.
    #[arg(long, value_enum, conflicts_with_all = ["id", "count", "explain", "limit", "json"])]
    pub format: Option<QueryFormat>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum QueryFormat {
    /// For spreadsheets.
    Csv,
}
