//! The versions of an application that follow each other in the worlds of a simulation.
//!
//! Each is a simulation with a number, from 1. Its guards for open work depend on its plan, so each world adds its own.
//!
//! Limit: [`DEPLOYMENTS_MAX`].

use super::format::{Rule, When};
use super::{Simulation, Totals};
use cloudlysis_core::CollectTree;
use cloudlysis_core::manifest::{App, Deployment};
use cloudlysis_core::plan::Plan;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most folders that are deployed in one world. Each adds the requests of its clients.
pub const DEPLOYMENTS_MAX: usize = 8;

impl Simulation {
    /// The same, with the folder that stories name when it is deployed.
    #[must_use]
    pub fn in_folder(self, folder: String) -> Self {
        Self { folder: Some(folder), ..self }
    }

    /// The same simulation, in whose worlds `next` is deployed after its last version, and then perhaps rolled back.
    /// The rules and the services of each version apply while it is active. The clients of all go on sending.
    #[must_use]
    pub fn deploying(&self, next: &Self, rolls_back: bool) -> Self {
        if let Some(second) = &self.next {
            return Self { next: Some(Arc::new(second.deploying(next, rolls_back))), ..self.clone() };
        }

        let last = if self.app.version() == 0 { self.as_first_version() } else { self.clone() };
        let mut added = next.as_version_after(&last);
        if rolls_back {
            added.next = Some(Arc::new(Self { is_rollback: true, ..last.as_version_after(&added) }));
        }
        Self { next: Some(Arc::new(added)), ..last }
    }

    fn as_first_version(&self) -> Self {
        self.deployed(Plan::default().deployment(&self.app, &self.app, 1))
    }

    /// The services and the allowances of the version before it still apply to the work that has begun.
    fn as_version_after(&self, before: &Self) -> Self {
        let mut services = before.services.clone();
        services.extend(self.services.clone());

        Self {
            services,
            allowed: self.allowed.or(&before.allowed),
            tenants: before.tenants.clone(),
            at: before.at,
            is_rollback: false,
            ..self.deployed(Deployment { version: before.app.version() + 1, ..Deployment::default() })
        }
    }

    fn deployed(&self, deployment: Deployment) -> Self {
        Self { app: Arc::new(App::clone(&self.app).deployed(deployment)), ..self.clone() }
    }

    /// This version, and those that follow it.
    pub(super) fn versions(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |version| version.next.as_deref())
    }

    /// Whether any version has a file with rules.
    #[must_use]
    pub fn has_file(&self) -> bool {
        self.versions().any(|version| version.file.is_some())
    }

    /// One line for each rule that no world has evaluated in any version.
    pub(super) fn unchecked_rules(&self, totals: &Totals) -> Vec<String> {
        let all = self
            .versions()
            .flat_map(|version| version.rules.iter().enumerate().map(move |rule| (version, rule)));
        let (checked, unchecked): (Vec<_>, Vec<_>) =
            all.partition(|(version, (at, _))| totals.rules.contains(&(version.app.version(), *at)));
        let mut titles: BTreeSet<&str> =
            checked.iter().map(|(_, (_, rule))| rule.title.as_str()).collect_tree();

        let mut lines = Vec::new();
        for (version, (_, Rule { when, title, location, .. })) in unchecked.into_iter().rev() {
            if !titles.insert(title) {
                continue;
            }
            lines.push(if *when == When::Eventually && version.next.is_some() {
                let version = version.version_text();
                format!("{location} of {version}: `{title}` was not checked, because the last version does not have it")
            } else {
                format!("{location}: there was nothing to check for `{title}`")
            });
        }
        lines.reverse();
        lines
    }

    /// `version 2 (./v2)`
    pub(super) fn version_text(&self) -> String {
        let folder = self.folder.as_ref().map(|folder| format!(" ({folder})")).unwrap_or_default();
        format!("version {}{folder}", self.app.version())
    }
}
