//! Random payloads that match a JSON Schema.
//!
//! Values are small and few, so that requests meet: free texts are the ids that generated clients use. A candidate follows
//! the usual keywords, and the validator of production decides. After [`TRIES_MAX`] wrong candidates, there is no payload.

use super::generate::between;
use cloudlysis_core::Wall;
use cloudlysis_core::program::contract::Refusal;
use cloudlysis_core::program::payload::PayloadSchema;
use cloudlysis_io_sim::rng::Rng;
use regex_syntax::hir::{Class, ClassUnicode, Hir, HirKind};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// Ids and free texts.
pub(super) const WORDS: [&str; 3] = ["a", "b", "c"];
const TRIES_MAX: usize = 200;
/// Below this depth, optional parts are left out. So recursive schemas end.
const OPTIONAL_DEPTH_MAX: usize = 8;
const DEPTH_MAX: usize = 48;
/// The most values and characters in a candidate.
const SIZE_MAX: u64 = 20_000;

/// A payload, or what was wrong with the last candidate. Times are in the week after `now`.
pub(super) fn generate(
    schema: &PayloadSchema,
    files: &BTreeMap<String, Value>,
    now: Wall,
    rng: &mut Rng,
) -> Result<Value, String> {
    let mut errors = Vec::new();
    for _ in 0..TRIES_MAX {
        let candidate = Generator { files, now, rng, size: 0 }.value(&schema.source, &schema.source, 0);
        errors = schema.errors(&candidate);
        if errors.is_empty() {
            return Ok(candidate);
        }
    }
    Err(Refusal::invalid_payload(errors).message)
}

/// Makes the free texts in personal fields recognisable, such as `name-a` for `a`, where the schema allows that.
pub(super) fn mark(mut payload: Value, personal: &[String], schema: &PayloadSchema) -> Value {
    for field in personal {
        let Some(word) = payload[field].as_str().filter(|text| WORDS.contains(text)) else { continue };

        let mut marked = payload.clone();
        marked[field] = json!(format!("{field}-{word}"));
        if schema.errors(&marked).is_empty() {
            payload = marked;
        }
    }
    payload
}

struct Generator<'a> {
    files: &'a BTreeMap<String, Value>,
    now: Wall,
    rng: &'a mut Rng,
    size: u64,
}

impl Generator<'_> {
    /// A random item, if the value is a list that has any.
    fn pick<'v>(&mut self, list: &'v Value) -> Option<&'v Value> {
        list.as_array().filter(|list| !list.is_empty()).map(|list| self.rng.pick(list))
    }

    /// `root` is the document to which `#` refers.
    fn value(&mut self, schema: &Value, root: &Value, depth: usize) -> Value {
        self.size += 1;
        if depth > DEPTH_MAX || self.size > SIZE_MAX {
            return Value::Null;
        }

        if let Some(value) = schema
            .get("const")
            .or_else(|| self.pick(&schema["enum"]))
            .or_else(|| self.pick(&schema["examples"]))
        {
            return value.clone();
        }

        if let Some(reference) = schema["$ref"].as_str() {
            let (file, pointer) = reference.split_once('#').unwrap_or((reference, ""));
            let name = file.rsplit('/').next().unwrap_or_default();
            let root = self.files.get(&format!("schemas/{name}")).unwrap_or(root);
            return self.value(&merged(schema, "$ref", root.pointer(pointer)), root, depth + 1);
        }
        if let Some([first, rest @ ..]) = schema["allOf"].as_array().map(Vec::as_slice) {
            // One part at a time, because each may have a `$ref`.
            let parts = [first, &json!({ "allOf": rest })];
            return self.value(&merged(schema, "allOf", parts), root, depth + 1);
        }
        for keyword in ["oneOf", "anyOf"] {
            if let Some(part) = self.pick(&schema[keyword]) {
                return self.value(&merged(schema, keyword, [part]), root, depth + 1);
            }
        }

        let written_type = self.pick(&schema["type"]).unwrap_or(&schema["type"]).as_str();
        match written_type.or_else(|| implied_type(schema)) {
            Some("object") => self.object(schema, root, depth),
            Some("array") => self.array(schema, root, depth),
            Some("integer") => self.number(schema, 1.0),
            Some("number") => self.number(schema, 0.25),
            Some("boolean") => self.rng.one_in(2).into(),
            Some("null") => Value::Null,
            Some(_) | None => self.text(schema).into(),
        }
    }

    fn array(&mut self, schema: &Value, root: &Value, depth: usize) -> Value {
        let (min, max) = bounds(schema, "minItems", "maxItems");
        let optional = if depth < OPTIONAL_DEPTH_MAX { 2 } else { 0 };
        let count = self.rng.within(min, max.min(min + optional)).min(SIZE_MAX - self.size);

        let item = |at: u64| schema["prefixItems"].get(at as usize).unwrap_or(&schema["items"]);
        (0..count).map(|at| self.value(item(at), root, depth + 1)).collect()
    }

    /// An object with all required fields and some optional ones. A map without fixed fields has `WORDS` as keys.
    fn object(&mut self, schema: &Value, root: &Value, depth: usize) -> Value {
        let mut names: Vec<&str> =
            schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let optional: Vec<&str> = match schema["properties"].as_object() {
            Some(properties) => properties.keys().map(String::as_str).collect(),
            None if schema["additionalProperties"].is_object() => WORDS.to_vec(),
            None => Vec::new(),
        };
        for name in optional {
            if depth < OPTIONAL_DEPTH_MAX && self.rng.one_in(2) {
                names.push(name);
            }
        }

        let mut out = Map::new();
        for name in names {
            let field = schema["properties"].get(name).unwrap_or(&schema["additionalProperties"]);
            out.entry(name).or_insert_with(|| self.value(field, root, depth + 1));
        }
        Value::Object(out)
    }

    /// A multiple of `step` that is near zero, or sometimes the maximum.
    fn number(&mut self, schema: &Value, step: f64) -> Value {
        let limit = |inclusive: &str, exclusive: &str| {
            schema[inclusive].as_f64().or_else(|| schema[exclusive].as_f64())
        };
        let min = limit("minimum", "exclusiveMinimum");
        let max = limit("maximum", "exclusiveMaximum");

        // A narrow range of decimals needs smaller steps.
        let quarter =
            min.zip(max).map(|(min, max)| (max - min) / 4.0).filter(|part| step < 1.0 && *part > 0.0);
        let step = schema["multipleOf"].as_f64().unwrap_or(quarter.map_or(step, |part| part.min(step)));

        // From here on, the bounds and the result are counted in steps.
        let low = min.map_or(i64::MIN, |min| (min / step).ceil() as i64);
        let high = max.map_or(i64::MAX, |max| (max / step).floor() as i64).max(low);

        let near = 0.clamp(low, high);
        let steps = if max.is_some() && self.rng.one_in(16) {
            high
        } else {
            between(self.rng, near.saturating_sub(2).max(low), near.saturating_add(9).min(high))
        };
        // Without rounding, 7 times 0.01 would be no multiple of 0.01.
        let number: f64 = format!("{:.14e}", steps as f64 * step).parse().unwrap_or_default();
        if number.fract() == 0.0 { json!(number as i64) } else { json!(number) }
    }

    /// A decimal with at least two digits after the point, as amounts usually have.
    fn amount(&mut self, schema: &Value) -> String {
        let number = self.number(schema, 1.25).as_f64().unwrap_or_default();
        let with_cents = format!("{number:.2}");
        if with_cents.parse() == Ok(number) { with_cents } else { number.to_string() }
    }

    /// A text in the `format` of the schema; or else one for its `pattern`; or else a word, repeated to the least length.
    fn text(&mut self, schema: &Value) -> String {
        let word = *self.rng.pick(&WORDS);
        let number = self.rng.within(1, 3);
        let time = Wall::from_ms(self.now.as_ms() + self.rng.below(7 * 24) * 3_600_000).rfc3339();
        let (date, time_of_day) = time.split_once('T').unwrap_or_default();
        let (min, max) = bounds(schema, "minLength", "maxLength");

        match schema["format"].as_str().unwrap_or_default() {
            "date-time" => time.clone(),
            "date" => date.to_owned(),
            "decimal" if schema["pattern"].is_null() => self.amount(schema),
            "time" => time_of_day.to_owned(),
            "duration" => format!("PT{number}H"),
            "email" | "idn-email" => format!("{word}@example.com"),
            "uri" | "iri" => format!("https://example.com/{word}"),
            "uuid" => format!("00000000-0000-4000-8000-00000000000{word}"),
            "ipv4" => format!("192.0.2.{number}"),
            "ipv6" => format!("2001:db8::{number}"),
            _ => match schema["pattern"].as_str().and_then(|pattern| regex_syntax::parse(pattern).ok()) {
                Some(pattern) => {
                    let mut out = String::new();
                    self.matching(&pattern, min + 2, &mut out);
                    out
                }
                None => word.repeat(min.max(1).min(max) as usize),
            },
        }
    }

    /// Appends a text that matches a regular expression. A repetition has at most `extra` items more than it needs.
    fn matching(&mut self, pattern: &Hir, extra: u64, out: &mut String) {
        self.size += 1;
        match pattern.kind() {
            HirKind::Empty | HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => {}
            HirKind::Literal(literal) => out.push_str(&String::from_utf8_lossy(&literal.0)),
            HirKind::Class(Class::Unicode(class)) => out.extend(self.character(class)),
            HirKind::Repetition(repetition) => {
                let min = u64::from(repetition.min);
                let max = repetition.max.map_or(u64::MAX, u64::from).min(min + extra);
                for _ in 0..self.rng.within(min, max) {
                    if self.size > SIZE_MAX {
                        break;
                    }
                    self.matching(&repetition.sub, extra, out);
                }
            }
            HirKind::Capture(capture) => self.matching(&capture.sub, extra, out),
            HirKind::Concat(parts) => parts.iter().for_each(|part| self.matching(part, extra, out)),
            HirKind::Alternation(parts) => {
                let part = self.rng.pick(parts);
                self.matching(part, extra, out);
            }
        }
    }

    /// A character of the class: an ASCII letter or digit, if it has one.
    fn character(&mut self, class: &ClassUnicode) -> Option<char> {
        let has = |c: &char| class.iter().any(|range| (range.start()..=range.end()).contains(c));
        let plain: Vec<char> = ('0'..='z').filter(char::is_ascii_alphanumeric).filter(has).collect();
        if plain.is_empty() {
            return class.iter().next().map(|range| range.start());
        }
        Some(*self.rng.pick(&plain))
    }
}

/// The type that the keywords of a schema suggest.
fn implied_type(schema: &Value) -> Option<&'static str> {
    let types =
        [("properties", "object"), ("required", "object"), ("items", "array"), ("minimum", "integer")];
    types.into_iter().find(|(keyword, _)| schema.get(keyword).is_some()).map(|(_, name)| name)
}

/// The values of two keywords for a least and a greatest size.
fn bounds(schema: &Value, min: &str, max: &str) -> (u64, u64) {
    let min = schema[min].as_u64().unwrap_or(0).min(SIZE_MAX);
    (min, schema[max].as_u64().unwrap_or(SIZE_MAX).max(min))
}

/// The schema without a keyword, and with the keywords of other schemas.
fn merged<'v>(schema: &Value, keyword: &str, others: impl IntoIterator<Item = &'v Value>) -> Value {
    let mut out = schema.clone();
    if let Value::Object(keywords) = &mut out {
        keywords.remove(keyword);
    }
    others.into_iter().filter(|other| other.is_object()).for_each(|other| merge(&mut out, other));
    out
}

/// Merges objects field by field, appends to lists, and replaces anything else.
fn merge(into: &mut Value, other: &Value) {
    match (into, other) {
        (Value::Object(into), Value::Object(other)) => {
            other.iter().for_each(|(key, value)| merge(into.entry(key).or_insert(Value::Null), value));
        }
        (Value::Array(into), Value::Array(other)) => into.extend_from_slice(other),
        (into, other) => other.clone_into(into),
    }
}
