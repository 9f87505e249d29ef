//! `cloudlysis aggregate erase`: erases an aggregate, waits for the nodes, and lists what is left.
//!
//! The nodes do the work by themselves. If the verb is interrupted, run it again to see the result.

use crate::cli::EraseAggregate;
use crate::verbs::request::{RequestError, call, for_each};
use crate::verbs::{VerbError, print};
use cloudlysis_backends::admin::messages::aggregates::{
    ErasureProgress, ErasureRemains, HoldingInstance, ReasonBody,
};
use cloudlysis_backends::admin::messages::dead_letters::{KeysPage, KeysQuery};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::dead_letters::BlockedKey;
use cloudlysis_core::wire::id::EntityId;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const POLL_EVERY: Duration = Duration::from_millis(500);

/// Places that may contain data of an aggregate after its erasure.
const REMAINING_DATA: [&str; 8] = [
    "views and aggregates that have copied it: `cloudlysis validate` names those of personal fields",
    "sagas with a truncated history, if its events are only in the gap of that history",
    "backups: after a restore, repeat this command",
    "mirrors in a second region, until `cloudlysis stream mirror` is repeated there",
    "free space in the files of nodes, until their next start",
    "the Raft log of NATS servers, and the files of one that stopped during the deletion",
    "signals, effects and results in the workflow streams, until they expire",
    "logs, and the data of other services",
];

/// What the nodes say. `None` stands for a node that is not behind `--node`, or that the caller may not ask.
struct Report {
    progress: ErasureProgress,
    runner: Option<ErasureRemains>,
    /// The keys under which `erased` is a dead letter of a view.
    blocked_views: Option<Vec<String>>,
}

pub(super) async fn run(arguments: &EraseAggregate) -> Result<(), VerbError> {
    let EraseAggregate { node, kind, id, .. } = arguments;
    EntityId::parse(id).map_err(|error| VerbError::Argument(format!("ID: {error}")))?;
    let deadline = Instant::now() + Duration::from_secs(arguments.wait);

    let first = erase(arguments, deadline).await?;
    let changed = first.changed;
    let mut report = Report::after(first, arguments).await?;
    while !report.is_finished() && Instant::now() < deadline {
        tokio::time::sleep(POLL_EVERY).await;
        report = Report::after(erase(arguments, deadline).await?, arguments).await?;
    }

    if node.json {
        print(&report.to_json(changed).to_string());
    } else {
        print(&format!("{kind} {id} {} erased", if changed { "is" } else { "was already" }));
        report.print();
    }

    if report.blocked_views.as_ref().is_some_and(|keys| !keys.is_empty()) {
        return Err(VerbError::ErasureBlocked);
    }
    if report.is_finished() { Ok(()) } else { Err(VerbError::StillErasing) }
}

/// Sends the request until its outcome is known. It is unknown if the node clears its cache of the aggregate just then.
async fn erase(arguments: &EraseAggregate, deadline: Instant) -> Result<ErasureProgress, RequestError> {
    let EraseAggregate { node, kind, id, reason, .. } = arguments;
    let body = ReasonBody { reason: reason.clone() };

    loop {
        match call(node, Operation::AggregateErase, &[kind, id], &body).await {
            Err(RequestError::Refused { code, .. })
                if code == "outcome_unknown" && Instant::now() < deadline =>
            {
                tokio::time::sleep(POLL_EVERY).await;
            }
            response => return response?.read(),
        }
    }
}

async fn remains_at_runner(arguments: &EraseAggregate) -> Result<ErasureRemains, RequestError> {
    let EraseAggregate { node, kind, id, .. } = arguments;
    match call(node, Operation::AggregateRemains, &[kind, id], &()).await {
        // A runner that is away has not finished.
        Err(RequestError::Refused { status: 503 | 504, .. }) => {
            Ok(ErasureRemains { is_searching: true, instances: Vec::new() })
        }
        response => response?.read(),
    }
}

async fn blocked_views(arguments: &EraseAggregate, subject: &str) -> Result<Vec<String>, RequestError> {
    let suffix = format!(":{subject}");
    let mut keys = Vec::new();
    let query = |after| KeysQuery { group: None, after, limit: None };
    let collect = |blocked: BlockedKey| {
        keys.extend(blocked.key.ends_with(&suffix).then_some(blocked.key));
        Ok(())
    };
    for_each::<KeysPage<BlockedKey>, _>(&arguments.node, Operation::DlqList, &["projection"], query, collect)
        .await?;
    Ok(keys)
}

/// `None` if the node refuses the request, because it cannot serve it or the caller lacks the right.
fn if_served<T>(result: Result<T, RequestError>) -> Result<Option<T>, RequestError> {
    match result {
        Err(RequestError::Refused { .. }) => Ok(None),
        result => result.map(Some),
    }
}

impl Report {
    /// Asks the other nodes. The events are deleted only after these have read `erased`, so they come second.
    async fn after(progress: ErasureProgress, arguments: &EraseAggregate) -> Result<Self, RequestError> {
        let runner = if_served(remains_at_runner(arguments).await)?;
        let blocked_views = if_served(blocked_views(arguments, &progress.subject).await)?;
        Ok(Self { progress, runner, blocked_views })
    }

    fn is_finished(&self) -> bool {
        self.progress.messages_left == 0 && self.runner.as_ref().is_none_or(|runner| !runner.is_searching)
    }

    fn to_json(&self, changed: bool) -> Value {
        json!({
            "changed": changed,
            "stream_seq": self.progress.stream_seq,
            "finished": self.is_finished(),
            "messages_left": self.progress.messages_left,
            "waits_for": self.progress.waits_for,
            "waits_for_replica": self.progress.waits_for_replica,
            "instances": self.runner.as_ref().map(|runner| &runner.instances),
            "blocked_views": self.blocked_views,
            "still_holds": REMAINING_DATA,
        })
    }

    fn print(&self) {
        match self.progress.messages_left {
            0 => print("its earlier events are deleted"),
            left => print(&format!("{left} message(s) are not deleted yet")),
        }
        for consumer in &self.progress.waits_for {
            print(&format!(
                "  consumer {consumer} has not read the erasure: if that lasts, check its node and `cloudlysis view ls`"
            ));
        }
        if self.progress.waits_for_replica {
            print("  a NATS server with a replica of the event stream is away: start it, or replace it");
        }

        match &self.runner {
            Some(ErasureRemains { is_searching: true, .. }) => {
                print("the runner has not searched all its sagas yet")
            }
            Some(ErasureRemains { instances, .. }) => {
                for HoldingInstance { saga, correlation } in instances {
                    print(&format!(
                        "saga {saga} {correlation} keeps its data until it and its calls have finished: see `cloudlysis saga why`"
                    ));
                }
            }
            None => {
                print("sagas were not checked: that needs a runner behind --node, and the right `saga.list`")
            }
        }
        match &self.blocked_views {
            Some(keys) => {
                keys.iter().for_each(|key| print(&format!("a view cannot apply the erasure: {key}")))
            }
            None => print(
                "views were not checked: that needs a running projection node behind --node, and the right `dlq.list`",
            ),
        }

        print("its data may remain in:");
        for place in REMAINING_DATA {
            print(&format!("  {place}"));
        }
    }
}
