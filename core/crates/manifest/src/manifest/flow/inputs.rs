//! Finds the calculations that get their values from other sources in the next version. No field changes its meaning then, but
//! work that has begun may have passed a source already.
//!
//! | change | example |
//! |---|---|
//! | an event gets a field, and a later event is calculated with it | a rate that stored events lack |
//! | the opposite | the rollback of a coupon that stored events have |
//! | a receiver gains or loses a sender, and what the others send is calculated in another way | an advance that the last payment deducts |

use super::changes::is_replaced;
use super::{Edge, Flow, Origin, Owner, Place, Reach, Site};
use crate::manifest::App;
use crate::manifest::types::Subject;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::Name;
use std::collections::BTreeSet;

/// An aggregate, its event as the next version names it, and a field of the payload.
pub type EventField = (Name, Name, String);

/// The fields of events that only one of two versions reads, and with which its commands calculate other events.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ChangedInputs {
    pub new: BTreeSet<EventField>,
    /// No other field takes their place.
    pub dropped: BTreeSet<EventField>,
}

/// A field of a command or a call, of whose amount a part may have moved to or from another sender.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DividedField {
    pub subject: Subject,
    pub field: String,
    /// The sender that only one version has.
    pub sender: Owner,
    /// A program of the next version that has a new expression for what the others send.
    pub rewritten_by: Site,
}

impl App {
    #[must_use]
    pub fn changed_inputs(&self, next: &Self) -> ChangedInputs {
        let own = self.flow_with_names_of(next);
        let flows = [&own, &*next.today.flow];

        let mut changed = ChangedInputs::default();
        for place in own.by_target.keys().filter(|place| matches!(place, Place::Of(Subject::Event(..)))) {
            for field in rewritten_fields(flows, place, Reach::SharedFields) {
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
        let flows = [&own, &*next.today.flow];

        let mut divided = Vec::new();
        for place in own.by_target.keys() {
            let Place::Of(subject @ (Subject::Command(..) | Subject::Call(_))) = place else { continue };
            let [before, after] = flows.map(|flow| flow.senders_to(place));
            let is_one_sided = before.is_subset(&after) || after.is_subset(&before);
            let Some(sender) = before.symmetric_difference(&after).next().filter(|_| is_one_sided) else {
                continue;
            };

            for field in rewritten_fields(flows, place, Reach::Everything) {
                let [earlier, later] = flows.map(|flow| flow.writers(place, Some(field), Reach::Everything));
                let is_replacement = |edge: &&Edge<'_>| {
                    earlier.difference(&later).any(|old| (old.place, &old.field) == (edge.place, &edge.field))
                };
                divided.extend(later.difference(&earlier).find(is_replacement).map(|edge| DividedField {
                    subject: subject.clone(),
                    field: field.to_owned(),
                    sender: Owner::clone(sender),
                    rewritten_by: flows[1].site_of(edge, place),
                }));
            }
        }
        divided
    }
}

/// The fields that both versions write into a place, but with other expressions.
fn rewritten_fields<'f>(flows: [&'f Flow; 2], place: &Place, reach: Reach) -> Vec<&'f str> {
    let [before, after] = flows.map(|flow| flow.written_fields(place));
    let is_rewritten = |field: &&str| is_replaced(&flows.map(|flow| flow.writers(place, Some(field), reach)));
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

    fn senders_to(&self, place: &Place) -> BTreeSet<&Owner> {
        let of_programs = self.writes_to(place).into_iter().filter(|write| write.origin == Origin::Program);
        of_programs.map(|write| &write.owner).collect_tree()
    }
}
