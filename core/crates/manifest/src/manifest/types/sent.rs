//! A value that a program writes, and how it fits its receiver.

use super::conformity::{self, Misfit};
use super::{Subject, Types};
use crate::cel::Type;
use crate::manifest::{AggregateDef, EffectDef};
use crate::program::Reads;
use crate::source::yaml::Span;
use cloudlysis_machine::wire::id::Name;

/// A value that a program writes.
pub(super) struct Sent {
    pub(super) subject: Subject,
    pub(super) value: Type,
    /// It replaces the whole value, and not only some fields.
    pub(super) is_whole: bool,
    /// Later programs get only its fields.
    pub(super) drops_others: bool,
    pub(super) file: String,
    pub(super) span: Span,
}

impl Sent {
    pub(super) fn misfits<'d>(
        &self,
        types: &Types,
        aggregates: impl Fn(&Name) -> Option<&'d AggregateDef>,
        effects: impl Fn(&Name) -> Option<&'d EffectDef>,
    ) -> Vec<Misfit> {
        if let Some(declared) = types.declared.get(&self.subject) {
            return conformity::misfits(self.name(), &self.value, declared, self.is_whole);
        }
        self.missing_fields(aggregates, effects)
    }

    /// The fields that its receiver reads without asking for them, and that it lacks.
    pub(super) fn missing_fields<'d>(
        &self,
        aggregates: impl Fn(&Name) -> Option<&'d AggregateDef>,
        effects: impl Fn(&Name) -> Option<&'d EffectDef>,
    ) -> Vec<Misfit> {
        let (receiver, readers, reads_all): (String, Vec<&Reads>, bool) =
            if let Subject::Command(aggregate, command) = &self.subject
                && let Some(program) = aggregates(aggregate).and_then(|def| def.commands.get(command))
            {
                (
                    format!("the command `{aggregate}.{command}`"),
                    vec![&program.reads],
                    program.cases_with("events") == 1,
                )
            } else if let Subject::Call(effect) = &self.subject
                && let Some(def) = effects(effect)
            {
                (format!("the effect `{effect}`"), def.reads(), true)
            } else {
                return Vec::new();
            };
        conformity::missing_fields(&receiver, &self.value, &readers, reads_all)
    }

    /// A part of it that is stored without a type. A schema of the receiver gives it one.
    pub(super) fn untyped_path(&self, types: &Types) -> Option<String> {
        let is_stored = matches!(
            self.subject,
            Subject::State(_) | Subject::Row(_) | Subject::Instance(_) | Subject::Event(..)
        );
        // A native program has no position, and Rust has checked its types.
        let is_checked = types.declared.contains_key(&self.subject) || self.span == Span::default();
        self.value.untyped_path().filter(|_| is_stored && !is_checked)
    }

    /// The name of the value in expressions.
    pub(super) const fn name(&self) -> &'static str {
        match self.subject {
            Subject::State(_) | Subject::Instance(_) => "state",
            Subject::Row(_) => "view",
            Subject::Item(..) => "item",
            Subject::Command(..)
            | Subject::Event(..)
            | Subject::Signal(..)
            | Subject::Call(_)
            | Subject::Response(_)
            | Subject::Occurrence(_)
            | Subject::Start(_) => "payload",
            Subject::Reply(..) => "reply",
            Subject::Result(_) => "result",
        }
    }
}
