//! Maps the subjects of an import between the exporter and the importer.
//!
//! ```text
//!  subject: orders.*.*.>     to: shop.$2.$1.>     orders.a.b.c.d ◄─► shop.b.a.c.d
//! ```
//!
//! In `to`, a wildcard of the subject is `$n`, `{{wildcard(n)}}`, or `*` for the next one. Each must occur exactly once,
//! so that a mapping works in both directions.

use super::subject;
use bytes::Bytes;
use cloudlysis_machine::wire::subject::Filter;
use thiserror::Error;

/// Why `to` does not fit the subject of its import.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum MappingError {
    #[error("`to` is not a valid subject: {0:?}")]
    Invalid(String),
    #[error("`to` must use each wildcard of the subject exactly once: {0:?}")]
    Wildcards(String),
    #[error("`to` has a function other than `wildcard`: {0:?}")]
    Function(String),
}

/// A token of the resulting subject.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Part {
    Literal(String),
    /// The token with this index.
    Token(usize),
    /// All tokens from this index on.
    Rest(usize),
}

/// See the module documentation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Mapping {
    input: Filter,
    output: Filter,
    parts: Vec<Part>,
}

impl Mapping {
    /// The mapping of a stream import.
    pub(super) fn to_importer(exported: &Filter, to: &str) -> Result<Self, MappingError> {
        let tokens: Vec<&str> = exported.as_str().split('.').collect();
        let wildcards: Vec<usize> = (0..tokens.len()).filter(|at| matches!(tokens[*at], "*" | ">")).collect();
        let misused = || MappingError::Wildcards(to.to_owned());

        let mut parts = Vec::new();
        let mut stars = 0;
        for token in to.split('.') {
            stars += usize::from(token == "*");
            let number = if token == "*" { Some(stars) } else { wildcard_number(token)? };
            parts.push(match number {
                Some(number) => {
                    let index = number.checked_sub(1).and_then(|nth| wildcards.get(nth));
                    Part::Token(*index.filter(|at| tokens[**at] == "*").ok_or_else(misused)?)
                }
                None if token == ">" && tokens.last() == Some(&">") => Part::Rest(tokens.len() - 1),
                None if token == ">" => return Err(misused()),
                None => Part::Literal(token.to_owned()),
            });
        }

        let mut used: Vec<usize> = parts.iter().filter_map(Part::index).collect();
        used.sort_unstable();
        if used != wildcards {
            return Err(misused());
        }

        let pattern: Vec<&str> = parts.iter().map(Part::pattern).collect();
        let output = Filter::parse(&pattern.join(".")).map_err(|_| MappingError::Invalid(to.to_owned()))?;
        Ok(Self { input: exported.clone(), output, parts })
    }

    /// The mapping of a service import.
    pub(super) fn to_exporter(exported: &Filter, to: &str) -> Result<Self, MappingError> {
        // Any number of subjects can lead to a service without wildcards.
        if !exported.has_wildcards() {
            let input = Filter::parse(to).map_err(|_| MappingError::Invalid(to.to_owned()))?;
            let parts = vec![Part::Literal(exported.as_str().to_owned())];
            return Ok(Self { input, output: exported.clone(), parts });
        }

        let forward = Self::to_importer(exported, to)?;
        let part_for = |(index, token): (usize, &str)| match forward
            .parts
            .iter()
            .position(|part| part.index() == Some(index))
        {
            Some(at) if token == ">" => Part::Rest(at),
            Some(at) => Part::Token(at),
            None => Part::Literal(token.to_owned()),
        };
        let parts = exported.as_str().split('.').enumerate().map(part_for).collect();
        Ok(Self { input: forward.output, output: forward.input, parts })
    }

    /// The subjects that are mapped.
    pub(super) const fn input(&self) -> &Filter {
        &self.input
    }

    /// The subjects that can result.
    pub(super) const fn output(&self) -> &Filter {
        &self.output
    }

    /// `None` if the mapping does not apply to this subject.
    pub(super) fn apply(&self, subject: &[u8]) -> Option<Bytes> {
        if !subject::matches(self.input.as_str().as_bytes(), subject) {
            return None;
        }

        let tokens: Vec<&[u8]> = subject.split(|byte| *byte == b'.').collect();
        let mut mapped = Vec::new();
        for part in &self.parts {
            match part {
                Part::Literal(token) => mapped.push(token.as_bytes()),
                Part::Token(index) => mapped.push(tokens.get(*index)?),
                Part::Rest(index) => mapped.extend(tokens.get(*index..)?),
            }
        }
        Some(mapped.join(&b'.').into())
    }
}

impl Part {
    const fn index(&self) -> Option<usize> {
        match self {
            Self::Literal(_) => None,
            Self::Token(index) | Self::Rest(index) => Some(*index),
        }
    }

    fn pattern(&self) -> &str {
        match self {
            Self::Literal(token) => token,
            Self::Token(_) => "*",
            Self::Rest(_) => ">",
        }
    }
}

/// The `n` of `$n` or `{{wildcard(n)}}`; `None` for a literal token.
fn wildcard_number(token: &str) -> Result<Option<usize>, MappingError> {
    let Some(function) = token.strip_prefix("{{").and_then(|rest| rest.strip_suffix("}}")) else {
        return Ok(token.strip_prefix('$').and_then(|number| number.parse().ok()));
    };

    let function = function.to_ascii_lowercase().replace(' ', "");
    let argument = function.strip_prefix("wildcard(").and_then(|rest| rest.strip_suffix(')'));
    let number = argument.and_then(|number| number.parse().ok());
    number.map(Some).ok_or_else(|| MappingError::Function(token.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(text: &str) -> Filter {
        Filter::parse(text).expect("a filter")
    }

    #[test]
    fn a_mapping_works_in_both_directions() {
        for (exported, to, in_exporter, in_importer) in [
            ("a", "b.c", "a", "b.c"),
            ("a.*.*.>", "b.$2.$1.>", "a.1.2.3.4", "b.2.1.3.4"),
            ("a.*.*", "*.b.*", "a.1.2", "1.b.2"),
            ("$JS.*", "$X.{{ Wildcard(1) }}", "$JS.1", "$X.1"),
        ] {
            let stream = Mapping::to_importer(&filter(exported), to).expect("valid");
            assert_eq!(stream.apply(in_exporter.as_bytes()), Some(in_importer.into()));
            assert_eq!(stream.apply(b"other"), None);

            let service = Mapping::to_exporter(&filter(exported), to).expect("valid");
            assert_eq!(service.apply(in_importer.as_bytes()), Some(in_exporter.into()));
        }
    }

    #[test]
    fn each_wildcard_must_be_used_once() {
        for (exported, to) in
            [("a.*", "b"), ("a.*", "$1.$1"), ("a.*", "$2"), ("a.*", "$0"), ("a.>", "$1"), ("a", "b.>")]
        {
            let refused = Mapping::to_importer(&filter(exported), to);
            assert_eq!(refused, Err(MappingError::Wildcards(to.to_owned())));
        }
    }
}
