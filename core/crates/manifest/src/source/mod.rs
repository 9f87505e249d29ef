//! The files of an application as text: YAML with positions, exact numbers, and diagnostics that point into a file.

mod alignment;
pub(crate) mod bare_keys;
pub mod diagnostic;
pub mod exact;
pub mod identifiers;
mod lines;
pub mod repair;
pub mod shorthand;
pub mod yaml;

pub use alignment::align;
pub use cloudlysis_cel::{Certainty, suggest};
pub use diagnostic::Diagnostic;
pub use lines::SourceLines;

/// A file of the application's folder.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SourceFile {
    /// The path relative to the application's folder, with `/`.
    pub path: String,
    pub text: String,
}
