//! `cloudlysis audit`: reports which effects were carried out, and which saga instances are affected by lost events.

use super::output::{cell, tenant};
use super::request::{call, for_each, on_each_node};
use super::response::NodeResponse;
use super::{VerbError, print};
use crate::cli::{Audit, NodeArguments};
use cloudlysis_backends::admin::messages::effects::{AuditPage, AuditQuery, UnknownCommands};
use cloudlysis_backends::admin::messages::sagas::{InstancesPage, LostQuery};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::effect::audit::{Counts, Doubtful, Verdict};
use cloudlysis_core::saga::WorkState;
use cloudlysis_core::saga::lost::{AffectedInstance, RequestedWork};
use cloudlysis_core::wire::id::Name;
use serde_json::json;
use std::collections::BTreeMap;

pub(super) async fn run(command: Audit) -> Result<(), VerbError> {
    match command {
        Audit::Effects { node } => effects(&node).await,
        Audit::Lost { node, from_seq } => lost(&node, from_seq).await,
    }
}

/// `audit lost`: lists the affected instances. Prints each page immediately, because their number is not limited.
async fn lost(node: &NodeArguments, from_seq: u64) -> Result<(), VerbError> {
    let query = |after| LostQuery { from_seq, after, limit: None };
    for_each::<InstancesPage<NodeResponse<AffectedInstance>>, _>(
        node,
        Operation::AuditLost,
        &[],
        query,
        |instance| instance.print(node, instance_text),
    )
    .await?;
    Ok(())
}

fn instance_text(instance: AffectedInstance) -> String {
    let seq = |seq: Option<u64>| seq.map_or_else(|| "unknown".to_owned(), |seq| seq.to_string());
    let caused = instance
        .brought_seq
        .map_or_else(String::new, |seq| format!(", its commands caused events up to {seq}"));
    let mut lines = format!(
        "{} {} {}: {}, started with event {}, last reacted to event {}{caused}",
        tenant(&instance.tenant_id),
        instance.saga,
        cell(instance.correlation.as_str()),
        instance.status,
        seq(instance.began_seq),
        seq(instance.reacted_seq),
    );

    for RequestedWork { name, command_id, state, effect, verdict, compensates: _ } in instance.work {
        let state = match state {
            WorkState::InFlight => "in flight",
            WorkState::Done => "done",
            WorkState::NotDone => "not done",
            WorkState::InDoubt => "in doubt",
        };
        lines.push_str(&format!("\n  {name} {command_id}: {state}"));
        if let Some(effect) = effect {
            let verdict = verdict.map(verdict_text).unwrap_or_default();
            lines.push_str(&format!(", effect {effect}: {verdict}"));
        }
    }
    lines
}

const fn verdict_text(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Once => "once",
        Verdict::MaybeTwice => "maybe twice",
        Verdict::Refused => "refused",
        Verdict::Maybe => "maybe",
        Verdict::Never => "never",
        Verdict::ByHand => "by hand",
        Verdict::Open => "open",
    }
}

/// `audit effects`: sums the verdicts of all pages of the ledger, and prints them with the doubtful effects and with the
/// commands that are not in the ledger yet.
async fn effects(node: &NodeArguments) -> Result<(), VerbError> {
    let mut counts: BTreeMap<Name, Counts> = BTreeMap::new();
    let mut doubtful = Vec::new();
    let of_partition = async |node: &NodeArguments| {
        let mut after = String::new();
        loop {
            let page: NodeResponse<AuditPage<NodeResponse<Doubtful>>> =
                call(node, Operation::AuditEffects, &[], &AuditQuery { after }).await?;
            let page = page.read()?;
            for (effect, page_counts) in page.counts {
                add(counts.entry(effect).or_default(), &page_counts);
            }
            doubtful.extend(page.doubtful);
            match page.next {
                Some(next) => after = next,
                None => break,
            }
        }
        call::<UnknownCommands>(node, Operation::AuditUnknownEffects, &[], &()).await
    };
    let unknown = NodeResponse::merged(on_each_node(node, of_partition).await?, |all, one| {
        all.stored += one.stored;
        all.unknown += one.unknown;
        all.subjects.extend(one.subjects);
    })?;

    if node.json {
        print(&json!({ "counts": counts, "doubtful": doubtful, "stream": unknown }).to_string());
        return Ok(());
    }

    print_counts(&counts);
    for effect in doubtful {
        print(&doubtful_line(&effect.read()?));
    }

    let UnknownCommands { stored, unknown, subjects } = unknown.read()?;
    print(&format!("{stored} commands in the stream; {unknown} of them are not in the ledger yet"));
    for subject in subjects {
        print(&format!("  {subject}"));
    }
    Ok(())
}

fn add(sums: &mut Counts, counts: &Counts) {
    let Counts { once, maybe_twice, refused, maybe, never, by_hand, open } = counts;
    sums.once += once;
    sums.maybe_twice += maybe_twice;
    sums.refused += refused;
    sums.maybe += maybe;
    sums.never += never;
    sums.by_hand += by_hand;
    sums.open += open;
}

fn print_counts(counts: &BTreeMap<Name, Counts>) {
    let columns = [
        Verdict::Once,
        Verdict::MaybeTwice,
        Verdict::Refused,
        Verdict::Maybe,
        Verdict::Never,
        Verdict::ByHand,
        Verdict::Open,
    ];
    let header: String = columns.map(|verdict| format!("{:>12}", verdict_text(verdict))).concat();
    print(&format!("{:<24}{header}", "effect"));

    for (effect, Counts { once, maybe_twice, refused, maybe, never, by_hand, open }) in counts {
        let cells = [once, maybe_twice, refused, maybe, never, by_hand, open];
        print(&format!("{:<24}{}", effect.as_str(), cells.map(|count| format!("{count:>12}")).concat()));
    }
}

/// An effect that is in doubt or needs manual action, on one line.
fn doubtful_line(doubtful: &Doubtful) -> String {
    let Doubtful { effect, command_id, verdict, attempts, ambiguous, in_doubt, reason, .. } = doubtful;
    let detail = match reason {
        Some(reason) => format!("; {reason}"),
        None if *in_doubt => {
            "; it has failed, and its result says that it may have been carried out".to_owned()
        }
        None if *verdict == Verdict::Maybe => "; it has failed".to_owned(),
        None => String::new(),
    };
    let verdict = verdict_text(*verdict);
    format!("  {verdict} {effect} {command_id}: {attempts} attempts, {ambiguous} without a response{detail}")
}
