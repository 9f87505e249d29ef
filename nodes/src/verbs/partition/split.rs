//! `partition split` and `tenant move`: create the journal of a new partition, and wait until the runners have filled it.
//!
//! The runners do all the work, so it goes on if the command is interrupted. A repetition never splits again: it waits, or
//! asks for the number of the new partition.

use crate::cli::NewPartition;
use crate::verbs::{VerbError, installation, print, progress};
use cloudlysis_core::journal::stream::JournalName;
use cloudlysis_core::partitions::{Layout, Request, SplitError};
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::erasure::members::Members;
use cloudlysis_io_nats::journal::{self, Journal, JournalError, partition_of};
use cloudlysis_serve::streams;
use serde_json::json;
use std::io::{self, BufRead, IsTerminal as _};
use std::time::{Duration, Instant};

const POLL_EVERY: Duration = Duration::from_millis(250);

pub(in crate::verbs) enum Wanted {
    /// `child` is the number of the new partition, if the operator has given it.
    Half {
        parent: u32,
        child: Option<u32>,
    },
    Tenant(TenantId),
}

#[derive(PartialEq, Eq, Debug)]
enum Step {
    Request(Request),
    /// The partition with this number is the wanted one.
    Exists(u32),
}

impl Wanted {
    fn step(&self, layout: &Layout) -> Result<Step, VerbError> {
        match self {
            Self::Half { parent, child } => halve(layout, *parent, *child),
            Self::Tenant(tenant) => match layout.separate(tenant) {
                Err(SplitError::OneTenant(partition)) => Ok(Step::Exists(partition)),
                request => Ok(Step::Request(request?)),
            },
        }
    }
}

fn halve(layout: &Layout, parent: u32, child: Option<u32>) -> Result<Step, VerbError> {
    let mut halves = layout
        .0
        .iter()
        .filter(|(_, other)| other.origin.parent == Some(parent) && other.origin.tenants.hashes() > 0);
    let earlier = match child {
        Some(child) => halves.find(|(number, _)| **number == child),
        None => halves.next_back(),
    };
    if let Some((number, half)) = earlier
        && (child.is_some() || half.splits_from().is_some())
    {
        return Ok(Step::Exists(*number));
    }

    let request = layout.halve(parent)?;
    let next = request.child;
    match (child, earlier) {
        (None, Some((number, _))) => Err(VerbError::Conflict(format!(
            "partition {parent} was split into partition {number} before, and a split cannot be undone: to split it again, add --into {next}"
        ))),
        (Some(child), _) if child != next => {
            Err(VerbError::Conflict(format!("--into {child}: the next partition has the number {next}")))
        }
        (Some(_) | None, _) => Ok(Step::Request(request)),
    }
}

/// Runners for sagas and runners for effects have partitions of their own, and both are split.
pub(in crate::verbs) async fn run(wanted: &Wanted, arguments: &NewPartition) -> Result<(), VerbError> {
    let broker = installation::connect(&arguments.at.broker, &arguments.at.access).await?;
    let layouts = journal::layouts(&broker).await?;
    if layouts.is_empty() {
        let advice = "only runners with --journal stream can be split: see docs/special/separate.md";
        return Err(VerbError::Conflict(advice.to_owned()));
    }

    // Nothing is split unless all parts can be.
    let steps = layouts.values().map(|layout| wanted.step(layout)).collect::<Result<Vec<_>, _>>()?;

    if !arguments.yes && io::stdin().is_terminal() && io::stderr().is_terminal() {
        confirm(&steps, io::stdin().lock())?;
    }

    let deadline = Instant::now() + Duration::from_secs(arguments.wait);
    let mut children = Vec::new();
    for ((part, layout), step) in layouts.into_iter().zip(steps) {
        let (partition, is_new) = match step {
            Step::Exists(partition) => (partition, false),
            Step::Request(request) => {
                let parent = JournalName { partition: request.parent, part };
                check_tenants(&broker, parent, &layout, deadline).await?;
                (create(&broker, parent, &request, arguments).await?, true)
            }
        };
        children.push((Journal::new(broker.clone(), JournalName { partition, part }), is_new));
    }

    for (child, is_new) in children {
        let tenants = wait_for(&child, deadline).await?;
        let name = child.name();
        print(&if arguments.at.json {
            let journal = name.to_string();
            let tenants = tenants.to_string();
            json!({ "partition": name.partition, "journal": journal, "tenants": tenants, "changed": is_new })
                .to_string()
        } else {
            format!("partition {} has {tenants}", name.partition)
        });
    }
    Ok(())
}

/// Asks the operator before a partition is created. Only `yes` or `y` agrees.
fn confirm(steps: &[Step], mut input: impl BufRead) -> Result<(), VerbError> {
    let request = steps.iter().find_map(|step| match step {
        Step::Request(request) => Some(request),
        Step::Exists(_) => None,
    });
    let Some(Request { parent, child, .. }) = request else { return Ok(()) };
    progress(&format!(
        "Partition {parent} gives tenants to a new partition {child}. This cannot be undone. Continue? [y/N]"
    ));

    let mut response = String::new();
    if input.read_line(&mut response).is_ok()
        && ["y", "yes"].contains(&response.trim().to_lowercase().as_str())
    {
        return Ok(());
    }
    Err(VerbError::Argument("nothing was changed".to_owned()))
}

/// Checks that the parent has the tenants that the journals give it.
async fn check_tenants(
    broker: &JetStreamClient,
    parent: JournalName,
    layout: &Layout,
    deadline: Instant,
) -> Result<(), VerbError> {
    let recorded = recorded_tenants(broker, parent, deadline).await?;

    match recorded.filter(|tenants| !layout.explains(parent.partition, tenants)) {
        Some(tenants) => Err(VerbError::Conflict(format!(
            "partition {} has {tenants}, which the journals do not explain: its runners have a --placement, or the journal of \
             another partition is missing",
            parent.partition
        ))),
        None => Ok(()),
    }
}

async fn create(
    broker: &JetStreamClient,
    parent: JournalName,
    request: &Request,
    arguments: &NewPartition,
) -> Result<u32, VerbError> {
    let bytes_max = arguments.journal_gib.map(|gib| gib << 30);
    if !Journal::new(broker.clone(), parent).request_split(request, bytes_max).await? {
        return Err(VerbError::Conflict(format!(
            "another split has just taken the number {}: try again",
            request.child
        )));
    }

    progress(&format!(
        "partition {} is requested: a runner loads partition {}, which then pauses for a drain",
        request.child, request.parent
    ));
    progress(
        "warning: services can get more calls, unless the `limits` of their effects have `scope: installation`",
    );
    Ok(request.child)
}

/// The tenants in the consumers of a partition. If its runner is a member and has none, it waits for one.
async fn recorded_tenants(
    broker: &JetStreamClient,
    journal: JournalName,
    deadline: Instant,
) -> Result<Option<Tenants>, VerbError> {
    let members = Members::new(broker.clone());
    let mut is_reported = false;

    loop {
        let consumers = streams::consumers(broker).await?;
        if consumers.iter().any(|consumer| streams::is_of(journal, &consumer.name)) {
            return Ok(streams::tenants_of(&consumers, journal));
        }

        let mut missing = members.missing_from(&consumers).await?.into_iter();
        let Some(runner) = missing.find(|member| streams::is_of(journal, &member.name)) else {
            return Ok(None);
        };
        if Instant::now() >= deadline {
            return Err(VerbError::ConsumerMissing(runner.name));
        }

        if !std::mem::replace(&mut is_reported, true) {
            progress(&format!("waiting until the runner has the consumer {} again", runner.name));
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

/// Returns the tenants of the child, when it no longer needs its parent.
async fn wait_for(child: &Journal, deadline: Instant) -> Result<Tenants, VerbError> {
    loop {
        match child.describe().await.map(|info| info.as_ref().map(partition_of)) {
            Ok(Some(partition)) if partition.splits_from().is_none() => return Ok(partition.origin.tenants),
            Ok(Some(_)) | Err(JournalError::NoResponse) => {}
            Ok(None) => return Err(JournalError::Missing(child.name()).into()),
            Err(error) => return Err(error.into()),
        }

        if Instant::now() >= deadline {
            return Err(VerbError::StillSplitting(child.name()));
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::partitions::{Origin, Partition};

    #[test]
    fn only_a_new_partition_needs_the_consent_of_the_operator() {
        let whole = Partition { journal: String::new(), origin: Origin::default(), is_purged: true };
        let split = [halve(&Layout([(0, whole)].into()), 0, None).expect("a request")];

        for (response, agrees) in
            [("y\n", true), ("Yes\n", true), ("\n", false), ("no\n", false), ("", false)]
        {
            assert_eq!(confirm(&split, response.as_bytes()).is_ok(), agrees, "{response:?}");
        }
        assert!(confirm(&[Step::Exists(1)], io::empty()).is_ok());
    }

    #[test]
    fn a_repeated_split_does_not_split_again() {
        let partition = |origin, is_purged| Partition { journal: String::new(), origin, is_purged };
        let mut layout = Layout([(0, partition(Origin::default(), true))].into());
        let Ok(Step::Request(first)) = halve(&layout, 0, None) else {
            panic!("the first split needs no number")
        };

        layout.0.insert(1, partition(first.origin(), false));
        assert_eq!(halve(&layout, 0, None).ok(), Some(Step::Exists(1)));

        layout.0.insert(1, partition(first.origin(), true));
        assert!(halve(&layout, 0, None).is_err_and(|error| error.to_string().ends_with("--into 2")));
        assert_eq!(halve(&layout, 0, Some(1)).ok(), Some(Step::Exists(1)));
        assert!(matches!(halve(&layout, 0, Some(2)), Ok(Step::Request(Request { child: 2, .. }))));
        assert!(halve(&layout, 0, Some(3)).is_err());
    }
}
