//! Prints a plan.

use crate::verbs::print;
use cloudlysis_core::plan::{Finding, Plan, Section, Severity};
use serde::Serialize;

/// The width of the column with the sections.
const INDENT: usize = 11;

#[derive(Serialize)]
pub(super) struct Report {
    /// Whether no finding stops the deployment.
    pub(super) ok: bool,
    /// The version that has the files. `None` if nothing was deployed.
    pub(super) version: Option<u32>,
    pub(super) rollback_to: Option<u32>,
    #[serde(flatten)]
    pub(super) plan: Plan,
    /// The processes that have not responded.
    pub(super) absent: Vec<String>,
}

impl Report {
    pub(super) fn print(&self, as_json: bool) {
        print(&if as_json { serde_json::json!(self).to_string() } else { self.lines().join("\n") });
    }

    fn lines(&self) -> Vec<String> {
        let Self { ok, version, rollback_to, plan, absent } = self;
        if *version == Some(plan.from_version) {
            return vec!["nothing has changed".to_owned()];
        }

        let from = if plan.from_version == 0 {
            "no version".to_owned()
        } else {
            format!("version {}", plan.from_version)
        };
        let to = version.unwrap_or(plan.from_version + 1);
        let origin =
            rollback_to.map(|earlier| format!(", with the files of version {earlier}")).unwrap_or_default();
        let mut lines = vec![format!("{from} -> version {to}{origin}")];

        lines.extend(under("changes", plan.changes.iter().cloned()));
        lines.extend(lines_of(&plan.findings));
        lines.extend(under(
            "nodes",
            absent.iter().map(|name| format!("{name} does not respond, and was not checked")),
        ));

        let [errors, warnings] =
            [Severity::Error, Severity::Warning].map(|severity| plan.with_severity(severity).count());
        lines.push(format!("{errors} error(s), {warnings} warning(s)"));
        if let Some(earlier) = rollback_to.filter(|_| !ok) {
            lines.push(format!("a rollback cannot change files: if a remedy needs that, change those of version {earlier}, and deploy them"));
        }
        lines
    }
}

/// The findings under the names of their sections.
pub(in crate::verbs) fn lines_of(findings: &[Finding]) -> Vec<String> {
    let sections = findings.chunk_by(|one, next| one.section == next.section);
    sections
        .flat_map(|findings| under(name_of(findings[0].section), findings.iter().flat_map(describe)))
        .collect()
}

fn under(heading: &str, lines: impl Iterator<Item = String>) -> impl Iterator<Item = String> {
    lines
        .enumerate()
        .map(move |(nth, line)| format!("{:<INDENT$}{line}", if nth == 0 { heading } else { "" }))
}

fn describe(Finding { id, severity, message, file, line, count, remedy, .. }: &Finding) -> Vec<String> {
    let kind = match severity {
        Severity::Note => return vec![message.clone()],
        Severity::Warning => "warning",
        Severity::Error => "error",
    };

    let mut lines = vec![format!("{kind} {id}: {message}")];
    lines.extend(file.as_ref().zip(*line).map(|(file, line)| format!("  at:      {file}:{line}")));
    lines.extend(count.map(|count| format!("  count:   {count}")));
    lines.extend(remedy.as_ref().map(|remedy| format!("  remedy:  {remedy}")));
    lines
}

const fn name_of(section: Section) -> &'static str {
    match section {
        Section::Manifests => "manifests",
        Section::Events => "events",
        Section::Views => "views",
        Section::Instances => "instances",
        Section::Effects => "effects",
        Section::Jobs => "jobs",
        Section::Unique => "unique",
        Section::Clients => "clients",
        Section::Unchecked => "unchecked",
        Section::Rollback => "rollback",
    }
}
