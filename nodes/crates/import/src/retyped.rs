//! What a row meant while its columns had other types.
//!
//! Earlier releases have recorded a row only under the hash of its payload. After a change of the schema, nothing else finds it.
//!
//! Limit: [`RETYPED_MAX`] for one row. In each, one column has another type, or all columns of one type have the same other one.

use crate::columns::Field;
use crate::options::Kind;
use crate::row::Retyped;
use serde_json::Value;

const RETYPED_MAX: usize = 32;

/// `read` gives the value of the field with an index, if its cell can have this type. The keys are still empty.
pub(crate) fn of(
    fields: &[Field],
    payload: &Value,
    read: impl Fn(usize, Kind) -> Option<Value>,
) -> Vec<Retyped> {
    let mut together = Vec::new();
    let mut singly = Vec::new();
    for (_, kind) in Kind::NAMED {
        let other_value = |(index, field): (usize, &Field)| {
            let own = field.path.iter().fold(payload, |object, name| &object[name]);
            let value = read(index, kind).filter(|value| value != own)?;
            Some((field.kind, (field.path.clone(), value)))
        };
        let changes = Vec::from_iter(fields.iter().enumerate().filter_map(other_value));

        for own_kind in Kind::NAMED.map(|(_, kind)| Some(kind)) {
            let of_kind = changes.iter().filter(|(kind, _)| *kind == own_kind);
            together.push(Vec::from_iter(of_kind.map(|(_, change)| change.clone())));
        }
        singly.extend(changes.into_iter().map(|(_, change)| vec![change]));
    }

    let mut all = Vec::new();
    for values in together.into_iter().chain(singly).filter(|values| !values.is_empty()) {
        let retyped = Retyped { key: String::new(), values };
        if all.len() < RETYPED_MAX && !all.contains(&retyped) {
            all.push(retyped);
        }
    }
    all
}
