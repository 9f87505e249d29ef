//! Finds the balances to which two commands of an aggregate both contribute in another way in the next version.
//!
//! Each version can be right by itself: one books a refund when it is granted, and the other when it is paid. But an aggregate
//! that gets one command from each version is booked twice, or not at all.

use super::{Edge, Flow, Place, Reach, Site, UNNAMED};
use crate::manifest::App;
use crate::manifest::types::Subject;
use cloudlysis_machine::wire::id::Name;
use std::fmt;

/// A view, whose rows a query can add up, or a state with a field that is computed from its own earlier value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangedBalance {
    pub subject: Subject,
    /// Two commands of one aggregate, which write different events.
    pub commands: [Site; 2],
}

/// A program whose event adds something else to a balance in the next version.
struct Contribution<'f> {
    event: &'f Place,
    site: Site,
    /// Otherwise both versions write the same, and the balance has begun or ceased to read it.
    is_rewritten: bool,
}

impl fmt::Display for ChangedBalance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { subject, commands: [one, other] } = self;
        write!(f, "{one} and {other} both change what they add to {subject}")
    }
}

impl App {
    #[must_use]
    pub fn changed_balances(&self, next: &Self) -> Vec<ChangedBalance> {
        let own = self.flow_with_names_of(next);
        let flows = [&*own, &*next.today.flow];

        let mut changed: Vec<ChangedBalance> = Vec::new();
        for place in own.by_target.keys() {
            let Place::Of(subject @ (Subject::State(_) | Subject::Row(_))) = place else { continue };

            let fields = &flows[0].written_fields(place) & &flows[1].written_fields(place);
            for field in fields.into_iter().chain([UNNAMED]) {
                let mut all = contributions(flows, place, field);
                all.retain(|Contribution { site, .. }| self.has_command(site) && next.has_command(site));

                let Some(commands) = two_commands(&all) else { continue };
                if changed.iter().all(|known| known.commands != commands) {
                    changed.push(ChangedBalance { subject: subject.clone(), commands });
                }
            }
        }
        changed
    }

    fn has_command(&self, site: &Site) -> bool {
        let [section, command] = site.keys.as_slice() else { return false };
        let aggregate = self.aggregates.get(&site.owner.name).filter(|_| section == "commands");
        aggregate.is_some_and(|def| def.commands.keys().map(Name::as_str).any(|own| own == command))
    }
}

/// There are none if the field is no balance. An event with another upcast is left out, because that converts the stored ones.
fn contributions<'f>(flows: [&'f Flow; 2], place: &Place, field: &str) -> Vec<Contribution<'f>> {
    let writers = flows.map(|flow| flow.writers(place, Some(field), Reach::Everything));
    let reads_itself = writers[0].iter().any(|edge| edge.place.is_none() && edge.inputs.contains(place));
    if !reads_itself && !matches!(place, Place::Of(Subject::Row(_))) {
        return Vec::new();
    }

    let mut found = Vec::new();
    for version in [0, 1] {
        for edge in writers[version].difference(&writers[1 - version]) {
            let Some(event @ Place::Of(Subject::Event(..))) = edge.place else { continue };
            let is_rewritten = !flows.iter().all(|flow| has_edge(flow, event, edge));
            found.push(Contribution { event, site: flows[version].site_of(edge, place), is_rewritten });
        }
    }

    let is_upcast =
        |own: &&Contribution<'_>| own.site.keys.first().is_some_and(|section| section == "events");
    let converted =
        Vec::from_iter(found.iter().filter(|own| own.is_rewritten).filter(is_upcast).map(|own| own.event));
    found.retain(|own| !converted.contains(&own.event));
    found
}

fn has_edge(flow: &Flow, event: &Place, edge: &Edge<'_>) -> bool {
    flow.writes_to(event).iter().any(|write| write.edge(edge.field.as_ref()) == *edge)
}

/// One of them must be rewritten. A balance that only reads other events is computed again from all of them.
fn two_commands(all: &[Contribution<'_>]) -> Option<[Site; 2]> {
    all.iter().filter(|one| one.is_rewritten).find_map(|one| {
        let is_other = |other: &&Contribution<'_>| {
            other.site.owner == one.site.owner && other.site != one.site && other.event != one.event
        };
        all.iter().find(is_other).map(|other| [one.site.clone(), other.site.clone()])
    })
}
