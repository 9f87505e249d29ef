//! What the roles of an application can allow, and what none of them allows.

use super::{App, ProjectionDef, ScheduleTarget, Subject, Trigger};
use crate::access::role::{Messages, Targets};
use crate::access::{RowRule, RuleBranch};
use crate::cel::Type;
use crate::query::index::IndexDef;
use crate::query::{Field, SortField};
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

/// What a view lacks to find the rows of one branch of a rule. Each string continues a sentence about the role.
fn missing_indexes(view: &ProjectionDef, rule: &RowRule, branch: &RuleBranch) -> Vec<String> {
    let name = &view.name;
    let fields = Vec::from_iter(branch.fields().cloned());
    if fields.is_empty() && !branch.is_exact {
        return vec![format!(
            "reads all rows of `{name}`: an index can serve only `==` and `in` of its rule"
        )];
    }

    let of_caller = Vec::from_iter(fields.iter().filter(|field| branch.of_caller.contains(field)).cloned());
    let wanted = if of_caller.is_empty() { &fields } else { &of_caller };
    let Some(first) = wanted.first().filter(|_| !fields.contains(&Field::ID)) else { return Vec::new() };

    let fixed_in = |index: &IndexDef| {
        Vec::from_iter(
            index.fields.iter().map(|one| one.field.clone()).take_while(|field| fields.contains(field)),
        )
    };
    let is_hidden = |one: &SortField| {
        !fields.contains(&one.field) && one.field.path().is_some_and(|path| rule.hides(&path.join(".")))
    };
    let usable = view.indexes.values().filter(|index| !index.fields.iter().any(is_hidden));
    let (ordered, with_words): (Vec<_>, Vec<_>) = usable.partition(|index| index.words.is_empty());

    let mut missing = Vec::new();
    if !ordered.into_iter().flat_map(fixed_in).any(|field| wanted.contains(&field)) {
        let index = first.to_string().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        missing.push(format!("reads all rows of `{name}`: add the index `by_{index}: [{first}]`"));
    }

    // The own rows of a caller are usually few enough to search them without an index.
    let serves =
        |index: &&IndexDef| branch.is_exact && fields.iter().all(|field| fixed_in(index).contains(field));
    if of_caller.is_empty() && !with_words.is_empty() && !with_words.iter().any(serves) {
        let list = SortField::list(&Vec::from_iter(fields.iter().cloned().map(SortField::ascending)));
        missing.push(format!(
            "can use no word index of `{name}`: one must begin with all that its rule tests, such as {list}"
        ));
    }
    missing
}

impl App {
    /// The indexes and the rights that the queries of roles lack. A small view works without those indexes.
    #[must_use]
    pub fn advice_for_queries(&self) -> BTreeSet<String> {
        let mut advice = BTreeSet::new();
        for (name, role) in &self.roles {
            for view in self.projections.values() {
                let Some((_, rule)) = role.views.get(view.name.as_str()) else { continue };

                let branches = rule.branches(None).into_iter().filter(|_| rule.allows_lists);
                let mut own =
                    Vec::from_iter(branches.flat_map(|branch| missing_indexes(view, rule, &branch)));
                for (field, other) in view
                    .references
                    .iter()
                    .filter(|(field, other)| !rule.hides(field) && !role.views.contains_key(other.as_str()))
                {
                    own.push(format!(
                        "needs `{other}: {{ list: false }}` under `views` only if it queries `{}` with `include={field}`",
                        view.name
                    ));
                }
                advice.extend(own.iter().map(|rest| format!("the role `{name}` {rest}")));
            }
        }
        advice
    }

    /// The commands, signals, views and jobs that no role allows. What sagas, schedules or webhooks send is left out. It is empty
    /// for an application without roles.
    #[must_use]
    pub fn without_role(&self) -> Vec<String> {
        if self.roles.is_empty() {
            return Vec::new();
        }

        let mut reached = BTreeSet::new();
        for (work, _) in self.sagas.values().flat_map(|saga| saga.works.values()) {
            if let Some((aggregate, command)) = work.command() {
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
