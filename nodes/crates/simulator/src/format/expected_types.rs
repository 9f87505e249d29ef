//! Checks the values that a test expects against the types of the application.
//!
//! A missing field counts as null. So a field that YAML has made of a slip would always pass, and is an error. A value that
//! cannot come, and a null under a misspelt name, are findings for `validate`.

use cloudlysis_core::cel::{Kind, Type};
use cloudlysis_core::program::reader::Reader;
use cloudlysis_core::source::suggest::closest;
use cloudlysis_core::source::yaml::{Key, Node, Yaml};

/// Reports the fields that YAML has made of a slip, such as `{cents:999}` or `{ cents 999 }`, at any depth.
pub(super) fn check_spelling(node: &Node, reader: &mut Reader<'_>) {
    match &node.value {
        Yaml::List(items) => items.iter().for_each(|item| check_spelling(item, reader)),
        Yaml::Map(entries) => {
            for (key, value) in entries {
                if value.value == Yaml::Null && !value.is_written_null() && key.text.contains([':', ' ']) {
                    let message = format!(
                        "`{}` is the name of a field without a value, so it checks nothing",
                        key.text
                    );
                    reader.error(
                        key.span,
                        message,
                        Some("write `name: value`, with a colon and a space".to_owned()),
                    );
                }
                check_spelling(value, reader);
            }
        }
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) => {}
    }
}

/// Checks an expected value. `actual` is the type of the values that can come.
pub(super) fn check_value(node: &Node, actual: &Type, reader: &mut Reader<'_>) {
    if actual.is_dynamic() || actual.is_never() {
        return;
    }

    let is_possible = match &node.value {
        Yaml::Null => true,
        Yaml::Bool(_) => actual.has(Kind::Bool),
        Yaml::Int(_) | Yaml::Float(_) => actual.has(Kind::Int) || actual.has(Kind::Double),
        Yaml::Text(_) => actual.kinds().any(Kind::is_string),
        Yaml::List(items) => {
            items.iter().for_each(|item| check_value(item, &actual.item(), reader));
            actual.has(Kind::List)
        }
        Yaml::Map(entries) => {
            entries.iter().for_each(|(key, value)| check_field(key, value, actual, reader));
            actual.has(Kind::Map)
        }
    };
    if !is_possible {
        let help = actual
            .has(Kind::StoredDecimal)
            .then(|| "a decimal is a string in JSON: put it in quotes".to_owned());
        reader.type_warning(
            node.span,
            format!("the test expects {}, but the value is {actual}", node.kind()),
            help,
        );
    }
}

fn check_field(key: &Key, value: &Node, parent: &Type, reader: &mut Reader<'_>) {
    let Some(object) = parent.as_object() else { return };
    if object.is_open || object.fields.contains_key(&key.text) {
        return check_value(value, object.field(&key.text), reader);
    }

    // A test may show that a field is not there, or that a client's further field is kept.
    let close = closest(&key.text, object.fields.keys().map(String::as_str));
    let is_impossible = object.others.is_never() && value.value != Yaml::Null;
    if close.is_some() || is_impossible {
        let help = close.map(|close| format!("did you mean `{close}`?"));
        reader.type_warning(key.span, format!("no program writes the field `{}`", key.text), help);
    }
}
