//! What the evaluator knows of an input beyond its JSON: which strings are decimals or times, and which numbers are integers.
//!
//! A shape refuses nothing. A value that does not fit it is read as if there were none.
//!
//! Shapes are stored with the definitions of sagas and views, and are a part of their hashes. So their JSON must not change.

use super::value::Origin;
use cloudlysis_machine::CollectTree;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shape {
    #[default]
    Unknown,
    /// A string. As the shape of a list or an object: all strings in it.
    String,
    Integer,
    Decimal,
    /// A timestamp that a program has stored.
    Timestamp,
    /// A timestamp as a client has written it.
    DateTime,
    /// A timestamp of the platform. These all have one form, so they also sort as strings.
    PlatformTime,
    Duration,
    List(Box<Shape>),
    /// The shapes of some fields, and that of all others.
    Object(BTreeMap<String, Shape>, Box<Shape>),
}

/// The shapes of variables, by name. Those that are unknown are left out.
pub type Shapes = BTreeMap<String, Shape>;

pub(crate) static UNKNOWN: Shape = Shape::Unknown;

impl Shape {
    pub(crate) fn list(item: Self) -> Self {
        if item == Self::Unknown { Self::Unknown } else { Self::List(Box::new(item)) }
    }

    pub(crate) fn object(mut fields: BTreeMap<String, Self>, others: Self) -> Self {
        fields.retain(|_, shape| *shape != others);
        if fields.is_empty() && others == Self::Unknown {
            Self::Unknown
        } else {
            Self::Object(fields, Box::new(others))
        }
    }

    #[must_use]
    pub fn field(&self, name: &str) -> &Self {
        if let Self::Object(fields, others) = self {
            return fields.get(name).unwrap_or(others);
        }
        self.inherited()
    }

    /// The shape of the value at a path of fields.
    pub fn at(&self, path: &[impl AsRef<str>]) -> &Self {
        path.iter().fold(self, |shape, name| shape.field(name.as_ref()))
    }

    /// Whether it is a string that is compared by its meaning.
    #[must_use]
    pub const fn is_typed_string(&self) -> bool {
        matches!(self, Self::Decimal | Self::Timestamp | Self::DateTime | Self::PlatformTime | Self::Duration)
    }

    /// Whether it, or a shape inside it, is of this kind.
    pub fn contains(&self, is_wanted: fn(&Self) -> bool) -> bool {
        if let Self::Object(fields, others) = self {
            return fields.values().chain([&**others]).any(|shape| shape.contains(is_wanted));
        }
        if let Self::List(item) = self { item.contains(is_wanted) } else { is_wanted(self) }
    }

    #[must_use]
    pub fn item(&self) -> &Self {
        if let Self::List(item) = self { item } else { self.inherited() }
    }

    /// The shape of the parts of a value for which it has none.
    fn inherited(&self) -> &Self {
        if matches!(self, Self::String) { self } else { &UNKNOWN }
    }

    /// The origin of a string that has this shape.
    pub(crate) const fn origin(&self) -> Origin {
        match self {
            Self::Unknown | Self::Integer | Self::List(_) | Self::Object(..) => Origin::Untyped,
            Self::String => Origin::String,
            Self::Decimal => Origin::Decimal,
            Self::Timestamp => Origin::Timestamp,
            Self::DateTime | Self::PlatformTime => Origin::DateTime,
            Self::Duration => Origin::Duration,
        }
    }

    /// The part that concerns the values at these paths.
    pub fn only(&self, paths: &[&[String]]) -> Self {
        if paths.iter().any(|path| path.is_empty()) {
            return self.clone();
        }

        let mut inner_paths: BTreeMap<&String, Vec<&[String]>> = BTreeMap::new();
        for (name, inner) in paths.iter().filter_map(|path| path.split_first()) {
            inner_paths.entry(name).or_default().push(inner);
        }
        let fields =
            inner_paths.into_iter().map(|(name, inner)| (name.clone(), self.field(name).only(&inner)));
        Self::object(fields.collect_tree(), Self::Unknown)
    }
}
