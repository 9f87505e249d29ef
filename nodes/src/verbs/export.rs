//! `cloudlysis query --format csv`: copies the CSV of a whole view from the gateway to standard output.
//!
//! The exit code is 0 only if the export is complete, or if the reader has closed the pipe, as `head` does.

use super::request::{RequestError, download_with};
use super::{VerbError, print};
use crate::cli::NodeArguments;
use cloudlysis_gateway::gateway::{END_MARK, WITH_END_MARK};
use reqwest::Method;
use reqwest::header::ACCEPT;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _, Write as _};

pub(super) async fn run(
    node: &NodeArguments,
    view: &str,
    query: &BTreeMap<&str, String>,
) -> Result<(), VerbError> {
    let accept = format!("text/csv; {WITH_END_MARK}");
    let with_query =
        |request: reqwest::RequestBuilder| request.header(ACCEPT, accept).body(json!(query).to_string());
    let mut download = download_with(node, Method::POST, &["v1", "query", view], with_query).await?;
    if !download.has_type("text/csv") {
        return Err(VerbError::Conflict(
            "the gateway is of an earlier release, and cannot send CSV".to_owned(),
        ));
    }
    if download.has_header("cloudlysis-incomplete") {
        super::query::warn_of_incomplete_view();
    }
    if download.has_header("cloudlysis-includes-erased") {
        super::query::warn_of_erased_events();
    }

    // A gateway of an earlier release sends no mark.
    let mut is_complete = !download.has_type_parameter(WITH_END_MARK) && !download.ends_with_connection();

    let is_terminal = io::stdout().is_terminal();
    let mut unprinted = Vec::new();
    while let Some(chunk) = download.chunk().await.map_err(VerbError::IncompleteExport)? {
        let rows = chunk.strip_suffix(&[END_MARK]).unwrap_or(&chunk);
        is_complete |= rows.len() < chunk.len();

        if is_terminal {
            unprinted.extend_from_slice(rows);
            print_complete_lines(&mut unprinted);
            continue;
        }

        match io::stdout().write_all(rows) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
            Err(source) => return Err(VerbError::System { what: "standard output", source }),
        }
    }
    io::stdout().flush().map_err(|source| VerbError::System { what: "standard output", source })?;
    if is_complete { Ok(()) } else { Err(VerbError::IncompleteExport(RequestError::Cut)) }
}

/// A terminal gets the lines without control characters.
fn print_complete_lines(unprinted: &mut Vec<u8>) {
    let length = unprinted.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
    String::from_utf8_lossy(&unprinted[..length]).lines().for_each(print);
    unprinted.drain(..length);
}
