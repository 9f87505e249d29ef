//! Finds what an earlier definition of a saga omits, although the next version relies on it. No field changes its meaning then.
//!
//! | the next version | an open instance |
//! |---|---|
//! | follows a new event that corrects an amount | ignores the event, and pays the earlier amount |
//! | ends for a new event, such as a cancellation | ignores the event, and pays |
//! | sends an optional field, which the command uses instead of its state | does not send it, so the command uses the default |
//! | deducts a fee in a step, and in the command that books it | pays the whole amount, while the command books less |
//! | caps an amount by a new field of a later event | ignores the field, and pays the whole amount |

use super::inputs::rewritten_fields;
use super::{Flow, Place, Reach};
use crate::manifest::types::{ProgramName, Subject};
use crate::manifest::{App, SagaDef, Trigger, WorkKind};
use cloudlysis_machine::wire::id::Name;
use std::collections::BTreeSet;

/// An event that is new, or has a new command, and that only the successor of a definition follows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IgnoredEvent {
    pub trigger: Trigger,
    /// A field of the state that the successor sets for this event, and that the earlier definition uses.
    pub stale_field: Option<String>,
    /// The successor can end for this event, so the earlier definition would carry out work that is no longer wanted.
    pub is_end: bool,
}

/// A field of a command that only the successor of a definition sends, and that replaces another input of an event.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OmittedField {
    pub step: Name,
    pub command: Subject,
    pub field: String,
}

impl App {
    /// `def` is a definition that can have instances in this application.
    #[must_use]
    pub fn ignored_events(&self, def: &SagaDef, successor: &SagaDef, next: &Self) -> Vec<IgnoredEvent> {
        let is_ignored = |trigger: &&Trigger| {
            let Trigger::Event { aggregate, event } = trigger else { return false };
            let is_followed = |own: &(Name, Name)| {
                let renamed = next.aggregates.get(&own.0).and_then(|def| def.event(&own.1));
                own.0 == *aggregate && renamed.is_some_and(|(name, _)| name == event)
            };

            def.aggregates().contains(aggregate)
                && !def.correlate.keys().any(is_followed)
                && self.has_new_writer(next, successor, aggregate, event)
        };
        let triggers = successor.on_event.keys().filter(|trigger| !successor.is_started_by(trigger));

        let ignored = |trigger: &Trigger| IgnoredEvent {
            trigger: trigger.clone(),
            stale_field: stale_field(&self.today.flow.with_saga(def), &next.today.flow, &def.name, trigger),
            is_end: successor.on_event[trigger]
                .as_written()
                .is_none_or(|program| program.has_section("complete") || program.has_section("compensate")),
        };
        triggers.filter(is_ignored).map(ignored).collect()
    }

    /// A command that `saga` sends does not count: it concerns only the instances that have this step.
    fn has_new_writer(&self, next: &Self, saga: &SagaDef, aggregate: &Name, event: &Name) -> bool {
        let Some((before, after)) = self.aggregates.get(aggregate).zip(next.aggregates.get(aggregate)) else {
            return false;
        };
        let is_step = |command: &Name| {
            let kind = WorkKind::Command { aggregate: aggregate.clone(), command: command.clone() };
            saga.steps().any(|(_, own)| *own == kind)
        };
        after.writers_of(event).difference(&before.writers_of(event)).any(|command| !is_step(command))
    }

    /// `def` is a definition that can have instances in this application.
    #[must_use]
    pub fn omitted_fields(&self, def: &SagaDef, next: &Self) -> Vec<OmittedField> {
        let own = self.flow_with_names_of(next);
        let flows = [&*own, &*next.today.flow];
        let with_def = self.today.flow.with_saga(def);

        let mut omitted = Vec::new();
        for (step, kind) in def.steps() {
            let WorkKind::Command { aggregate, command } = kind else { continue };
            let command = Subject::Command(aggregate.clone(), command.clone());
            let payload = Place::Step(def.name.clone(), step.clone());

            for field in &flows[1].written_fields(&payload) - &with_def.written_fields(&payload) {
                if replaces_an_input(flows, &command, field) {
                    omitted.push(OmittedField {
                        step: step.clone(),
                        command: command.clone(),
                        field: field.to_owned(),
                    });
                }
            }
        }
        omitted
    }

    /// Whether the next version writes the payload of a step in another way, and its effect may read that in another way. An effect
    /// that passes a field on can give it another meaning too, for example with another URL.
    #[must_use]
    pub fn is_reread(&self, def: &SagaDef, step: &Name, next: &Self) -> bool {
        let Some(effect) = def.effect_of(step) else { return false };
        let Some((own, after)) = def.pin.effects.get(effect).zip(next.effects.get(effect)) else {
            return false;
        };

        // The pin follows the effect already, so it does not show whether that was another one.
        let is_active = self.sagas.get(&def.name).is_some_and(|active| active.hash == def.hash);
        let may_be_another = !is_active || self.has_other_effect(effect, next);

        let next_writers = next.sagas.get(&def.name).and_then(|saga| saga.pin.fingerprints.steps.get(step));
        def.pin.fingerprints.steps.get(step) != next_writers
            && (own.reading != after.reading() || (may_be_another && self.rewrites_payload(def, step, next)))
    }

    /// Whether an effect changes, and so does a field that a saga sends to it.
    #[must_use]
    pub fn changes_with_payload(&self, effect: &Name, next: &Self) -> bool {
        let is_rewritten = |def: &SagaDef, step: &Name| {
            def.effect_of(step) == Some(effect) && self.rewrites_payload(def, step, next)
        };
        self.has_other_effect(effect, next)
            && self.sagas.values().any(|def| def.steps().any(|(step, _)| is_rewritten(def, step)))
    }

    fn has_other_effect(&self, effect: &Name, next: &Self) -> bool {
        self.effects
            .get(effect)
            .zip(next.effects.get(effect))
            .is_some_and(|(own, after)| !own.has_request_of(after))
    }

    fn rewrites_payload(&self, def: &SagaDef, step: &Name, next: &Self) -> bool {
        let payload = Place::Step(def.name.clone(), step.clone());
        !rewritten_fields([&self.today.flow.with_saga(def), &next.today.flow], &payload).is_empty()
    }

    /// The steps of `def` that change together with an event which can come after its start, each with that event. The two may
    /// compute one amount side by side, which no flow shows.
    #[must_use]
    pub fn steps_changing_with_events(&self, def: &SagaDef, next: &Self) -> BTreeSet<(Name, Subject)> {
        let own = self.flow_with_names_of(next);
        let flows = [&*own, &*next.today.flow];
        let with_def = self.today.flow.with_saga(def);

        let aggregates = def.source_types();
        let is_later = |place: &&Place| {
            let Place::Of(Subject::Event(aggregate, event)) = place else { return false };
            let is_start = def.trigger(aggregate, event).is_some_and(|(key, _)| def.starts_on.contains(key));
            aggregates.contains(aggregate) && !is_start
        };

        let mut found = BTreeSet::new();
        for event in own.by_target.keys().filter(is_later) {
            let is_rewritten = !rewritten_fields(flows, event).is_empty();
            let added = &flows[1].written_fields(event) - &own.written_fields(event);
            if !is_rewritten && added.is_empty() {
                continue;
            }

            for (step, _) in def.steps() {
                let payload = Place::Step(def.name.clone(), step.clone());
                let sagas = [&with_def, flows[1]];
                let has_changed = (is_rewritten && !rewritten_fields(sagas, &payload).is_empty())
                    || added.iter().any(|field| gains_input(sagas, &payload, (event, field)));
                found.extend(
                    event.subject().filter(|_| has_changed).map(|event| (step.clone(), event.clone())),
                );
            }
        }
        found
    }
}

/// Whether a field of a payload keeps all its inputs in the next version, and gets this one too.
fn gains_input(flows: [&Flow; 2], payload: &Place, (place, field): (&Place, &str)) -> bool {
    flows[0].written_fields(payload).into_iter().any(|written| {
        let [before, after] = flows.map(|flow| flow.inputs(payload, written));
        before.is_subset(&after) && after.contains(&(place.clone(), Some(field.to_owned())))
    })
}

fn stale_field(earlier: &Flow, next: &Flow, saga: &Name, trigger: &Trigger) -> Option<String> {
    let state = Place::Of(Subject::Instance(saga.clone()));
    let reaction = Some(ProgramName::Reaction(trigger.clone()));
    let known = earlier.written_fields(&state);

    let writes = next.writes_to(&state).into_iter().filter(|write| write.program == reaction);
    let mut fields = writes.filter_map(|write| write.target.1.as_deref());
    let is_used = |field: &&str| {
        known.contains(field) && !earlier.readers(&state, Some(field), Reach::SharedFields).is_empty()
    };
    fields.find(is_used).map(str::to_owned)
}

/// Whether the next version computes a field of an event from this field of a command, and no longer from all its earlier inputs.
fn replaces_an_input(flows: [&Flow; 2], command: &Subject, field: &str) -> bool {
    let input = (Place::Of(command.clone()), Some(field.to_owned()));
    let mut events = flows[1].writes_from(&input.0).into_iter().map(|write| &write.target.0);

    events.any(|event| {
        rewritten_fields(flows, event).into_iter().any(|written| {
            let [before, after] = flows.map(|flow| flow.inputs(event, written));
            event.is_shared() && after.contains(&input) && !before.is_subset(&after)
        })
    })
}
