//! The arguments of `cloudlysis test`.

use super::ApplicationArguments;
use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct TestArguments {
    #[command(flatten)]
    pub application: ApplicationArguments,
    /// Run only tests whose file and name, as in `tests/booking.yaml: a booking is refunded`, contain this string.
    #[arg(long, value_name = "TEXT")]
    pub filter: Option<String>,
    /// Also list the cases of programs that no test reached.
    #[arg(long)]
    pub coverage: bool,
    /// Write the results to this file, as JUnit XML.
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
    /// Run the tests again whenever a file of the application was saved.
    #[arg(long)]
    pub watch: bool,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}
