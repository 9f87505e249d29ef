//! Waits until each process runs a version, or can no longer use an earlier one.
//!
//! A silent process may be frozen, and wake with the earlier version. It stops using that when its lease ends.

use super::{DeployError, ask};
use crate::cli::NodeArguments;
use crate::verbs::{VerbError, progress};
use cloudlysis_backends::admin::messages::versions::{Awaited, NodeVersion, NodeVersionBody};
use cloudlysis_backends::admin::nodes::Nodes;
use cloudlysis_backends::admin::verbs::Operation;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A runner waits for its calls in flight before it switches.
const SWITCH_WITHIN: Duration = Duration::from_secs(60);
/// After its switch, a node binds its consumers again. One that needs longer has another problem.
const READY_WITHIN: Duration = Duration::from_secs(3);
const LOOK_EVERY: Duration = Duration::from_millis(200);

pub(super) async fn wait_for_nodes(
    node: &NodeArguments,
    version: u32,
    awaited: Awaited,
) -> Result<(), VerbError> {
    let Awaited { processes: mut unconfirmed, lease_ms } = awaited;
    let began = Instant::now();
    let mut switched_at = None;
    let mut is_reported = false;

    loop {
        let Nodes::<NodeVersion> { nodes } =
            ask(node, Operation::PlanNodes, &NodeVersionBody::default()).await?;
        let (responding, silent): (Vec<_>, Vec<_>) =
            nodes.into_iter().partition(|node| node.version.is_some());
        for switched in responding.iter().filter(|node| node.version >= Some(version)) {
            unconfirmed.retain(|url| switched.url.as_ref() != Some(url));
        }

        let late = responding.iter().find(|node| node.version < Some(version));
        let unheard = unconfirmed.first().or(silent.first().map(|node| &node.name));
        let has_lease = began.elapsed() < Duration::from_millis(lease_ms);

        if let Some(NodeVersion { name, problem, .. }) = late {
            if problem.is_some() || began.elapsed() >= SWITCH_WITHIN {
                let why =
                    problem.clone().unwrap_or_else(|| "`cloudlysis node ls` shows its state".to_owned());
                return Err(DeployError::Late { version, name: name.clone(), why }.into());
            }
        } else if let Some(name) = unheard.filter(|_| has_lease) {
            if !std::mem::replace(&mut is_reported, true) {
                let seconds = lease_ms / 1_000;
                progress(&format!(
                    "{name} does not respond: waiting up to {seconds} s, until its lease has ended"
                ));
            }
        } else if responding.iter().all(|node| node.is_ready)
            || switched_at.get_or_insert_with(Instant::now).elapsed() >= READY_WITHIN
        {
            return Ok(());
        }
        sleep(LOOK_EVERY).await;
    }
}
