//! Diagnostics: errors and warnings about a manifest, with their position and a proposal.

use super::yaml::Span;
use std::fmt;

/// An error or a warning in one file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Diagnostic {
    /// The path of the file, relative to the application's folder.
    pub file: String,
    pub span: Span,
    pub message: String,
    /// A proposal for a correction.
    pub help: Option<String>,
    /// Warnings do not prevent the application from being loaded.
    pub is_warning: bool,
}

impl Diagnostic {
    /// An error without a proposal.
    #[must_use]
    pub fn new(file: &str, span: Span, message: String) -> Self {
        Self { file: file.to_owned(), span, message, help: None, is_warning: false }
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.span.start, self.message)?;
        if let Some(help) = &self.help {
            write!(f, " ({help})")?;
        }
        Ok(())
    }
}
