//! What the roles of an application can allow, and what none of them allows.

use super::{App, ScheduleTarget, Subject, Trigger, WorkKind};
use crate::access::role::{Messages, Targets};
use crate::cel::Type;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::Name;
use std::collections::{BTreeMap, BTreeSet};

/// The names that a role can refer to.
pub(super) fn targets(app: &App) -> Targets<'_> {
    let views = app.projections.iter();
    let views = views
        .map(|(name, view)| (name.as_str(), (&view.nested_row, app.types.of(&Subject::Row(name.clone())))));
    Targets {
        commands: commands(app),
        signals: signals(app),
        views: views.collect_tree(),
        jobs: app.jobs().map(|effect| effect.name.as_str()).collect(),
        without_results: app
            .sagas
            .values()
            .filter(|saga| saga.starts_on.is_empty())
            .map(|saga| saga.name.as_str())
            .collect(),
    }
}

fn commands(app: &App) -> Messages<'_> {
    let aggregates = app.aggregates.iter();
    aggregates
        .map(|(name, def)| (name.as_str(), payloads(app, Subject::Command, name, def.commands.keys())))
        .collect_tree()
}

fn signals(app: &App) -> Messages<'_> {
    let sagas = app.sagas.iter().map(|(name, def)| (name, def.on_event.keys().filter_map(Trigger::signal)));
    sagas.map(|(name, signals)| (name.as_str(), payloads(app, Subject::Signal, name, signals))).collect_tree()
}

/// The types of the payloads of some commands or signals of one receiver.
fn payloads<'a>(
    app: &App,
    subject: fn(Name, Name) -> Subject,
    receiver: &Name,
    names: impl Iterator<Item = &'a Name>,
) -> BTreeMap<&'a str, Type> {
    names.map(|name| (name.as_str(), app.types.of(&subject(receiver.clone(), name.clone())))).collect_tree()
}

impl App {
    /// The commands, signals, views and jobs that no role allows. What sagas, schedules or webhooks send is left out. It is empty
    /// for an application without roles.
    #[must_use]
    pub fn without_role(&self) -> Vec<String> {
        if self.roles.is_empty() {
            return Vec::new();
        }

        let mut reached = BTreeSet::new();
        for (work, _) in self.sagas.values().flat_map(|saga| saga.works.values()) {
            if let WorkKind::Command { aggregate, command } = work {
                reached.insert(format!("command {aggregate}.{command}"));
            }
        }
        for schedule in self.schedules.values() {
            if let ScheduleTarget::Command { aggregate, command, .. } = &schedule.target {
                reached.insert(format!("command {aggregate}.{command}"));
            }
        }

        for case in self.webhooks.values().flat_map(|webhook| &webhook.cases) {
            reached.insert(format!("{} {}.{}", case.kind.as_str(), case.receiver, case.name));
        }

        for role in self.roles.values() {
            reached.extend(role.jobs.keys().map(|effect| format!("job {effect}")));
            reached.extend(role.views.keys().map(|view| format!("view {view}")));
            for (kind, rules) in [("command", &role.commands), ("signal", &role.signals)] {
                for (receiver, rules) in rules {
                    reached.extend(rules.keys().map(|name| format!("{kind} {receiver}.{name}")));
                }
            }
        }
        self.actions().into_iter().filter(|action| !reached.contains(action)).collect()
    }

    /// Everything that clients can request: `command order.place`, `signal checkout.hurry`, `view orders`, `job render`.
    #[must_use]
    pub fn actions(&self) -> Vec<String> {
        let mut all = Vec::new();
        for (kind, messages) in [("command", commands(self)), ("signal", signals(self))] {
            for (receiver, names) in messages {
                all.extend(names.keys().map(|name| format!("{kind} {receiver}.{name}")));
            }
        }
        all.extend(self.projections.keys().map(|view| format!("view {view}")));
        all.extend(self.jobs().map(|effect| format!("job {}", effect.name)));
        all
    }
}
