//! Writes the types of an application for the clients in `nodes/clients`, from its OpenAPI document.
//!
//! - A type accepts the values of its schema, and often more: bounds, patterns and conditions are left to the nodes. But an
//!   object has only the fields that its schema names, unless the schema allows others explicitly.
//! - Names and descriptions of users never become code: they are quoted, escaped or replaced.

mod application;
mod names;
mod python;
mod schema;
#[cfg(test)]
mod tests;
mod typescript;

use application::Application;
use serde_json::Value;

/// A TypeScript module that exports `App`, the type argument of `Client`.
#[must_use]
pub fn typescript(openapi: &Value) -> String {
    typescript::module(&Application::of(openapi))
}

/// A Python module with a subclass of `cloudlysis.Client`.
#[must_use]
pub fn python(openapi: &Value) -> String {
    python::module(&Application::of(openapi))
}
