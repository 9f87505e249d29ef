//! The keywords of JSON Schema, and those in a schema that check nothing. JSON Schema ignores them in silence.

use crate::source::suggest::closest;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The keywords whose value is a schema, or a list of schemas.
const WITH_SCHEMAS: &str = "additionalItems additionalProperties allOf anyOf contains contentSchema else if items not oneOf \
    prefixItems propertyNames then unevaluatedItems unevaluatedProperties";
/// Those whose value has a schema for each name.
const WITH_NAMED_SCHEMAS: &str =
    "$defs definitions dependencies dependentSchemas patternProperties properties";
const WITH_VALUES: &str = "$anchor $comment $dynamicAnchor $dynamicRef $id $ref $schema $vocabulary const contentEncoding \
    contentMediaType default dependentRequired deprecated description enum examples exclusiveMaximum exclusiveMinimum format \
    maxContains maxItems maxLength maxProperties maximum minContains minItems minLength minProperties minimum multipleOf pattern \
    readOnly required title type uniqueItems writeOnly";

/// The values of `format` that are checked, separated by spaces.
pub const FORMATS: &str = "date date-time decimal duration email hostname idn-email idn-hostname ipv4 ipv6 iri iri-reference \
    json-pointer period regex relative-json-pointer time uri uri-reference uri-template uuid";
/// The formats with which OpenAPI only describes a value.
const DESCRIPTIVE_FORMATS: &str = "binary byte double float int32 int64 password";

/// The types to which some keywords are limited.
const LIMITED: [(&[&str], &str); 4] = [
    (&["string"], "maxLength minLength pattern"),
    (&["number", "integer"], "exclusiveMaximum exclusiveMinimum maximum minimum multipleOf"),
    (&["array"], "contains items maxItems minItems prefixItems uniqueItems"),
    (&["object"], "additionalProperties maxProperties minProperties patternProperties properties required"),
];

pub(super) fn is_in(words: &str, word: &str) -> bool {
    words.split_whitespace().any(|known| known == word)
}

fn all_keywords() -> impl Iterator<Item = &'static str> {
    [WITH_SCHEMAS, WITH_NAMED_SCHEMAS, WITH_VALUES].into_iter().flat_map(str::split_whitespace)
}

/// The schemas directly inside a schema object.
pub(crate) fn inner_schemas(object: &mut Map<String, Value>) -> Vec<&mut Value> {
    let mut inner = Vec::new();
    for (keyword, value) in object {
        if is_in(WITH_NAMED_SCHEMAS, keyword) {
            inner.extend(value.as_object_mut().into_iter().flat_map(Map::values_mut));
        } else if is_in(WITH_SCHEMAS, keyword) {
            match value {
                Value::Array(schemas) => inner.extend(schemas),
                Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Object(_) => {
                    inner.push(value)
                }
            }
        }
    }
    inner
}

/// Calls `visit` for each schema object in a schema, the inner ones first.
pub(super) fn for_each_schema(schema: &mut Value, visit: &mut dyn FnMut(&mut Map<String, Value>)) {
    let Value::Object(object) = schema else { return };
    for inner in inner_schemas(object) {
        for_each_schema(inner, visit);
    }
    visit(object);
}

/// Whether other schemas say what its value is, so that its bounds may be those of a decimal.
pub(super) fn takes_type_from_others(object: &Map<String, Value>) -> bool {
    !object.contains_key("type") || object.contains_key("$ref") || object.contains_key("allOf")
}

/// The file that a reference names, with its path.
pub(super) fn file_of<'f>(
    address: &str,
    files: &'f BTreeMap<String, Value>,
) -> Option<(&'f String, &'f Value)> {
    let path = address.split('#').next().unwrap_or_default().trim_start_matches('/');
    files.get_key_value(path).or_else(|| files.get_key_value(&format!("schemas/{path}")))
}

/// The files to which a schema refers, directly or through others.
pub(super) fn used_files(schema: &Value, files: &BTreeMap<String, Value>) -> BTreeMap<String, Value> {
    let mut used = BTreeMap::new();
    let mut pending = vec![schema.clone()];
    while let Some(mut schema) = pending.pop() {
        for_each_schema(&mut schema, &mut |object| {
            let file = object.get("$ref").and_then(Value::as_str).and_then(|address| file_of(address, files));
            if let Some((path, file)) = file
                && used.insert(path.clone(), file.clone()).is_none()
            {
                pending.push(file.clone());
            }
        });
    }
    used
}

/// A message and a help for each keyword in the schemas that checks nothing.
pub(super) fn without_effect<'s>(schemas: impl Iterator<Item = &'s Value>) -> BTreeSet<(String, String)> {
    let mut found = BTreeSet::new();
    for schema in schemas {
        for_each_schema(&mut schema.clone(), &mut |object| {
            found.extend(object.keys().filter_map(|keyword| unknown_keyword(keyword)));
            found.extend(object.keys().filter_map(|keyword| inapplicable_keyword(keyword, object)));
            found.extend(unknown_format(object));
        });
    }
    found
}

fn unknown_keyword(keyword: &str) -> Option<(String, String)> {
    if keyword.starts_with("x-") || all_keywords().any(|known| known == keyword) {
        return None;
    }

    let help = match closest(keyword, all_keywords()) {
        Some(close) => format!("did you mean `{close}`?"),
        None => "begin your own keywords with `x-`".to_owned(),
    };
    Some((format!("`{keyword}` is not a keyword of JSON Schema, so it checks nothing"), help))
}

fn unknown_format(object: &Map<String, Value>) -> Option<(String, String)> {
    let format = object.get("format")?.as_str()?;
    if is_in(FORMATS, format) || is_in(DESCRIPTIVE_FORMATS, format) {
        return None;
    }

    let help = match closest(format, FORMATS.split_whitespace()) {
        Some(close) => format!("did you mean `{close}`?"),
        None => format!("the formats are: {}", FORMATS.split_whitespace().collect::<Vec<_>>().join(", ")),
    };
    Some((format!("`{format}` is not a known format, so it checks nothing"), help))
}

fn inapplicable_keyword(keyword: &str, object: &Map<String, Value>) -> Option<(String, String)> {
    let format = object.get("format").and_then(Value::as_str).unwrap_or_default();
    let needed: &[&str] = match keyword {
        "format" if is_in(FORMATS, format) => &["string"],
        _ => LIMITED.iter().find(|(_, keywords)| is_in(keywords, keyword))?.0,
    };

    let written = object.get("type")?;
    let types: Vec<&str> = written
        .as_array()
        .map_or(std::slice::from_ref(written), Vec::as_slice)
        .iter()
        .filter_map(Value::as_str)
        .collect();
    let applies_to_decimal =
        (format == "decimal" || takes_type_from_others(object)) && needed.contains(&"number");
    if applies_to_decimal || types.iter().any(|name| needed.contains(name)) {
        return None;
    }

    let help = match (needed[0], types.contains(&"string")) {
        ("number", true) => {
            "for an amount, add `format: decimal`; for a length, use `minLength` and `maxLength`".to_owned()
        }
        (name, _) => format!("it applies only to the type `{name}`"),
    };
    Some((format!("`{keyword}` checks nothing for the type `{}`", types.join("` or `")), help))
}
