//! Differential tests: a real `nats-server` and ours run the same random script, and must send the same messages.
//!
//! ```text
//!  seed ─► script ─► operation ─► ours: all messages ──────┐
//!                        │                                 ├─ equal? ─► next operation
//!                        └──────► real: the same number ───┘    └ no: replay, shrink, report
//! ```
//!
//! Our server completes an operation before it reads the next one. The real server uses many threads, so the test waits
//! until it has sent the same number of messages, and repeats read-only requests until the responses are equal. A difference
//! counts only if a second run of the script shows it again.
//!
//! - Scripts do not depend on time: no ack wait, maximum age or duplicate window expires during a script.
//! - Values that [`mask`] replaces are not compared. The known differences in [`deliberate`] are ignored.

mod configs;
mod deliberate;
mod draw;
mod mask;
mod operation;
mod script;
mod shrink;
mod side;
mod signature;

use crate::servers;
use cloudlysis_testkit::{env_number, note};
use operation::Operation;
use side::{Outcome, Side, inbox};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::{Duration, Instant};

/// The number of operations in a script.
const LENGTH: usize = 60;
/// How often the outcomes are compared, while the real server may still send messages.
const SETTLE_ATTEMPTS: usize = 30;
/// The time between two comparisons.
const SETTLE_PAUSE: Duration = Duration::from_millis(10);

/// The ports of the two servers.
#[derive(Clone, Copy, Debug)]
struct Ports {
    ours: u16,
    real: u16,
}

/// The settings of a test run.
#[derive(Clone, Copy, Debug)]
struct RunSettings {
    seed: u64,
    time_limit: Duration,
    scripts: u64,
    /// The test stops after this number of differences.
    differences_max: usize,
}

/// The results of a test run.
#[derive(Clone, Debug, Default)]
struct Report {
    scripts: u64,
    operations: usize,
    /// Differences that a second run of the script did not show.
    not_reproduced: usize,
    /// Scripts with a difference that has the signature of an earlier one.
    known: usize,
    /// Descriptions: the shrunk script, and the messages that differ.
    differences: Vec<String>,
}

/// The first difference in a script.
#[derive(Debug)]
struct Difference {
    at: usize,
    signature: String,
    ours: Outcome,
    real: Outcome,
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn random_scripts_get_the_same_responses_from_both_servers() {
    let dir = tempfile::tempdir().expect("a directory");
    let real = servers::original(dir.path()).await;
    let ours = servers::ours(dir.path()).await;
    let plan = RunSettings {
        seed: env_number("CONFORMANCE_SEED", 1),
        time_limit: Duration::from_secs(env_number("CONFORMANCE_SECONDS", 45)),
        scripts: env_number("CONFORMANCE_SCRIPTS", 150),
        differences_max: env_number("CONFORMANCE_DIFFERENCES", 1),
    };

    let report = run(Ports { ours: ours.port(), real: real.port() }, plan).await;
    note(&format!(
        "{} scripts from seed {}, {} operations, {} differences not reproduced, {} of a known kind",
        report.scripts, plan.seed, report.operations, report.not_reproduced, report.known
    ));
    assert!(report.differences.is_empty(), "{}", report.differences.join("\n"));
}

/// Runs random scripts until a limit of the plan is reached.
async fn run(ports: Ports, plan: RunSettings) -> Report {
    let mut report = Report::default();
    let mut known = BTreeSet::new();
    let started = Instant::now();
    for number in 0..plan.scripts {
        if started.elapsed() > plan.time_limit || report.differences.len() >= plan.differences_max {
            break;
        }

        let seed = plan.seed + number;
        let script = script::generate(seed, LENGTH);
        let (done, difference) = run_script(ports, &script).await;
        report.scripts += 1;
        report.operations += done;

        let Some(difference) = difference else { continue };
        if known.contains(&difference.signature) {
            report.known += 1;
            continue;
        }

        let signature = difference.signature.clone();
        let is_same = async |script: &[Operation]| {
            run_script(ports, script).await.1.is_some_and(|difference| difference.signature == signature)
        };
        let prefix = &script[..=difference.at];
        if !is_same(prefix).await {
            report.not_reproduced += 1;
            continue;
        }

        let shrunk = shrink::shrink(prefix.to_vec(), is_same).await;
        let difference = run_script(ports, &shrunk).await.1.unwrap_or(difference);
        known.insert(signature);
        report.differences.push(describe(seed, &shrunk, &difference));
    }
    report
}

/// Runs a script on both servers until they differ. Returns the number of compared operations.
async fn run_script(ports: Ports, script: &[Operation]) -> (usize, Option<Difference>) {
    let mut ours = Side::connect(ports.ours).await;
    let mut real = Side::connect(ports.real).await;

    for (at, operation) in script.iter().enumerate() {
        let our_messages = ours.run(at, operation).await;
        let mut real_messages = real.run_and_receive(at, operation, our_messages.len()).await;
        let our_outcome = ours.outcome(&our_messages);
        let mut real_outcome = real.outcome(&real_messages);

        for _ in 0..SETTLE_ATTEMPTS {
            if deliberate::equal(&script[..=at], &our_outcome, &real_outcome) {
                break;
            }
            if operation.is_read_only() {
                real_messages.retain(|message| message.subject != inbox(at));
                real_messages.extend(real.run_and_receive(at, operation, 1).await);
            }
            real_messages.extend(real.receive_for(SETTLE_PAUSE).await);
            real_outcome = real.outcome(&real_messages);
        }

        if deliberate::has_old_messages(operation, &real_outcome) {
            return (at, None);
        }
        if !deliberate::equal(&script[..=at], &our_outcome, &real_outcome) {
            let signature = signature::signature(operation, &our_outcome, &real_outcome);
            return (at, Some(Difference { at, signature, ours: our_outcome, real: real_outcome }));
        }
        if deliberate::ends_script(&script[..=at]) {
            return (at + 1, None);
        }
    }
    (script.len(), None)
}

fn describe(seed: u64, script: &[Operation], difference: &Difference) -> String {
    let mut text = format!("seed {seed}, {}:\n", difference.signature);
    let mut write_line = |line: &str| writeln!(text, "{line}").expect("writing to a string");
    for (at, operation) in script.iter().enumerate() {
        write_line(&format!("  {at}. {operation}"));
    }

    let subjects: BTreeSet<&String> = difference.ours.keys().chain(difference.real.keys()).collect();
    for subject in subjects {
        let ours = difference.ours.get(subject);
        let real = difference.real.get(subject);
        if ours != real {
            write_line(&format!("  on {subject}"));
            for (server, lines) in [("ours", ours), ("real", real)] {
                for line in lines.into_iter().flatten() {
                    write_line(&format!("    {server}: {line}"));
                }
            }
        }
    }
    text
}
