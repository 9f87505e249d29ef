//! Turns the errors of the validator into one [`FieldError`] for each wrong field, with or without values.
//!
//! The keys of an object can be values too, such as addresses. So without values, a path has only the names that the schema has.

use super::{FieldError, exact};
use crate::cel::{Message, Quoting};
use boon::{ErrorKind, InstanceToken, ValidationError};
use serde_json::Value;
use std::collections::BTreeSet;

/// `root` is the name of the value. `is_hidden` gets the name of a top field, or `None` for the whole value.
pub(super) fn of<'a>(
    error: &ValidationError<'_, '_>,
    root: &'a str,
    schemas: impl Iterator<Item = &'a Value>,
    is_hidden: &'a dyn Fn(Option<&str>) -> bool,
) -> BTreeSet<FieldError> {
    let mut collector = Collector { root, names: names_in(schemas), is_hidden, errors: BTreeSet::new() };
    collector.collect(error);
    collector.errors
}

/// All keys and strings in schemas.
fn names_in<'a>(schemas: impl Iterator<Item = &'a Value>) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::new();
    let mut pending = Vec::from_iter(schemas);
    while let Some(part) = pending.pop() {
        names.extend(part.as_str());
        pending.extend(part.as_array().into_iter().flatten());
        for (name, value) in part.as_object().into_iter().flatten() {
            names.insert(name.as_str());
            pending.push(value);
        }
    }
    names
}

struct Collector<'a> {
    root: &'a str,
    names: BTreeSet<&'a str>,
    is_hidden: &'a dyn Fn(Option<&str>) -> bool,
    errors: BTreeSet<FieldError>,
}

impl Collector<'_> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other kinds describe themselves")]
    fn collect(&mut self, error: &ValidationError<'_, '_>) {
        let path = error.instance_location.tokens.as_slice();
        match &error.kind {
            ErrorKind::Required { want } => {
                want.iter().for_each(|name| self.add(path, Some(name), &"it is missing".into()));
            }
            ErrorKind::AdditionalProperties { got } => {
                got.iter().for_each(|name| self.add(path, Some(name), &"there is no such field".into()));
            }
            // The parts of an alternative that did not match would say too much.
            kind @ (ErrorKind::AnyOf | ErrorKind::OneOf(_)) => self.add(path, None, &describe(kind)),
            _ if !error.causes.is_empty() => error.causes.iter().for_each(|cause| self.collect(cause)),
            kind => self.add(path, None, &describe(kind)),
        }
    }

    /// The error is for the value at `path`, or for its field `last`.
    fn add(&mut self, path: &[InstanceToken<'_>], last: Option<&str>, message: &Message) {
        let top_field = match path.first() {
            Some(InstanceToken::Prop(name)) => Some(&**name),
            Some(InstanceToken::Item(_)) => None,
            None => last,
        };
        let quoting = Quoting::hidden_if((self.is_hidden)(top_field));

        let key = |name: &str| if self.names.contains(name) { name.to_owned() } else { quoting.value(name) };
        let step = |token: &InstanceToken<'_>| match token {
            InstanceToken::Item(index) => format!("[{index}]"),
            InstanceToken::Prop(name) if is_digits(name) => format!("[{}]", key(name)),
            InstanceToken::Prop(name) => format!(".{}", key(name)),
        };
        let steps = path.iter().map(step).chain(last.map(|name| format!(".{}", key(name))));

        let field = format!("{}{}", self.root, String::from_iter(steps));
        self.errors.insert(FieldError { field, message: message.text(quoting).to_owned() });
    }
}

fn is_digits(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_digit())
}

fn describe(kind: &ErrorKind<'_, '_>) -> Message {
    if let ErrorKind::Format { want, err, .. } = kind
        && want.starts_with(exact::PREFIX)
        && let Some(exact::Violation(message)) = err.downcast_ref()
    {
        return message.clone();
    }

    Message::quoting(|quoting| match quoting {
        Quoting::Shown => kind.to_string(),
        Quoting::Hidden => without_values(kind),
    })
}

fn without_values(kind: &ErrorKind<'_, '_>) -> String {
    match kind {
        ErrorKind::Format { want, .. } => format!("it is not a valid {want}"),
        ErrorKind::Pattern { want, .. } => format!("it does not match the pattern `{want}`"),
        ErrorKind::Minimum { want, .. } => format!("must be >={want}"),
        ErrorKind::Maximum { want, .. } => format!("must be <={want}"),
        ErrorKind::ExclusiveMinimum { want, .. } => format!("must be >{want}"),
        ErrorKind::ExclusiveMaximum { want, .. } => format!("must be <{want}"),
        ErrorKind::MultipleOf { want, .. } => format!("it is not a multiple of {want}"),
        ErrorKind::ContentEncoding { want, .. } => format!("it is not encoded as {want}"),
        ErrorKind::ContentMediaType { want, .. } => format!("it is not of the media type {want}"),
        ErrorKind::PropertyName { .. } | ErrorKind::AdditionalProperties { .. } => {
            "a field has a name that is not allowed".to_owned()
        }
        // These have only types, sizes, positions and parts of the schema.
        ErrorKind::Group
        | ErrorKind::Schema { .. }
        | ErrorKind::ContentSchema
        | ErrorKind::Reference { .. }
        | ErrorKind::RefCycle { .. }
        | ErrorKind::FalseSchema
        | ErrorKind::Type { .. }
        | ErrorKind::Enum { .. }
        | ErrorKind::Const { .. }
        | ErrorKind::MinProperties { .. }
        | ErrorKind::MaxProperties { .. }
        | ErrorKind::Required { .. }
        | ErrorKind::Dependency { .. }
        | ErrorKind::DependentRequired { .. }
        | ErrorKind::MinItems { .. }
        | ErrorKind::MaxItems { .. }
        | ErrorKind::Contains
        | ErrorKind::MinContains { .. }
        | ErrorKind::MaxContains { .. }
        | ErrorKind::UniqueItems { .. }
        | ErrorKind::AdditionalItems { .. }
        | ErrorKind::MinLength { .. }
        | ErrorKind::MaxLength { .. }
        | ErrorKind::Not
        | ErrorKind::AllOf
        | ErrorKind::AnyOf
        | ErrorKind::OneOf(_) => kind.to_string(),
    }
}
