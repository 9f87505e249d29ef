//! The types of the values of `with`, beside those of the fields that a filter compares them with.
//!
//! A decimal, a timestamp or a duration is written with its conversion, as in `cents > decimal("1.50")`. That is left out if the
//! field has such a type itself: the query then reads the string by that type, and can use the index of the field.
//!
//! The filter is parsed with a sample in the place of one name. The conditions that change are those that use the name.

use super::filter::RowFilter;
use crate::cel::{Kind, Shape, Shapes, Type};
use crate::program::reader::Reader;
use crate::query::Field;
use crate::query::filter::Condition;
use serde_json::{Value, json};

/// One kind that a value of `with`, or each item of its list, can have.
#[derive(Clone, Copy)]
struct Candidate<'n> {
    name: &'n str,
    kind: Kind,
    is_list: bool,
}

/// A field without a function that is compared with a value.
struct Use {
    field: Field,
    /// The value is looked for in the list or the object of the field.
    is_membership: bool,
}

impl RowFilter {
    /// Chooses the conversions, and reports the values that can never be compared. `with` has the types of the values.
    pub(in crate::manifest) fn infer(&mut self, with: &Type, row: &Type, reader: &mut Reader<'_>) {
        let mut shapes = Shapes::new();
        for name in self.examples.keys() {
            let of_value = with.field(name);
            let candidates = candidates(name, &of_value);

            let shape = of_value.shape();
            let is_typed = |candidate: &&Candidate<'_>| Type::from(candidate.kind).shape().is_typed_string();
            if candidates
                .iter()
                .find(is_typed)
                .is_some_and(|typed| self.needs_conversion(*typed, &shape, row))
            {
                shapes.insert(name.clone(), shape);
            }

            let mut misfits = candidates.iter().map(|candidate| self.misfit(*candidate, &shapes, row));
            if let Some(Some(why)) = misfits.next()
                && misfits.all(|other| other.is_some())
            {
                let help = "convert the value in `with`, as in `int(x)`, `decimal(x)`, `timestamp(x)` or `string(x)`";
                reader.type_warning(
                    self.span,
                    format!("`${name}` is {of_value}, but {why}"),
                    Some(help.to_owned()),
                );
            }
        }
        self.reads.set_shapes(shapes);
    }

    fn needs_conversion(&self, candidate: Candidate<'_>, shape: &Shape, row: &Type) -> bool {
        let row = row.shape();
        let lacks_type = |one: &Use| !one.field.shape_in(&row).is_some_and(Shape::is_typed_string);
        let is_needed = self.uses(candidate, &Shapes::new()).map_or(true, |uses| uses.iter().any(lacks_type));

        // Some places take only a string, such as that in `startsWith($x)` or `decimal($x)`.
        let converted = Shapes::from([(candidate.name.to_owned(), shape.clone())]);
        is_needed && self.uses(candidate, &converted).is_ok()
    }

    /// Why the filter cannot use a value of this kind.
    fn misfit(&self, candidate: Candidate<'_>, shapes: &Shapes, row: &Type) -> Option<String> {
        let is_converted = shapes.contains_key(candidate.name);
        let uses = match self.uses(candidate, &Shapes::new()) {
            Ok(uses) => uses,
            Err(_) if is_converted => return None,
            Err(error) => return Some(format!("the filter is invalid with that: {error}")),
        };

        uses.iter().find_map(|one| {
            let of_field = one.type_in(row);
            let mut kinds = of_field.kinds().filter(|kind| *kind != Kind::Null).peekable();
            let is_unknown = of_field.is_dynamic() || kinds.peek().is_none();
            let fits = is_unknown || kinds.any(|kind| is_comparable(candidate.kind, kind, is_converted));

            let part = if one.is_membership { "each item of " } else { "" };
            (!fits).then(|| format!("{part}`{}` is {of_field}", one.field))
        })
    }

    /// The uses of a name, with the first sample that gives a valid filter. Otherwise the last error.
    fn uses(
        &self,
        Candidate { name, kind, is_list }: Candidate<'_>,
        shapes: &Shapes,
    ) -> Result<Vec<Use>, String> {
        let before = self.condition(&self.examples, &Shapes::new())?;
        let samples = samples(kind).into_iter().map(|sample| if is_list { json!([sample]) } else { sample });

        let mut values = self.examples.clone();
        let mut after = Ok(before.clone());
        for sample in samples.filter(|sample| *sample != self.examples[name]) {
            values[name] = sample;
            after = self.condition(&values, shapes);
            if after.is_ok() {
                break;
            }
        }

        let after = after?;
        let changed = before.leaves().into_iter().zip(after.leaves()).filter(|(one, other)| one != other);
        Ok(changed.filter_map(|(_, condition)| Use::of(condition)).collect())
    }
}

impl Use {
    fn of(condition: &Condition) -> Option<Self> {
        let (Condition::Compare(field, ..) | Condition::OneOf(field, _) | Condition::HasItem(field, _)) =
            condition
        else {
            return None;
        };
        field.is_plain().then(|| Self {
            field: field.clone(),
            is_membership: matches!(condition, Condition::HasItem(..)),
        })
    }

    /// The type of what the value is compared with. A path continues in the items of a list.
    fn type_in(&self, row: &Type) -> Type {
        let path = self.field.path().unwrap_or_default();
        let of_field = path.iter().fold(row.clone(), |parent, name| parent.or(&parent.item()).field(name));
        if self.is_membership { of_field.item() } else { of_field }
    }
}

/// Null is left out: a value that may be null is usually not null where it is used.
fn candidates<'n>(name: &'n str, of_value: &Type) -> Vec<Candidate<'n>> {
    let of_item = of_value.item();
    let own = of_value.kinds().filter(|kind| *kind != Kind::List).map(|kind| Candidate {
        name,
        kind,
        is_list: false,
    });
    let of_items = of_item.kinds().map(|kind| Candidate { name, kind, is_list: true });
    own.chain(of_items).filter(|candidate| candidate.kind != Kind::Null).collect()
}

/// Values in JSON that stand for all values of a kind.
fn samples(kind: Kind) -> Vec<Value> {
    let time = json!("2026-02-03T04:05:06Z");
    let decimal = json!("7.25");
    match kind {
        Kind::Bool => vec![json!(true), json!(false)],
        Kind::Int | Kind::UInt | Kind::Double => vec![json!(7), json!(8)],
        Kind::Decimal | Kind::StoredDecimal | Kind::Numeric => vec![decimal],
        Kind::Timestamp | Kind::StoredTimestamp | Kind::DateTime | Kind::PlatformTime => vec![time],
        Kind::Duration | Kind::StoredDuration => vec![json!("7s")],
        Kind::String => vec![time, decimal],
        Kind::List => vec![json!([])],
        Kind::Map => vec![json!({})],
        // Nothing is known of these, or they are reported as values that JSON does not have.
        Kind::Dyn | Kind::Opaque | Kind::Null | Kind::Bytes | Kind::Optional | Kind::Type => Vec::new(),
    }
}

/// A plain string can be a date, a time or an amount. A number can be seconds. A decimal is a number only with its conversion.
fn is_comparable(value: Kind, field: Kind, is_converted: bool) -> bool {
    let is_number =
        |kind: Kind| matches!(kind.restored(), Kind::Int | Kind::UInt | Kind::Double | Kind::Decimal);
    let has_plain_string = value.restored() == Kind::String || field.restored() == Kind::String;

    value.restored() == field.restored()
        || (value.is_string() && field.is_string() && has_plain_string)
        || (is_number(value) && field == Kind::StoredDuration)
        || (is_number(value) && is_number(field) && (is_converted || !value.is_string()))
}
