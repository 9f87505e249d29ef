//! Finds the calculations that get their values from other sources in the next version. No field changes its meaning then, but
//! work that has begun may have passed a source already.
//!
//! | change | example |
//! |---|---|
//! | an event gets a field, and a later event is calculated with it | a rate that stored events lack |
//! | the opposite | the rollback of a coupon that stored events have |
//! | a receiver gains a sender, and another manifest stops a calculation for the same field; or the opposite | an advance that the last payment deducts |
//! | a saga begins or ceases to call an effect, and another manifest changes the same field for another effect | the same, with two providers |
//! | an event moves from one command to another | a release that now follows the refund |

use super::changes::is_replaced;
use super::{Flow, Origin, Owner, Place, Reach, Site, UNNAMED};
use crate::manifest::App;
use crate::manifest::types::Subject;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::Name;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// An aggregate, its event as the next version names it, and a field of the payload.
pub type EventField = (Name, Name, String);

/// The fields of events that only one of two versions reads, and with which its commands calculate other events.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ChangedInputs {
    pub new: BTreeSet<EventField>,
    /// No other field takes their place.
    pub dropped: BTreeSet<EventField>,
}

/// A field of a command, a call or a state, of whose amount a part may have moved to or from a sender.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DividedField {
    pub subject: Subject,
    pub field: String,
    /// The manifest that sends a part in only one version.
    pub sender: Owner,
    /// The program of another manifest that calculates the field differently.
    pub rewritten_by: Site,
}

/// An event that one command may write in fewer cases, and another in more. Both versions have both commands.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MovedEvent {
    pub aggregate: Name,
    pub event: Name,
    pub from: Name,
    pub to: Name,
}

/// A manifest, and the step with which it sends, if it has steps.
type Sender<'f> = (&'f Owner, BTreeSet<&'f Place>);

impl fmt::Display for DividedField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { subject, field, sender, rewritten_by } = self;
        let field = if field == UNNAMED { "an amount".to_owned() } else { format!("`{field}`") };
        write!(
            f,
            "{field} of {subject} is computed differently in {rewritten_by}, and {sender} sends it in only one version"
        )
    }
}

impl fmt::Display for MovedEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { aggregate, event, from, to } = self;
        write!(f, "`{aggregate}.{event}` moves from the command `{from}` to `{to}`")
    }
}

impl App {
    #[must_use]
    pub fn changed_inputs(&self, next: &Self) -> ChangedInputs {
        let own = self.flow_with_names_of(next);
        let flows = [&*own, &*next.today.flow];

        let mut changed = ChangedInputs::default();
        for place in own.by_target.keys().filter(|place| matches!(place, Place::Of(Subject::Event(..)))) {
            for field in rewritten_fields(flows, place) {
                let [before, after] = flows.map(|flow| flow.events_behind(place, field));
                let is_superseded = |(aggregate, event, _): &&EventField| {
                    after.difference(&before).any(|new| (&new.0, &new.1) == (aggregate, event))
                };

                let dropped = before.difference(&after).filter(|input| !is_superseded(input));
                changed.dropped.extend(dropped.filter(|input| !flows[1].reads(input)).cloned());
                changed.new.extend(after.difference(&before).filter(|input| !own.reads(input)).cloned());
            }
        }
        changed
    }

    #[must_use]
    pub fn divided_fields(&self, next: &Self) -> Vec<DividedField> {
        let own = self.flow_with_names_of(next);
        let flows = [&*own, &*next.today.flow];

        let mut by_sender = BTreeMap::new();
        for place in own.by_target.keys() {
            let Place::Of(subject @ (Subject::Command(..) | Subject::Call(_) | Subject::State(_))) = place
            else {
                continue;
            };
            if flows[0].senders_to(subject) == flows[1].senders_to(subject) {
                continue;
            }

            for field in &flows[0].written_fields(place) & &flows[1].written_fields(place) {
                if let Some(divided) = divided_field(flows, subject, field) {
                    by_sender.entry(divided.sender.clone()).or_insert(divided);
                }
            }
        }
        for divided in divided_between_effects(flows).into_iter().chain(divided_in_views(flows)) {
            by_sender.entry(divided.sender.clone()).or_insert(divided);
        }
        by_sender.into_values().collect()
    }

    /// The sagas and the aggregates that both versions have, and in which an expression is replaced.
    #[must_use]
    pub fn rewritten_manifests(&self, next: &Self) -> BTreeSet<Owner> {
        let own = self.flow_with_names_of(next);
        let [before, after]: [BTreeSet<_>; 2] = [&*own, &*next.today.flow].map(|flow| {
            flow.writes.iter().map(|write| (&write.owner, &write.target, &write.code)).collect_tree()
        });

        let [losing, gaining]: [BTreeSet<&Owner>; 2] = [(&before, &after), (&after, &before)]
            .map(|(one, other)| one.difference(other).map(|(owner, ..)| *owner).collect_tree());
        let both = losing.intersection(&gaining).filter(|owner| matches!(owner.kind, "saga" | "aggregate"));
        both.map(|owner| Owner::clone(owner)).collect_tree()
    }

    /// The first two of these sagas and aggregates that can work on one order: they share an aggregate, or one starts the other.
    pub fn connected_pair<'o>(&self, owners: impl Iterator<Item = &'o Owner>) -> Option<[Owner; 2]> {
        let mut users: BTreeMap<(&str, Name), &Owner> = BTreeMap::new();
        for owner in owners {
            let mut used = vec![(owner.kind, owner.name.clone())];
            if let Some(saga) = self.sagas.get(&owner.name).filter(|_| owner.kind == "saga") {
                used.extend(saga.source_types().into_iter().map(|kind| ("aggregate", kind)));
                used.extend(saga.pin.children.keys().map(|child| ("saga", child.clone())));
            }

            if let Some(first) = used.iter().find_map(|manifest| users.get(manifest)) {
                return Some([Owner::clone(first), owner.clone()]);
            }
            users.extend(used.into_iter().map(|manifest| (manifest, owner)));
        }
        None
    }

    /// Whether a field of a view is more than a constant, and the next version has not removed it.
    #[must_use]
    pub fn keeps_computed_field(&self, next: &Self, view: &Name, field: &str) -> bool {
        let row = &Place::Of(Subject::Row(view.clone()));
        let [before, after] = [self, next].map(|app| app.today.flow.written_fields(row).contains(field));
        let writers = self.today.flow.writers(row, Some(field), Reach::SharedFields);
        let is_constant =
            writers.iter().filter(|edge| edge.place.is_none()).all(|edge| edge.inputs.is_empty());
        !is_constant && (after || !before)
    }

    #[must_use]
    pub fn moved_events(&self, next: &Self) -> Vec<MovedEvent> {
        let mut moved = Vec::new();
        for (aggregate, before) in self.aggregates.iter() {
            let Some(after) = next.aggregates.get(aggregate) else { continue };

            for event in before.events.keys() {
                let Some((renamed, _)) = after.event(event) else { continue };
                let conditions = Vec::from_iter(before.commands.iter().filter_map(|(command, program)| {
                    let successor = after.commands.get(command)?;
                    Some((
                        command,
                        program.conditions_of(event.as_str()),
                        successor.conditions_of(renamed.as_str()),
                    ))
                }));

                let losing = conditions.iter().filter(|(_, own, next)| !own.is_subset(next));
                let gaining = conditions.iter().filter(|(_, own, next)| !next.is_subset(own));
                let mut pairs =
                    losing.flat_map(|(from, ..)| gaining.clone().map(move |(to, ..)| (*from, *to)));
                moved.extend(pairs.find(|(from, to)| from != to).map(|(from, to)| MovedEvent {
                    aggregate: aggregate.clone(),
                    event: renamed.clone(),
                    from: from.clone(),
                    to: to.clone(),
                }));
            }
        }
        moved
    }
}

fn divided_field(flows: [&Flow; 2], subject: &Subject, field: &str) -> Option<DividedField> {
    let place = &Place::Of(subject.clone());
    let writers = flows.map(|flow| flow.writers(place, Some(field), Reach::Everything));
    let senders = [0, 1].map(|version| {
        let commands = writers[version].iter().filter_map(|edge| edge.place?.subject());
        let mut all = if matches!(subject, Subject::Row(_)) {
            let commands = commands.filter(|own| matches!(own, Subject::Command(..)));
            commands.flat_map(|command| flows[version].senders_to(command)).collect_tree()
        } else {
            flows[version].senders_to(subject)
        };
        all.retain(|(owner, steps)| {
            writers[version].iter().any(|edge| edge.owner == *owner && edge.inputs == *steps)
        });
        all
    });

    // If both versions have a sender of their own, a step is only renamed, or `plan` reports that it moves.
    let with_more = usize::from(senders[0].is_subset(&senders[1]));
    let with_fewer = 1 - with_more;
    let (sender, _) = senders[with_more].difference(&senders[with_fewer]).next()?;
    if !senders[with_fewer].is_subset(&senders[with_more]) {
        return None;
    }

    // What one saga changes by itself is in its pin.
    let mut lost = writers[with_fewer].difference(&writers[with_more]);
    let edge = lost.find(|edge| edge.owner != *sender && edge.owner.kind != "projection")?;
    Some(DividedField {
        subject: subject.clone(),
        field: field.to_owned(),
        sender: Owner::clone(sender),
        rewritten_by: flows[with_fewer].site_of(edge, place),
    })
}

/// The views, such as ledgers, that get a part from a sender in only one version, and another part in another way.
fn divided_in_views(flows: [&Flow; 2]) -> Vec<DividedField> {
    let places = || flows[1].by_target.keys().filter_map(|place| Some((place, place.subject()?)));
    let has_other_senders = places().any(|(_, subject)| {
        matches!(subject, Subject::Command(..))
            && flows[0].senders_to(subject) != flows[1].senders_to(subject)
    });

    let mut divided = Vec::new();
    for (place, subject) in
        places().filter(|(place, _)| has_other_senders && matches!(place, Place::Of(Subject::Row(_))))
    {
        let fields = &flows[0].written_fields(place) & &flows[1].written_fields(place);
        divided.extend(
            fields.into_iter().chain([UNNAMED]).find_map(|field| divided_field(flows, subject, field)),
        );
    }
    divided
}

/// The fields of calls that are calculated differently, while another manifest sends a field of that name in only one version.
fn divided_between_effects(flows: [&Flow; 2]) -> Vec<DividedField> {
    let is_call = |place: &&Place| matches!(place, Place::Of(Subject::Call(_)));
    let calls: BTreeSet<&Place> =
        flows.iter().flat_map(|flow| flow.by_target.keys()).filter(is_call).collect_tree();

    let mut parts: BTreeMap<&str, BTreeSet<&Owner>> = BTreeMap::new();
    for (call, subject) in calls.iter().filter_map(|call| Some((call, call.subject()?))) {
        let senders: [BTreeSet<&Owner>; 2] =
            flows.map(|flow| flow.senders_to(subject).into_iter().map(|(owner, _)| owner).collect_tree());
        for field in flows.iter().flat_map(|flow| flow.written_fields(call)) {
            parts.entry(field).or_default().extend(senders[0].symmetric_difference(&senders[1]));
        }
    }

    let divided = |call: &Place, field: &str| {
        let [before, after] = flows.map(|flow| flow.writers(call, Some(field), Reach::SharedFields));
        let edge = after.difference(&before).next()?;
        // What one saga changes by itself is in its pin.
        let is_other = |sender: &&&Owner| before.union(&after).all(|edge| edge.owner != **sender);

        Some(DividedField {
            subject: call.subject()?.clone(),
            field: field.to_owned(),
            sender: Owner::clone(parts.get(field)?.iter().find(is_other)?),
            rewritten_by: flows[1].site_of(edge, call),
        })
    };
    let fields = calls
        .iter()
        .flat_map(|call| rewritten_fields(flows, call).into_iter().map(move |field| (call, field)));
    fields.filter_map(|(call, field)| divided(call, field)).collect()
}

/// The fields that both versions write into a place, but with other expressions.
pub(super) fn rewritten_fields<'f>(flows: [&'f Flow; 2], place: &Place) -> Vec<&'f str> {
    let [before, after] = flows.map(|flow| flow.written_fields(place));
    let is_rewritten =
        |field: &&str| is_replaced(&flows.map(|flow| flow.writers(place, Some(field), Reach::SharedFields)));
    before.intersection(&after).copied().filter(is_rewritten).collect()
}

impl Flow {
    /// The fields of events from which a field is computed.
    fn events_behind(&self, place: &Place, field: &str) -> BTreeSet<EventField> {
        let of_event = |(own, own_field): (Place, Option<String>)| {
            let is_start = own == *place && own_field.as_deref() == Some(field);
            let Place::Of(Subject::Event(aggregate, event)) = own else { return None };
            Some((aggregate, event, own_field.filter(|_| !is_start)?))
        };
        self.inputs(place, field).into_iter().filter_map(of_event).collect_tree()
    }

    /// Whether a program or an upcast names this field.
    fn reads(&self, (aggregate, event, field): &EventField) -> bool {
        let converted = Place::Of(Subject::Event(aggregate.clone(), event.clone()));
        let stored = Place::Stored(aggregate.clone(), event.clone());
        [converted, stored].iter().any(|place| self.named_reads(place).contains(field.as_str()))
    }

    /// Those of a command or a call. For a state, those of all commands of its aggregate.
    fn senders_to(&self, subject: &Subject) -> BTreeSet<Sender<'_>> {
        let receivers = if let Subject::State(aggregate) = subject {
            let is_command =
                |place: &&Place| matches!(place, Place::Of(Subject::Command(own, _)) if own == aggregate);
            self.by_target.keys().filter(is_command).cloned().collect()
        } else {
            vec![Place::Of(subject.clone())]
        };

        let writes = receivers.iter().flat_map(|place| self.writes_to(place));
        let of_programs = writes.filter(|write| write.origin == Origin::Program);
        of_programs
            .map(|write| (&write.owner, write.inputs.iter().map(|(place, _)| place).collect_tree()))
            .collect_tree()
    }
}
