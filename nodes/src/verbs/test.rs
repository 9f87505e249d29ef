//! `cloudlysis test`: runs the tests in the folder of an application, once or after every change.

use super::output::{print, print_lines};
use super::{VerbError, print_error};
use crate::cli::TestArguments;
use crate::test_report::changes::Snapshot;
use crate::test_report::{json, junit, text};
use crate::test_suite;
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_process::application::ApplicationError;
use serde_json::json;
use std::fs;

pub(super) async fn run(arguments: &TestArguments) -> Result<(), VerbError> {
    let folder = &arguments.application.app_dir;
    if !arguments.watch {
        return run_once(arguments);
    }

    // The snapshot is taken before the first run, so that no change is missed.
    let mut snapshot = Snapshot::of(folder);
    loop {
        // A folder that does not exist will not appear later.
        match run_once(arguments) {
            Err(error @ VerbError::Tests(ApplicationError::Io { .. })) => return Err(error),
            Err(error) => print_error(&error),
            Ok(()) => {}
        }

        let (changed, now) = snapshot.next_change(folder).await;
        snapshot = now;
        if !arguments.json {
            print(&format!("\nchanged: {}", changed.join(", ")));
        }
    }
}

fn run_once(arguments: &TestArguments) -> Result<(), VerbError> {
    let began_at = Clock::default().now().wall;
    let application = &arguments.application;
    let suite = match test_suite::load_tests(&application.app_dir, &application.overrides_for_tests()) {
        Ok(suite) => suite,
        Err(error) => {
            if arguments.json {
                print(&json!({ "ok": false, "faults": error.to_json() }).to_string());
            }
            return Err(VerbError::Tests(error));
        }
    };

    let results = suite.run(arguments.filter.as_deref().unwrap_or_default());

    // There are tests, but `--filter` has selected none.
    if results.is_empty() && !suite.is_empty() {
        return Err(VerbError::NoTestSelected);
    }

    let coverage = suite.coverage();
    if let Some(file) = &arguments.junit {
        fs::write(file, junit::report(&results, began_at))
            .map_err(|source| VerbError::Report { file: file.clone(), source })?;
    }
    if arguments.json {
        print(&json::report(&results, &coverage).to_string());
    } else if results.is_empty() {
        print("there are no tests: write them in tests/*.yaml");
    } else {
        print_lines(&text::report(&results));
        print_lines(&text::coverage(&coverage, arguments.coverage));
    }

    let failed = results.iter().filter(|result| result.failure.is_some()).count();
    if failed > 0 { Err(VerbError::TestsFailed { failed, of: results.len() }) } else { Ok(()) }
}
