//! NATS subjects: building them from ids, parsing them, and matching them with filters.
//!
//! ```text
//! tenant.<t>.aggregate.<type>.<id>               events of one aggregate         AGGREGATE_EVENTS
//! tenant.<t>.effect.<name>.<command_id>          one effect command              WORKFLOW_COMMANDS
//! tenant.<t>.effect_result.<name>.<command_id>   the result of that command      WORKFLOW_EVENTS
//! tenant.<t>.workflow_event.<saga>.<id>          a timer or a signal             WORKFLOW_EVENTS
//! ```
//!
//! Messages are published on concrete subjects only; each component is a [`token`]. Consumers may filter with
//! wildcards. INV-WIR-1: a subject that is built from a route parses back to the same route.

use super::id::{CommandId, EntityId, Name, TenantId};
use super::token;
use std::fmt;
use std::sync::Arc;
use thiserror::Error;

/// The ids that a subject consists of.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Route {
    /// The events of one aggregate.
    Aggregate { tenant: TenantId, kind: Name, id: EntityId },
    /// One effect command.
    Effect { tenant: TenantId, effect: Name, command: CommandId },
    /// The result of one effect command.
    EffectResult { tenant: TenantId, effect: Name, command: CommandId },
    /// A timer or a signal for a saga instance.
    WorkflowEvent {
        tenant: TenantId,
        saga: Name,
        /// The id of the timer or the signal.
        id: CommandId,
    },
}

impl Route {
    /// The tenant that owns the data.
    #[must_use]
    pub const fn tenant(&self) -> &TenantId {
        match self {
            Self::Aggregate { tenant, .. }
            | Self::Effect { tenant, .. }
            | Self::EffectResult { tenant, .. }
            | Self::WorkflowEvent { tenant, .. } => tenant,
        }
    }

    /// Builds the concrete subject.
    #[must_use]
    pub fn subject(&self) -> Subject {
        let (tenant, class, name, last) = match self {
            Self::Aggregate { tenant, kind, id } => (tenant, "aggregate", kind, id.as_str()),
            Self::Effect { tenant, effect, command } => (tenant, "effect", effect, command.as_str()),
            Self::EffectResult { tenant, effect, command } => {
                (tenant, "effect_result", effect, command.as_str())
            }
            Self::WorkflowEvent { tenant, saga, id } => (tenant, "workflow_event", saga, id.as_str()),
        };
        let mut out = String::with_capacity(48);
        out.push_str("tenant.");
        token::escape_into(&mut out, tenant.as_str());
        for part in [class, name.as_str()] {
            out.push('.');
            out.push_str(part);
        }
        out.push('.');
        token::escape_into(&mut out, last);
        Subject(out.into())
    }

    /// Parses a subject; `None` if it is not a subject of this platform.
    #[must_use]
    pub fn parse(subject: &str) -> Option<Self> {
        let mut parts = subject.split('.');
        if parts.next()? != "tenant" {
            return None;
        }

        let tenant = TenantId::from_token(parts.next()?)?;
        let class = parts.next()?;
        let name = Name::from_token(parts.next()?)?;
        let last = parts.next()?;
        if parts.next().is_some() {
            return None;
        }

        match class {
            "aggregate" => Some(Self::Aggregate { tenant, kind: name, id: EntityId::from_token(last)? }),
            "effect" => Some(Self::Effect { tenant, effect: name, command: CommandId::from_token(last)? }),
            "effect_result" => {
                Some(Self::EffectResult { tenant, effect: name, command: CommandId::from_token(last)? })
            }
            "workflow_event" => {
                Some(Self::WorkflowEvent { tenant, saga: name, id: CommandId::from_token(last)? })
            }
            _ => None,
        }
    }
}

/// The tenant in a subject, even if the rest of the subject is unknown; `None` if there is no tenant.
#[must_use]
pub fn tenant_of(subject: &str) -> Option<TenantId> {
    let mut parts = subject.split('.');
    if parts.next()? != "tenant" {
        return None;
    }
    TenantId::from_token(parts.next()?)
}

/// A concrete subject: it has no wildcards and no empty tokens.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Subject(Arc<str>);

/// The reason why a string is not a valid subject or filter.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum SubjectError {
    /// A token is empty: the string is empty, or it has a leading, trailing or double dot.
    #[error("subject {0:?} has an empty token")]
    EmptyToken(String),
    /// White space or a control character.
    #[error("subject {0:?} has white space or a control character")]
    Whitespace(String),
    /// A wildcard in a concrete subject, a wildcard that is only part of a token, or a `>` that is not at the end.
    #[error("subject {0:?} has a wildcard that is not allowed")]
    Wildcard(String),
}

/// Checks the syntax of a subject. With `wildcards` it checks a filter: `*` is allowed, and `>` as the last token.
fn check_tokens(raw: &str, wildcards: bool) -> Result<(), SubjectError> {
    if raw.chars().any(|c| c.is_whitespace() || c.is_control()) {
        return Err(SubjectError::Whitespace(raw.into()));
    }
    let mut tokens = raw.split('.').peekable();
    while let Some(token) = tokens.next() {
        let last = tokens.peek().is_none();
        match token {
            "" => return Err(SubjectError::EmptyToken(raw.into())),
            "*" if wildcards => {}
            ">" if wildcards && last => {}
            "*" | ">" => return Err(SubjectError::Wildcard(raw.into())),
            _ => {}
        }
    }
    Ok(())
}

impl Subject {
    /// Parses a concrete subject.
    ///
    /// # Errors
    /// [`SubjectError`] when a token is empty, or when there are wildcards or white space.
    pub fn parse(raw: &str) -> Result<Self, SubjectError> {
        check_tokens(raw, false)?;
        Ok(Self(raw.into()))
    }

    /// The subject as NATS sends it.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
impl fmt::Debug for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A subject that may have wildcards: `*` stands for one token, a `>` at the end for one or more.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Filter(Arc<str>);

impl Filter {
    /// Parses a filter.
    ///
    /// # Errors
    /// [`SubjectError`] when a token is empty, a wildcard is in the wrong place, or there is white space.
    pub fn parse(raw: &str) -> Result<Self, SubjectError> {
        check_tokens(raw, true)?;
        Ok(Self(raw.into()))
    }

    /// All events of one aggregate type, of all tenants.
    #[must_use]
    pub fn aggregates(kind: &Name) -> Self {
        Self(format!("tenant.*.aggregate.{kind}.*").into())
    }

    /// All aggregate events, of all tenants.
    #[must_use]
    pub fn every_aggregate() -> Self {
        Self("tenant.*.aggregate.>".into())
    }

    /// All commands of an effect, of all tenants.
    #[must_use]
    pub fn effects(effect: &Name) -> Self {
        Self(format!("tenant.*.effect.{effect}.*").into())
    }

    /// The same filter for one tenant only. A filter that does not begin with `tenant.*` is returned unchanged.
    #[must_use]
    pub fn of_tenant(&self, tenant: &TenantId) -> Self {
        match self.0.strip_prefix("tenant.*.") {
            Some(rest) => Self(format!("tenant.{}.{rest}", tenant.token()).into()),
            None => self.clone(),
        }
    }

    /// The filter as NATS sends it.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the filter can match more than one subject.
    #[must_use]
    pub fn has_wildcards(&self) -> bool {
        self.as_str().split('.').any(|token| matches!(token, "*" | ">"))
    }

    /// Whether the filter matches a concrete subject.
    #[must_use]
    pub fn matches(&self, subject: &str) -> bool {
        let mut tokens = subject.split('.');
        for wanted in self.0.split('.') {
            match (wanted, tokens.next()) {
                (_, None) => return false,
                (">", Some(_)) => return true,
                ("*", Some(_)) => {}
                (wanted, Some(token)) if wanted == token => {}
                (_, Some(_)) => return false,
            }
        }
        tokens.next().is_none()
    }

    /// Whether this filter matches every subject that `other` matches.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        let mut theirs = other.0.split('.');
        for ours in self.0.split('.') {
            match (ours, theirs.next()) {
                // A `>` can stand for several tokens, so a `*` does not cover it.
                (_, None) | ("*", Some(">")) => return false,
                (">", Some(_)) => return true,
                ("*", Some(_)) => {}
                (ours, Some(theirs)) if ours == theirs => {}
                (_, Some(_)) => return false,
            }
        }
        theirs.next().is_none()
    }

    /// Whether at least one subject matches both filters.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let mut ours = self.0.split('.');
        let mut theirs = other.0.split('.');
        loop {
            match (ours.next(), theirs.next()) {
                (None, None) => return true,
                (Some(">"), Some(_)) | (Some(_), Some(">")) => return true,
                (None, Some(_)) | (Some(_), None) => return false,
                (Some("*"), Some(_)) | (Some(_), Some("*")) => {}
                (Some(a), Some(b)) if a == b => {}
                (Some(_), Some(_)) => return false,
            }
        }
    }
}

impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn filter(raw: &str) -> Filter {
        Filter::parse(raw).expect("a filter")
    }

    #[test]
    fn subjects_are_built_from_escaped_ids() {
        let route = Route::Aggregate {
            tenant: TenantId::parse("acme").expect("tenant"),
            kind: Name::parse("order").expect("name"),
            id: EntityId::parse("o.1").expect("id"),
        };
        assert_eq!(route.subject().as_str(), "tenant.acme.aggregate.order.o=2E1");
        let route = Route::EffectResult {
            tenant: TenantId::default_tenant(),
            effect: Name::parse("charge").expect("name"),
            command: CommandId::parse("w-1").expect("id"),
        };
        assert_eq!(route.subject().as_str(), "tenant._.effect_result.charge.w-1");
        for foreign in ["", "tenant", "tenant.a.b", "tenant.a.aggregate.order.x.y", "tenant.a.other.n.x"] {
            assert_eq!(Route::parse(foreign), None, "{foreign}");
        }
    }

    #[test]
    fn filters_match_like_those_of_nats() {
        assert!(filter("a.*.c").matches("a.b.c"));
        assert!(!filter("a.*.c").matches("a.b.c.d"));
        assert!(filter("a.>").matches("a.b.c"));
        assert!(!filter("a.>").matches("a"));
        assert!(filter("tenant.*.aggregate.>").covers(&filter("tenant.*.aggregate.order.*")));
        assert!(!filter("tenant.*.aggregate.order.*").covers(&filter("tenant.*.aggregate.>")));
        assert!(filter("a.*").overlaps(&filter("*.b")));
        assert!(!filter("a.*").overlaps(&filter("b.>")));
        for bad in ["", ".", "a.", "a..b", "a.>.b", "a b"] {
            assert!(Filter::parse(bad).is_err(), "{bad}");
        }
        assert!(Subject::parse("a.*").is_err());
    }

    proptest! {
            #[test]
            fn a_route_is_built_into_a_subject_and_parsed_back(
                tenant in "[A-Za-z0-9_-]{0,12}",
                name in "[A-Za-z][A-Za-z0-9_-]{0,12}",
                id in "[a-z.*> =_:é\u{1F980}-]{1,8}",
                which in 0..4,
            ) {
                let tenant = TenantId::parse(&tenant).expect("tenant");
                let name = Name::parse(&name).expect("name");
                let route = match which {
                    0 => Route::Aggregate { tenant, kind: name, id: EntityId::parse(&id).expect("id") },
                    1 => Route::Effect { tenant, effect: name, command: CommandId::parse(&id).expect("id") },
                    2 => Route::WorkflowEvent { tenant, saga: name, id: CommandId::parse(&id).expect("id") },
                    _ => Route::EffectResult { tenant, effect: name, command: CommandId::parse(&id).expect("id") },
                };
                let subject = route.subject();
                prop_assert!(Subject::parse(subject.as_str()).is_ok());
                prop_assert_eq!(Route::parse(subject.as_str()), Some(route));
            }

            #[test]
            fn a_covering_filter_matches_what_the_other_filter_matches(
                a in prop::collection::vec(prop::sample::select(vec!["a", "b", "*"]), 1..4),
                b in prop::collection::vec(prop::sample::select(vec!["a", "b", "*"]), 1..4),
                subject in prop::collection::vec(prop::sample::select(vec!["a", "b", "c"]), 1..4),
            ) {
                let a = filter(&a.join("."));
    let b = filter(&b.join("."));
    let subject = subject.join(".");
                if a.covers(&b) && b.matches(&subject) {
                    prop_assert!(a.matches(&subject));
                }
                if a.matches(&subject) && b.matches(&subject) {
                    prop_assert!(a.overlaps(&b));
                }
            }
        }
}
