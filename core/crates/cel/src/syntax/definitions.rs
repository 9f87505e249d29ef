//! Definitions: the constants and functions that the expressions of an application share.
//!
//! ```yaml
//! free_until_hours: 24
//! with_vat(price): (decimal(price) * decimal('1.21')).round(2)
//! ```
//!
//! A definition reads only its parameters and earlier definitions, so there is no recursion. A constant without an expression
//! is kept as JSON, and is never copied. Its only limit is that of its file.

use crate::syntax::ExprError;
use crate::syntax::parser::{Parsed, parse_body};
use crate::values::types::Type;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

const TEXT_BYTES_MAX: usize = 128;

/// The definitions that the expressions of a file can use.
#[derive(Clone, Debug, Default)]
pub struct Definitions(Arc<BTreeMap<String, Arc<Definition>>>);

pub struct Definition {
    pub(crate) name: String,
    /// The number of parameters; `None` for a constant.
    parameters: Option<usize>,
    pub(crate) body: Body,
    text: OnceLock<String>,
}

pub(crate) enum Body {
    Json(Json, Type),
    Expression(Parsed, String),
}

/// Prints only the name: the rest is long, and can be read in the manifests.
impl fmt::Debug for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl Definition {
    pub(crate) const fn parsed(&self) -> Option<&Parsed> {
        match &self.body {
            Body::Json(..) => None,
            Body::Expression(parsed, _) => Some(parsed),
        }
    }

    pub(crate) fn depth(&self) -> usize {
        self.parsed().map_or(0, |parsed| parsed.root.depth)
    }

    pub(crate) fn nodes(&self) -> usize {
        self.parsed().map_or(0, |parsed| parsed.nodes)
    }

    /// The names of the definitions that it uses, directly or through others.
    pub(crate) fn uses(&self) -> impl Iterator<Item = &String> {
        self.parsed().into_iter().flat_map(|parsed| &parsed.uses)
    }

    /// The string that it always is.
    pub(crate) fn as_string(&self) -> Option<&str> {
        match &self.body {
            Body::Json(json, _) => json.as_str(),
            Body::Expression(parsed, _) => parsed.root.as_string_literal(),
        }
    }

    /// Its value or its source. A constant can be large, so a long text is replaced by its FNV-1a hash, which is computed once.
    pub(crate) fn text(&self) -> &str {
        self.text.get_or_init(|| {
            let text = match &self.body {
                Body::Json(json, _) => json.to_string(),
                Body::Expression(_, source) => source.clone(),
            };
            if text.len() <= TEXT_BYTES_MAX {
                return text;
            }

            let add = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
            format!("#{:x}", text.bytes().fold(0xcbf2_9ce4_8422_2325, add))
        })
    }

    /// Whether both have the same meaning, if the definitions that they use have.
    fn is_same(&self, other: &Self) -> bool {
        let has_same_body = match (&self.body, &other.body) {
            (Body::Json(own, _), Body::Json(other, _)) => own == other,
            (Body::Expression(_, own), Body::Expression(_, other)) => own == other,
            (Body::Json(..), Body::Expression(..)) | (Body::Expression(..), Body::Json(..)) => false,
        };
        has_same_body && self.parameters == other.parameters
    }
}

impl Definitions {
    /// Adds a function, or a constant if it has no parameters. It may use the definitions that were added before.
    ///
    /// # Errors
    /// When the expression is invalid.
    pub fn add(
        &mut self,
        name: &str,
        parameters: Option<Vec<String>>,
        source: &str,
    ) -> Result<(), ExprError> {
        let parsed = parse_body(source, parameters.as_deref().unwrap_or_default(), self)?;

        // The names of the parameters are a part of the meaning.
        let text = format!("{}: {source}", parameters.as_deref().unwrap_or_default().join(","));
        self.insert(name, parameters.as_ref().map(Vec::len), Body::Expression(parsed, text));
        Ok(())
    }

    /// Adds a constant that stands for itself.
    pub fn add_value(&mut self, name: &str, value: Json) {
        let of_value = Type::of_json(&value);
        self.insert(name, None, Body::Json(value, of_value));
    }

    fn insert(&mut self, name: &str, parameters: Option<usize>, body: Body) {
        let definition = Definition { name: name.to_owned(), parameters, body, text: OnceLock::new() };
        Arc::make_mut(&mut self.0).insert(name.to_owned(), Arc::new(definition));
    }

    pub(crate) fn constant(&self, name: &str) -> Option<&Arc<Definition>> {
        self.0.get(name).filter(|definition| definition.parameters.is_none())
    }

    /// A function, and the number of its parameters.
    pub(crate) fn function(&self, name: &str) -> Option<(&Arc<Definition>, usize)> {
        let definition = self.0.get(name)?;
        Some((definition, definition.parameters?))
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// The expression of a definition, and the number of its parameters.
    pub fn expression(&self, name: &str) -> Option<(&Parsed, usize)> {
        let definition = self.0.get(name)?;
        Some((definition.parsed()?, definition.parameters.unwrap_or(0)))
    }

    /// Whether both have the same definition with this name.
    pub fn agree_on(&self, other: &Self, name: &str) -> bool {
        self.0.get(name).zip(other.0.get(name)).is_some_and(|(own, other)| own.is_same(other))
    }
}
