//! The fields of a payload that a program reads. If the program fails, they tell the caller where to look.
//!
//! The result depends only on the manifest and on the payload, so it shows nothing of a state.
//!
//! Limit: only paths such as `command.payload.a.b` are known, from all cases of the program. A field that an expression
//! tests with `has` is left out. At most [`FIELDS_MAX`] fields are reported.

use super::payload::FieldError;
use serde_json::Value;
use std::collections::BTreeSet;

const FIELDS_MAX: usize = 50;

/// Paths inside a payload.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct PayloadReads(BTreeSet<Vec<String>>);

impl PayloadReads {
    /// Adds a path that an expression reads, if it leads into the payload of a command or an event.
    pub(crate) fn add(&mut self, path: &[String]) {
        if let [variable, field, inside @ ..] = path
            && matches!(variable.as_str(), "command" | "event")
            && field == "payload"
            && !inside.is_empty()
        {
            self.0.insert(inside.to_vec());
        }
    }

    /// The fields that are missing or null. If there are none, all fields.
    pub(crate) fn errors(&self, payload: &Value) -> Vec<FieldError> {
        let mut absent = Vec::new();
        let mut present = Vec::new();
        for path in &self.0 {
            let field = format!("payload.{}", path.join("."));
            let (errors, message) = match path.iter().try_fold(payload, |value, name| value.get(name)) {
                None => (&mut absent, "it is missing"),
                Some(Value::Null) => (&mut absent, "it is null"),
                Some(_) => (&mut present, "the program that failed reads it"),
            };
            errors.push(FieldError { field, message: message.to_owned() });
        }

        let mut errors = if absent.is_empty() { present } else { absent };
        errors.truncate(FIELDS_MAX);
        errors
    }
}
