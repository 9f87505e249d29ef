//! The types of an application: those of its states, rows and payloads.
//!
//! ```text
//! schemas ─► commands ─► events ─► states, rows ─► work of sagas ─► commands, effects
//! ```
//!
//! A type is the union of all that programs write, or what a schema declares. Values flow in circles, so all programs are
//! checked again and again until no type grows ([`inference`]). The last round reports the findings.
//!
//! A client can send any payload for a command without a schema, so that is `dyn`. The type of an event is that of today's
//! commands: an upcast must give the same.

mod conformity;
pub(super) mod earlier;
mod inference;
pub(super) mod inputs;
mod payloads;
mod sagas;
mod scope;
mod sent;
mod serving;
pub(super) mod stored;
mod writers;

pub use earlier::{Misfit, MisfitCause, PastVersion, Unfit};
pub(super) use inference::infer;
pub use sagas::ProgramName;
pub(super) use sagas::returned_by;
pub use scope::Scope;
pub use serving::LostField;

use crate::cel::Type;
use crate::program::reader::OptionalRead;
use cloudlysis_machine::wire::id::Name;
use std::collections::BTreeMap;
use std::fmt;

/// Something that has a type.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Subject {
    /// The state of an aggregate.
    State(Name),
    /// The payload of a command of an aggregate.
    Command(Name, Name),
    /// The payload of an event of an aggregate.
    Event(Name, Name),
    /// A row of a view.
    Row(Name),
    /// The state of a saga.
    Instance(Name),
    /// The `item` of a work item of a saga.
    Item(Name, Name),
    /// The payload of a signal of a saga.
    Signal(Name, Name),
    /// The payload of an effect.
    Call(Name),
    /// The response to an effect that has succeeded.
    Response(Name),
    /// The payload that a schedule gives to its saga.
    Occurrence(Name),
    /// The reply of a command of an aggregate.
    Reply(Name, Name),
    /// The payload that parents give to a child saga.
    Start(Name),
    /// The result of a saga.
    Result(Name),
}

/// As messages name it. It is also a part of stored fingerprints, so it must not change.
impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::State(aggregate) => write!(f, "the state of `{aggregate}`"),
            Self::Command(aggregate, command) => write!(f, "the command `{aggregate}.{command}`"),
            Self::Event(aggregate, event) => write!(f, "the event `{aggregate}.{event}`"),
            Self::Row(view) => write!(f, "the view `{view}`"),
            Self::Instance(saga) => write!(f, "the state of saga `{saga}`"),
            Self::Item(saga, step) => write!(f, "the item of `{saga}.{step}`"),
            Self::Signal(saga, signal) => write!(f, "the signal `{saga}.{signal}`"),
            Self::Call(effect) => write!(f, "the effect `{effect}`"),
            Self::Response(effect) => write!(f, "the response of `{effect}`"),
            Self::Occurrence(schedule) => write!(f, "the schedule `{schedule}`"),
            Self::Reply(aggregate, command) => write!(f, "the reply of `{aggregate}.{command}`"),
            Self::Start(saga) => write!(f, "the payload of the child `{saga}`"),
            Self::Result(saga) => write!(f, "the result of `{saga}`"),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Types {
    /// By their schemas.
    declared: BTreeMap<Subject, Type>,
    /// By programs. A subject has an entry if any program writes it.
    written: BTreeMap<Subject, Type>,
    /// Those of all programs.
    pub optional_reads: Vec<OptionalRead>,
}

impl Types {
    /// The type that readers of a subject get.
    #[must_use]
    pub fn of(&self, subject: &Subject) -> Type {
        let written = self.written.get(subject).cloned().unwrap_or_default();
        if let Some(declared) = self.declared.get(subject) {
            return declared.refined(&written);
        }

        match subject {
            Subject::State(_)
            | Subject::Row(_)
            | Subject::Instance(_)
            | Subject::Item(..)
            | Subject::Occurrence(_) => written,
            // These are stored for long, and were perhaps written by an earlier manifest.
            Subject::Event(..)
            | Subject::Call(_)
            | Subject::Reply(..)
            | Subject::Start(_)
            | Subject::Result(_) => written.with_any_strings(),
            Subject::Command(..) | Subject::Signal(..) | Subject::Response(_) => written.or(&Type::dynamic()),
        }
    }

    fn add(&mut self, subject: Subject, written: &Type) {
        let all = self.written.entry(subject).or_default();
        *all = all.or(written);
    }
}
