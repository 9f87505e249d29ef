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
mod view;

use application::Application;
use cloudlysis_core::manifest::App;

/// A TypeScript module that exports `App`, the type argument of `Client`.
#[must_use]
pub fn typescript(app: &App) -> String {
    typescript::module(&Application::of(app))
}

/// A Python module with a subclass of `cloudlysis.Client`.
#[must_use]
pub fn python(app: &App) -> String {
    python::module(&Application::of(app))
}
