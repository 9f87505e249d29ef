//! Deploys the folder when it is saved, and prints what has changed.

use crate::verbs::deploy::report;
use crate::verbs::{print, print_error};
use cloudlysis_backends::admin::reload::{Change, Difference, ReloadError};
use cloudlysis_core::plan::Finding;
use cloudlysis_process::application::watch::{TooManyFiles, Watch};
use cloudlysis_serve::folder::Folder;
use std::convert::Infallible;
use std::pin::pin;
use std::time::{Duration, Instant};

/// If a reload takes longer, `dev` prints the reason.
const SOON: Duration = Duration::from_secs(1);

pub(super) fn print_findings(findings: &[Finding]) {
    if !findings.is_empty() {
        print(&format!("a plan for this change finds:\n{}", report::lines_of(findings).join("\n")));
    }
}

/// Uses the manifests whenever they are saved. Ends if they are not watched.
pub(super) async fn follow(watch: Option<Result<Watch, TooManyFiles>>, folder: Option<&Folder>) {
    let (Some(watch), Some(folder)) = (watch, folder) else { return };
    let Err(error) = use_saved(watch, folder).await;
    print(&format!("{error}: changes are not noticed; use `cloudlysis node reload`"));
}

/// Reloads after every change, and prints the result. It only returns if the folder has too many files to watch.
async fn use_saved(watch: Result<Watch, TooManyFiles>, folder: &Folder) -> Result<Infallible, TooManyFiles> {
    let mut watch = watch?;
    loop {
        watch.changed().await?;

        let started = Instant::now();
        let mut reload = pin!(folder.use_saved());
        let result = match tokio::time::timeout(SOON, &mut reload).await {
            Ok(result) => result,
            Err(_) => {
                print("the manifests were saved: waiting for the responses to requests in flight");
                reload.await
            }
        };

        match result {
            Ok(report) if report.changed.is_empty() => {
                print("not changed: the saved manifests mean the same as before");
            }
            Ok(report) => {
                let changes: Vec<String> = report.changed.iter().map(describe).collect();
                print(&format!(
                    "changed: {} in {:.1} s",
                    changes.join(", "),
                    started.elapsed().as_secs_f64()
                ));
            }
            Err(error) => {
                match &error {
                    ReloadError::Manifests(diagnostics) => print_error(diagnostics),
                    ReloadError::Refused(refusal) => print_error(refusal),
                }
                print("not changed: the application continues with the previous manifests");
            }
        }
    }
}

fn describe(Change { kind, name, change }: &Change) -> String {
    let note = match change {
        Difference::Added => " (new)",
        Difference::Removed => " (removed)",
        Difference::Changed => "",
    };
    format!("{kind} {name}{note}")
}
