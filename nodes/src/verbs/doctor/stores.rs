//! `doctor --stores`: asks the runners and projection nodes to check their stores, page by page.
//!
//! The store of an aggregate node is only a cache, and is not checked.
//!
//! Limits: the first ten damaged rows of a store are listed, and the others are counted.

use super::facts::Node;
use super::{Finding, Severity};
use crate::cli::NodeArguments;
use crate::verbs::exit;
use crate::verbs::request::{self, RequestError};
use cloudlysis_backends::admin::messages::process::{CheckPage, CheckQuery, DamagedRow};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_process::settings::NodeKind;
use reqwest::RequestBuilder;
use std::time::Duration;

/// The last page counts whole tables.
const PAGE_WITHIN: Duration = Duration::from_secs(1_800);
const LISTED_MAX: usize = 10;
const REPAIR: &str =
    "Keep a copy of the data directory, and report this. Then see docs/operations/recovery.md.";

/// The damaged rows of one store.
#[derive(Default)]
struct Damage {
    listed: Vec<DamagedRow>,
    others: usize,
}

pub(super) async fn check(nodes: &[Node]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for node in nodes {
        let Some(at) = &node.at else { continue };
        for (kind, store) in node.info.stores().into_iter().rev() {
            let checked = [NodeKind::Runner, NodeKind::Projection, NodeKind::Sink];
            let Some(role) = checked.into_iter().find(|role| role.name() == kind) else { continue };

            let target = store.folder.clone().filter(|_| node.info.has_journal_in_stream());
            let at = NodeArguments { target, ..at.clone() }.of_role(role);
            findings.extend(check_store(&node.subject_of(store), &at, kind).await);
        }
    }
    findings
}

async fn check_store(name: &str, at: &NodeArguments, kind: &str) -> Vec<Finding> {
    let mut damage = Damage::default();
    let result = read_pages(at, kind, &mut damage).await;

    let finding = |problem: String, advice: &str| Finding {
        // A store that was not checked is an error too: the exit code must not say that it is intact.
        severity: Severity::Error,
        check: "stores",
        subject: name.to_owned(),
        problem,
        advice: advice.to_owned(),
    };

    let mut findings = Vec::new();
    for DamagedRow { table, key, problem } in damage.listed {
        let row = if key.is_empty() { String::new() } else { format!("row `{key}` of ") };
        findings.push(finding(format!("{row}table `{table}` is damaged: {problem}"), REPAIR));
    }
    if damage.others > 0 {
        findings.push(finding(format!("{} more row(s) are damaged", damage.others), REPAIR));
    }
    if let Err(error) = result {
        let problem = format!("the check of the {kind} store did not finish: {error}");
        findings.push(finding(problem, advice_for(&error)));
    }
    findings
}

/// Lets the node check its store of this `kind`. `damage` keeps what was found even if a later page fails.
async fn read_pages(at: &NodeArguments, kind: &str, damage: &mut Damage) -> Result<(), RequestError> {
    let mut next = Some(String::new());
    while let Some(after) = next {
        let query = CheckQuery { after };
        let with_time = |request: RequestBuilder| request.timeout(PAGE_WITHIN);
        let response =
            request::call_with::<CheckPage>(at, Operation::NodeCheck, &[kind], &query, with_time).await?;
        let page = response.read()?;
        for row in page.damaged {
            if damage.listed.len() < LISTED_MAX {
                damage.listed.push(row);
            } else {
                damage.others += 1;
            }
        }
        next = page.next;
    }
    Ok(())
}

fn advice_for(error: &RequestError) -> &'static str {
    match error.exit_code() {
        exit::DENIED => "Name this node with --node, and use its admin token.",
        exit::NOT_FOUND => {
            "Earlier releases lack this check. `dev` with access rules has it only with --admin-token-file."
        }
        _ => "Read the log of the node, and try again.",
    }
}
