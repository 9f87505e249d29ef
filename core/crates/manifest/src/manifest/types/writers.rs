//! Compares what several programs write into one state or row. Without a schema, a mistake of one program only adds a field
//! or a type, and the programs that read it have no finding.
//!
//! Limit: it compares the fields at the top level.

use super::conformity::Misfit;
use crate::cel::{Kind, Object, Type};
use crate::program::Reads;
use strsim::osa_distance;

/// All that is written into one state or row, and the programs that read it.
pub(super) struct Writers<'w> {
    /// Its name in expressions.
    pub(super) variable: &'w str,
    /// The type of each section that writes it.
    pub(super) sections: Vec<&'w Object>,
    /// The initial state of an aggregate. It is one of the sections too.
    pub(super) initial: Option<&'w Object>,
    pub(super) readers: Vec<&'w Reads>,
}

impl Writers<'_> {
    /// The fields of one section that do not fit those of the others.
    pub(super) fn misfits(&self, section: &Object) -> Vec<Misfit> {
        let fields = section.fields.iter();
        fields
            .filter_map(|(field, value)| {
                self.misspelt(field, section).or_else(|| self.mistyped(field, value))
            })
            .collect()
    }

    /// A field of the first section that this one drops, although it is needed. Clients read all fields of a row.
    pub(super) fn dropped(&self, section: &Object) -> Option<Misfit> {
        let first = self.sections.first().filter(|_| !section.fields.is_empty() && !section.is_open)?;
        let is_needed = |field: &&String| self.variable == "view" || self.is_read(field);
        let field =
            first.fields.keys().filter(|field| !section.fields.contains_key(*field)).find(is_needed)?;

        let message = format!("`{0}` replaces the whole {0}, and so removes `{field}`", self.variable);
        Some((
            message.replace("whole view", "row"),
            Some(format!("`set` changes only some fields; to clear this one, add `{field}: null`")),
        ))
    }

    fn values_of(&self, field: &str) -> impl Iterator<Item = &Type> {
        self.sections.iter().filter_map(move |section| section.fields.get(field))
    }

    fn is_read(&self, field: &str) -> bool {
        self.readers.iter().any(|reads| reads.names(&[self.variable, field]))
    }

    fn is_in_use(&self, field: &str) -> bool {
        self.values_of(field).nth(1).is_some() || self.is_read(field)
    }

    /// A field that appears only in this section, and has nearly the name of one that is in use.
    fn misspelt(&self, field: &str, section: &Object) -> Option<Misfit> {
        if self.is_in_use(field) {
            return None;
        }

        // A field that keeps its initial value for ever was probably meant, even if its name differs more.
        let is_never_set = |other: &str| {
            self.initial.is_some_and(|initial| initial.fields.contains_key(other))
                && self.values_of(other).count() == 1
        };
        let is_meant = |other: &&String| match typing_mistakes(field, other) {
            Some(0 | 1) => self.is_in_use(other),
            Some(2) => self.is_read(other) && is_never_set(other),
            _ => false,
        };
        let others = self.sections.iter().flat_map(|other| other.fields.keys());
        let meant = others.filter(|other| !section.fields.contains_key(*other)).find(is_meant)?;

        let message = format!("no other program writes or reads `{}.{field}`", self.variable);
        Some((message, Some(format!("did you mean `{meant}`? Otherwise declare it in a schema"))))
    }

    /// A value that looks like those of the other sections, but has another type.
    fn mistyped(&self, field: &str, value: &Type) -> Option<Misfit> {
        let is_only = |kind: Kind| value.kinds().eq([kind]);
        let is_spelled = |spells: fn(&str) -> bool| {
            is_only(Kind::String)
                && value.strings().is_some_and(|texts| texts.iter().all(|text| spells(text)))
        };
        let all = Type::union(self.values_of(field).cloned());
        // A decimal is a string in JSON, so its constants have quotes.
        let may_be_decimal = all.has(Kind::StoredDecimal) || all.has(Kind::Numeric) || all.is_dynamic();

        let (other, help) = if all.has(Kind::Bool) && is_spelled(|text| text.parse::<bool>().is_ok()) {
            (Kind::Bool, "remove the quotes")
        } else if all.has(Kind::Int) && !may_be_decimal && is_spelled(|text| text.parse::<i64>().is_ok()) {
            (Kind::Int, "remove the quotes")
        } else if all.has(Kind::Bool) && is_only(Kind::Int) {
            (Kind::Bool, "write `true` or `false`")
        } else if all.has(Kind::Map) && is_only(Kind::List) && value.item().is_never() {
            (Kind::Map, "write `{}`")
        } else {
            return None;
        };
        let message =
            format!("`{}.{field}` is {value} here, but {} elsewhere", self.variable, other.described());
        Some((message, Some(help.to_owned())))
    }
}

/// The number of typing mistakes between two names. Case and underscores do not count. `None` if they differ on purpose: in
/// their first letter, in a number, or by a plural.
fn typing_mistakes(one: &str, other: &str) -> Option<usize> {
    let plain = |name: &str| name.to_lowercase().replace('_', "");
    let one = plain(one);
    let other = plain(other);

    let have_same_digits = one.matches(char::is_numeric).eq(other.matches(char::is_numeric));
    let is_plural = one.strip_suffix('s') == Some(&other) || other.strip_suffix('s') == Some(&one);
    let are_alike = one.chars().next() == other.chars().next() && have_same_digits && !is_plural;
    let mistakes = osa_distance(&one, &other);

    // Short words differ by one letter all the time.
    (are_alike && (mistakes == 0 || one.len().max(other.len()) > 4)).then_some(mistakes)
}
