//! Uses manifests when they are saved, and prints what has changed, and what a plan would say about it.

use crate::verbs::deploy::report;
use crate::verbs::{print, print_error};
use cloudlysis_backends::admin::deployments::{Deployments, Work};
use cloudlysis_backends::admin::messages::versions::Planned;
use cloudlysis_backends::admin::reload::{Change, Difference, ReloadError, Reloader};
use cloudlysis_core::manifest::StoredApp;
use cloudlysis_core::plan::{Plan, Section, Severity};
use cloudlysis_process::admin_error::AdminError;
use cloudlysis_process::application::watch::{TooManyFiles, Watch};
use std::convert::Infallible;
use std::pin::pin;
use std::time::{Duration, Instant};

/// If a reload takes longer, `dev` prints the reason.
const SOON: Duration = Duration::from_secs(1);

pub(super) struct Plans {
    pub(super) deployments: Deployments,
    pub(super) work: Work,
}

impl Plans {
    fn active(&self) -> StoredApp {
        self.work.versions.latest().stored()
    }

    async fn make(&self, before: &StoredApp) -> Result<Plan, AdminError> {
        let work = self.work.for_plan(self.active()).await?;
        loop {
            match self.deployments.plan_from(before.clone(), self.active(), work.clone()).await? {
                Planned::Planned(plan) | Planned::Active { plan, .. } => return Ok(plan),
                Planned::Indexing { .. } => {}
            }
        }
    }

    /// Prints the errors and the warnings of the change that was just made. The reload has logged those of the manifests.
    async fn print(&self, before: &StoredApp) {
        let mut findings = match self.make(before).await {
            Ok(plan) => plan.findings,
            Err(error) => return tracing::warn!(%error, "the change was not planned"),
        };

        findings.retain(|finding| match finding.severity {
            Severity::Error => true,
            Severity::Warning => finding.section != Section::Manifests,
            Severity::Note => false,
        });
        if !findings.is_empty() {
            print(&format!("a plan for this change finds:\n{}", report::lines_of(&findings).join("\n")));
        }
    }
}

/// Uses the manifests whenever they are saved. Ends if they are not watched.
pub(super) async fn follow(
    watch: Option<Result<Watch, TooManyFiles>>,
    reloader: Option<Reloader>,
    plans: Plans,
) {
    let (Some(watch), Some(reloader)) = (watch, reloader) else { return };
    let Err(error) = use_saved(watch, &reloader, &plans).await;
    print(&format!("{error}: changes are not noticed; use `cloudlysis node reload`"));
}

/// Reloads after every change, and prints the result. It only returns if the folder has too many files to watch.
async fn use_saved(
    watch: Result<Watch, TooManyFiles>,
    reloader: &Reloader,
    plans: &Plans,
) -> Result<Infallible, TooManyFiles> {
    let mut watch = watch?;
    loop {
        watch.changed().await?;

        let started = Instant::now();
        let before = plans.active();
        let mut reload = pin!(reloader.use_saved());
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
                plans.print(&before).await;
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
