//! Saga instances that wait for an unusual cause, as the metrics of the runners count them.

use super::facts::{Facts, Node};
use super::{Finding, Severity};
use cloudlysis_core::saga::queries::WaitCause;
use std::collections::BTreeMap;

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    facts.nodes.iter().flat_map(of_node).collect()
}

/// `None` if the cause is no finding. Single calls and commands fail now and then, and an operator knows of a pause.
const fn severity(cause: WaitCause) -> Option<Severity> {
    match cause {
        WaitCause::CommandDenied => Some(Severity::Error),
        WaitCause::DeadLetter
        | WaitCause::NotRebuilt
        | WaitCause::Recovery
        | WaitCause::Stuck
        | WaitCause::ParkedEffect
        | WaitCause::EffectUnauthorized
        | WaitCause::CircuitOpen => Some(Severity::Warning),
        WaitCause::BrokerUnavailable
        | WaitCause::CommandFailing
        | WaitCause::EffectFailing
        | WaitCause::Paused
        | WaitCause::TimerOverdue
        | WaitCause::Throttled
        | WaitCause::NoWorker
        | WaitCause::InProgress
        | WaitCause::ChildSaga
        | WaitCause::Timer
        | WaitCause::Message => None,
    }
}

fn of_node(node: &Node) -> Vec<Finding> {
    // The partitions of a runner are added up.
    let mut counts = BTreeMap::<(WaitCause, String), u64>::new();
    for series in &node.gauges {
        if series.name == "saga_waiting_instances"
            && series.value > 0.0
            && let Some(cause) = series.labels.get("cause").and_then(|name| WaitCause::parse(name))
            && let Some(saga) = series.labels.get("saga").cloned()
        {
            *counts.entry((cause, saga)).or_default() += series.value as u64;
        }
    }

    let finding = |((cause, saga), count): ((WaitCause, String), u64)| {
        Some(Finding {
            severity: severity(cause)?,
            check: "sagas",
            subject: node.name.clone(),
            problem: format!("{count} instance(s) of saga {saga} wait ({cause}): {}", cause.description()),
            advice: format!("{} `cloudlysis saga causes` has the details.", cause.advice()?),
        })
    };
    counts.into_iter().filter_map(finding).collect()
}
