//! Which saga instances a list has, and in which order.

use super::by_start::Place;
use super::{Moment, Wait, WaitCause};
use crate::saga::{Group, Instance, StatusKind};
use cloudlysis_machine::Wall;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_manifest::manifest::searchable::{is_found_by, values_at};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A filter for instances. An instance must match all its fields.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct InstanceFilter {
    pub tenant: Option<TenantId>,
    pub saga: Option<Name>,
    pub id: Option<EntityId>,
    /// The beginning of the id.
    pub prefix: Option<EntityId>,
    /// Only instances that are not finished.
    pub open: bool,
    pub status: Option<StatusFilter>,
    /// See [`Group::step`]. With `cause`, it is the step that waits for that cause.
    pub step: Option<Name>,
    /// Only instances whose most urgent cause this is. It needs `moment`.
    pub cause: Option<WaitCause>,
    /// Only instances that started at this time or later.
    pub since: Option<Wall>,
    /// Only instances that started before this time.
    pub until: Option<Wall>,
    /// The values of searchable fields, by their paths.
    pub fields: BTreeMap<String, String>,
    /// The searchable fields of each saga whose strings are decimals or times, and so are compared by value.
    pub with_spellings: BTreeSet<(Name, String)>,
    /// Only instances of which an operator discarded the end of a work item, or marked a step as done by hand.
    pub by_hand: bool,
    /// The correlation id or the trace id of the instance, or the id of one of its last work items.
    pub related_id: Option<String>,
    /// Only instances that reacted to an event with this sequence, or to a later one.
    pub reacted_since: Option<u64>,
    /// Only instances whose definition has come with this version of the application.
    pub version: Option<u32>,
    /// See [`Deployment::definitions`](cloudlysis_manifest::manifest::Deployment::definitions).
    pub versions: BTreeMap<String, u32>,
    /// By default, it depends on the other fields.
    pub order: Option<Order>,
    /// With it, the list names the cause for which each instance waits.
    pub moment: Option<Moment>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    /// The instance that started last comes first.
    Newest,
    Oldest,
    /// By tenant, saga and id.
    Id,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StatusFilter {
    Running,
    Compensating,
    Paused,
    /// A step has ended, no program reacted to it, and nothing is in flight.
    Stuck,
    /// Completed, compensated or killed.
    Finished,
    Completed,
    Compensated,
    Killed,
}

impl StatusFilter {
    const fn is_final(self) -> bool {
        match self {
            Self::Running | Self::Compensating | Self::Paused | Self::Stuck => false,
            Self::Finished | Self::Completed | Self::Compensated | Self::Killed => true,
        }
    }

    fn matches(self, group: &Group) -> bool {
        match self {
            Self::Running => group.status == StatusKind::Running,
            Self::Compensating => group.status == StatusKind::Compensating,
            Self::Paused => group.paused,
            Self::Stuck => group.stuck,
            Self::Finished => group.status.is_final(),
            Self::Completed => group.status == StatusKind::Completed,
            Self::Compensated => group.status == StatusKind::Compensated,
            Self::Killed => group.status == StatusKind::Killed,
        }
    }
}

/// How the instances of a list are found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum AccessPath<'f> {
    /// One row for each tenant and saga.
    WithId(&'f EntityId),
    /// A range of rows for each tenant and saga.
    WithPrefix(&'f EntityId),
    /// The index for operators.
    ByStart,
    /// `ended`: the instance that finished last comes first.
    ByEnd,
    /// `saga_cause`: exactly the open instances have rows there (INV-SAGA-16).
    OpenById,
    AllById,
}

impl InstanceFilter {
    /// Whether a list with this filter can continue at this cursor. Where the cursor is a key, any text is a position.
    #[must_use]
    pub fn accepts_cursor(&self, from: &[u8]) -> bool {
        match self.access_path() {
            _ if from.is_empty() => true,
            AccessPath::ByEnd => parse_cursor_by_end(from).is_some(),
            // The list may have begun while the index was being built.
            AccessPath::ByStart => {
                Place::of_cursor(from).is_some() || from.starts_with(b"saga:") || from.starts_with(b"dedupe:")
            }
            AccessPath::WithId(_)
            | AccessPath::WithPrefix(_)
            | AccessPath::OpenById
            | AccessPath::AllById => Place::of_cursor(from).is_none(),
        }
    }

    pub(super) fn access_path(&self) -> AccessPath<'_> {
        let needs_index = self.step.is_some()
            || self.cause.is_some()
            || self.since.is_some()
            || self.until.is_some()
            || !self.fields.is_empty();

        match (&self.id, &self.prefix, self.order) {
            (Some(id), _, _) => AccessPath::WithId(id),
            (None, Some(prefix), _) => AccessPath::WithPrefix(prefix),
            (None, None, Some(Order::Newest | Order::Oldest)) => AccessPath::ByStart,
            (None, None, None) if needs_index => AccessPath::ByStart,
            (None, None, None) if self.status.is_some_and(StatusFilter::is_final) => AccessPath::ByEnd,
            (None, None, None | Some(Order::Id)) => self.access_path_by_id(),
        }
    }

    pub(super) fn access_path_by_id(&self) -> AccessPath<'_> {
        if self.is_only_for_open() { AccessPath::OpenById } else { AccessPath::AllById }
    }

    fn is_only_for_open(&self) -> bool {
        let is_implied = self.open || self.step.is_some() || self.cause.is_some();
        (is_implied && !self.cause.is_some_and(WaitCause::outlives_instance))
            || self.status.is_some_and(|status| !status.is_final())
    }

    /// Whether instances of this group can match.
    pub(super) fn matches_group(&self, group: &Group) -> bool {
        let can_have_cause = self.cause.is_none_or(|cause| cause.is_possible_with(group.cause));

        !(self.is_only_for_open() && group.status.is_final())
            && self.status.is_none_or(|status| status.matches(group))
            && (self.step.is_none() || self.cause.is_some() || self.step == group.step)
            && can_have_cause
    }

    /// Whether an instance of this group waits for the cause, and at the step.
    pub(super) fn matches_waits(&self, group: &Group, waits: &[Wait]) -> bool {
        let Some(cause) = self.cause else { return true };
        let is_at_step = |wait: &Wait| {
            self.step.is_none() || self.step.as_ref() == wait.step.as_ref().or(group.step.as_ref())
        };
        waits.iter().take_while(|wait| wait.cause == cause).any(is_at_step)
    }

    pub(super) fn matches_key(&self, tenant: &TenantId, saga: &Name, id: &EntityId) -> bool {
        self.tenant.as_ref().is_none_or(|wanted| wanted == tenant)
            && self.saga.as_ref().is_none_or(|wanted| wanted == saga)
            && self.prefix.as_ref().is_none_or(|prefix| id.as_str().starts_with(prefix.as_str()))
    }

    /// The conditions that need neither the definition of the instance nor another row.
    pub(super) fn matches_row(&self, saga: &Name, instance: &Instance) -> bool {
        let context = &instance.context;
        let is_related = |id: &str| {
            context.correlation_id == id
                || context.traceparent.as_ref().is_some_and(|parent| parent.trace_id() == id)
                || instance.works.iter().any(|work| work.id.as_str() == id)
        };
        let has_value = |(path, text): (&String, &String)| {
            let has_spellings = self.with_spellings.contains(&(saga.clone(), path.clone()));
            values_at(&instance.state, path).into_iter().any(|found| is_found_by(found, text, has_spellings))
        };
        let started_at = instance.started_at().unwrap_or_default();
        // `None` is less than any sequence, so a filter without `reacted_since` passes every instance.
        let has_reacted_since = instance.reacted_to >= self.reacted_since;

        (!self.by_hand || instance.works.iter().any(|work| work.by_hand.is_some()))
            && self.related_id.as_deref().is_none_or(is_related)
            && self.since.is_none_or(|since| started_at >= since)
            && self.until.is_none_or(|until| started_at < until)
            && self.fields.iter().all(has_value)
            && has_reacted_since
            && (self.version.is_none() || self.version == self.version_of(instance))
    }

    pub(super) fn version_of(&self, instance: &Instance) -> Option<u32> {
        self.versions.get(&instance.definition).copied()
    }
}

/// Reads a cursor of [`AccessPath::ByEnd`]: the time in milliseconds, and the key of a row.
pub(super) fn parse_cursor_by_end(from: &[u8]) -> Option<(u64, &str)> {
    let (at, row) = std::str::from_utf8(from).ok()?.split_once(':')?;
    Some((at.parse().ok()?, row))
}
