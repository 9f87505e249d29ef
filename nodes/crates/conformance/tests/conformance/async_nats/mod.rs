//! Runs the tests of the published async-nats package against our `nats-server`.
//!
//! ```text
//!  .ci/async-nats-suite ─► each test, in a process of its own ─► scoreboard
//!                                └ starts our server
//! ```
//!
//! `allowed.txt` lists the tests that may fail, with reasons. If a listed test passes, this test fails, so that the list
//! cannot contain fixed tests. `ASYNC_NATS_TESTS=kv` runs only the tests with `kv` in their name.
//! `ASYNC_NATS_SERVER=PATH` tests another server instead of ours.

mod allowed;
mod run;
mod suite;

use crate::servers::OURS;
use allowed::Allowed;
use cloudlysis_testkit::note;
use run::Verdict;
use std::collections::BTreeMap;
use std::env;

/// This test sleeps for 110 s. It starts first, so that the others run at the same time.
const SLOWEST: &str = "kv::watch_hearbeats_first";

#[test]
#[ignore = "needs the compiled tests of async-nats"]
fn the_tests_of_async_nats_pass() {
    let name_filter = env::var("ASYNC_NATS_TESTS").unwrap_or_default();
    let server = env::var("ASYNC_NATS_SERVER").unwrap_or_else(|_| OURS.to_owned());
    let allowed = Allowed::read();

    let executables = suite::executables();
    let cases = executables.iter().flat_map(run::cases);
    let mut cases: Vec<_> =
        cases.filter(|case| format!("{}::{}", case.file, case.name).contains(&name_filter)).collect();
    cases.sort_by_key(|case| case.name != SLOWEST);
    assert!(!cases.is_empty(), "no test name contains {name_filter:?}");

    let verdicts = run::run(cases, &server, |verdict| {
        if let Some(failure) = &verdict.failure {
            note(&format!("    {} {}: {failure}", verdict.case.file, verdict.case.name));
        }
    });
    note(&scoreboard(&verdicts, &allowed));

    let mut problems: Vec<String> = verdicts.iter().filter_map(|verdict| allowed.problem(verdict)).collect();
    if name_filter.is_empty() {
        problems.extend(allowed.missing_tests(&verdicts));
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// The number of passed and applicable tests for each file.
fn scoreboard(verdicts: &[Verdict], allowed: &Allowed) -> String {
    let mut files: BTreeMap<&str, (usize, usize, usize)> = BTreeMap::new();
    for verdict in verdicts {
        let (passed, applicable, all) = files.entry(&verdict.case.file).or_default();
        *passed += usize::from(verdict.failure.is_none());
        *applicable += usize::from(!allowed.is_not_applicable(verdict));
        *all += 1;
    }
    let mut lines = vec![format!("{:<36} passed / applicable (of)", "tests of async-nats")];
    lines.extend(
        files.iter().map(|(file, (passed, applicable, all))| {
            format!("{file:<36} {passed:>6} / {applicable} ({all})")
        }),
    );
    lines.join("\n")
}
