//! `cloudlysis versions`: lists the deployed versions, with their open instances.

use super::call_once;
use crate::cli::NodeArguments;
use crate::verbs::output::{Table, cell};
use crate::verbs::request::on_each_node;
use crate::verbs::{VerbError, print, progress};
use cloudlysis_backends::admin::messages::versions::{
    ListedVersion, OpenInstances, VersionsPage, VersionsQuery,
};
use cloudlysis_backends::admin::verbs::Operation;
use serde_json::json;

fn columns([version, at, author, open, changes]: [&str; 5]) -> String {
    format!("{version:<12} {at:<24} {author:<20} {open:<8} {changes}")
}

fn row(listed: &ListedVersion, open: u64) -> String {
    let ListedVersion { version, active, author, at, changes, accepted, rollback_to, .. } = listed;
    let number = if *active { format!("{version} (active)") } else { version.to_string() };

    let mut notes =
        Vec::from_iter((*version == 0).then(|| "the folder before the first deployment".to_owned()));
    notes.extend(rollback_to.map(|earlier| format!("rollback to {earlier}")));
    notes.extend(changes.iter().cloned());
    notes.extend((!accepted.is_empty()).then(|| format!("{} accepted error(s)", accepted.len())));
    columns([&number, at, &cell(author.as_deref().unwrap_or("-")), &open.to_string(), &notes.join(", ")])
}

pub(in crate::verbs) async fn list(node: &NodeArguments, mut limit: usize) -> Result<(), VerbError> {
    let node = &NodeArguments { tenant: None, ..node.clone() };
    let partitions: Vec<OpenInstances> =
        on_each_node(node, async |node| call_once(node, Operation::VersionInstances, &()).await).await?;

    let mut table = Table::new(columns(["VERSION", "TIME", "AUTHOR", "OPEN", "CHANGES"]));
    let mut before = None;
    while limit > 0 {
        let query = VersionsQuery { before, limit: Some(limit) };
        let VersionsPage::<ListedVersion> { versions, next } =
            call_once(node, Operation::VersionList, &query).await?;
        if before.is_none() && versions.is_empty() {
            progress("no version is deployed");
        }

        for listed in &versions {
            let open = partitions.iter().filter_map(|open| open.instances.get(&listed.version)).sum();
            if node.json {
                let mut line = json!(listed);
                line["open_instances"] = json!(open);
                print(&line.to_string());
            } else {
                table.row(&row(listed, open));
            }
        }

        limit = if next.is_some() { limit.saturating_sub(versions.len()) } else { 0 };
        before = next;
    }
    Ok(())
}
