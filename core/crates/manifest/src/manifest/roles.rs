//! What the roles of an application can allow, and what none of them allows.

use super::{App, ScheduleTarget, Trigger, WorkKind};
use crate::access::role::{Messages, Targets};
use cloudlysis_machine::wire::id::Name;
use std::collections::BTreeSet;

/// The names that a role can refer to.
pub(super) fn targets(app: &App) -> Targets<'_> {
    let views = app.projections.iter().map(|(name, view)| (name.as_str(), &view.nested_row)).collect();
    Targets { commands: commands(app), signals: signals(app), views }
}

fn commands(app: &App) -> Messages<'_> {
    app.aggregates
        .iter()
        .map(|(name, def)| (name.as_str(), def.commands.keys().map(Name::as_str).collect()))
        .collect()
}

fn signals(app: &App) -> Messages<'_> {
    fn signal(trigger: &Trigger) -> Option<&str> {
        if let Trigger::Signal { signal } = trigger { Some(signal.as_str()) } else { None }
    }
    app.sagas
        .iter()
        .map(|(name, def)| (name.as_str(), def.on_event.keys().filter_map(signal).collect()))
        .collect()
}

impl App {
    /// The commands, signals and views that no role allows. Commands that sagas or schedules send are left out. It is empty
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

        for role in self.roles.values() {
            reached.extend(role.views.keys().map(|view| format!("view {view}")));
            for (kind, rules) in [("command", &role.commands), ("signal", &role.signals)] {
                for (receiver, rules) in rules {
                    reached.extend(rules.keys().map(|name| format!("{kind} {receiver}.{name}")));
                }
            }
        }
        self.actions().into_iter().filter(|action| !reached.contains(action)).collect()
    }

    /// Everything that clients can request: `command order.place`, `signal checkout.hurry`, `view orders`.
    #[must_use]
    pub fn actions(&self) -> Vec<String> {
        let mut all = Vec::new();
        for (kind, messages) in [("command", commands(self)), ("signal", signals(self))] {
            for (receiver, names) in messages {
                all.extend(names.iter().map(|name| format!("{kind} {receiver}.{name}")));
            }
        }
        all.extend(self.projections.keys().map(|view| format!("view {view}")));
        all
    }
}
