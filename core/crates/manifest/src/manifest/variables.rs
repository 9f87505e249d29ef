//! Variables: `${var:NAME}` in a manifest is replaced before the manifest is read.
//!
//! ```yaml
//! vars: { services: "http://127.0.0.1:7070" }   # in app.yaml; can be overridden when a node is started
//! url: "${var:services}/payments/charges"
//! ```
//!
//! Any other text that begins with `${` is an error, except for [secrets](super::secret): it would not be replaced, and it
//! would be sent to services. The variables that an application uses are recorded, so that misspelt overrides are found.

use super::secret::SecretPart;
use crate::program::reader::Reader;
use crate::source::suggest::closest;
use crate::source::yaml::{Node, Span, Yaml};
use cloudlysis_machine::calendar::Zones;
use std::collections::{BTreeMap, BTreeSet};

const OPEN: &str = "${";
const KINDS: &str = "use `${var:NAME}` or, in headers of effects, `${secret:NAME}`; for the two characters \
                     themselves, use the expression `'$' + '{'`";

/// Settings from the start of a node that replace those of an application: values of variables, and time zones.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Overrides {
    /// Variables that were set for this application. It is an error if the application does not use one of them.
    pub explicit: BTreeMap<String, String>,
    /// Variables from the environment, which may be meant for other programs. `explicit` has priority.
    pub environment: BTreeMap<String, String>,
    /// The time zones that schedules may use.
    pub zones: Zones,
    /// Errors have their details although the application has personal fields. This is for tests, whose data is invented.
    pub shows_values: bool,
}

/// The variables of an application, while its files are read.
#[derive(Debug, Default)]
pub(super) struct Variables {
    /// `None` if `app.yaml` could not be parsed. Then unknown variables are not reported, because that error already is.
    values: Option<BTreeMap<String, String>>,
    used: BTreeSet<String>,
    /// A file could not be parsed, so it is unknown which variables it uses.
    is_partial: bool,
}

impl Variables {
    /// Reads the variables of `app.yaml` and applies the overrides.
    pub(super) fn read(main: &Node, overrides: &Overrides, reader: &mut Reader<'_>) -> Self {
        let entries = main.field("vars").map(|section| reader.entries(section)).unwrap_or_default();
        let mut values = BTreeMap::new();
        for (key, value) in entries {
            values.extend(reader.text(value).map(|text| (key.text.clone(), text)));
        }

        values.extend(overrides.environment.clone());
        values.extend(overrides.explicit.clone());
        Self { values: Some(values), used: BTreeSet::new(), is_partial: false }
    }

    pub(super) fn used_overrides(&self, overrides: &Overrides) -> BTreeMap<String, String> {
        let mut used = overrides.environment.clone();
        used.extend(overrides.explicit.clone());
        used.retain(|name, _| self.used.contains(name));
        used
    }

    /// Notes that a file could not be parsed.
    pub(super) const fn add_invalid_file(&mut self) {
        self.is_partial = true;
    }

    /// Replaces the variables in all values of a file.
    pub(super) fn substitute(&mut self, node: &mut Node, reader: &mut Reader<'_>) {
        let span = node.span;
        match &mut node.value {
            Yaml::Text(text) if text.contains(OPEN) => *text = self.replace(text, span, reader),
            Yaml::List(items) => items.iter_mut().for_each(|item| self.substitute(item, reader)),
            Yaml::Map(entries) => {
                for (key, value) in entries {
                    if key.text.contains(OPEN) {
                        let help = Some("placeholders are allowed only in values".to_owned());
                        reader.error(key.span, "a key cannot contain a placeholder".into(), help);
                    }
                    self.substitute(value, reader);
                }
            }
            Yaml::Text(_) | Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) => {}
        }
    }

    /// Replaces the placeholders in a text. Those of secrets and those with an error remain.
    fn replace(&mut self, text: &str, span: Span, reader: &mut Reader<'_>) -> String {
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while let Some((before, after_open)) = rest.split_once(OPEN) {
            out.push_str(before);
            rest = after_open;

            // The value of a secret is inserted only when a call is made.
            if SecretPart::begins(after_open) {
                out.push_str(OPEN);
                continue;
            }
            let Some((inner, after_close)) = after_open.split_once('}') else {
                reader.error(span, format!("`{OPEN}{after_open}` is not closed"), Some(KINDS.into()));
                out.push_str(OPEN);
                continue;
            };

            match inner.strip_prefix("var:") {
                Some(name) => out.push_str(&self.use_variable(name, span, reader)),
                None => {
                    self.report_unknown_kind(inner, span, reader);
                    out.push_str(&format!("{OPEN}{inner}}}"));
                }
            }
            rest = after_close;
        }

        out.push_str(rest);
        out
    }

    /// Records that a variable is used, and returns its value. If it has none, returns its placeholder.
    fn use_variable(&mut self, name: &str, span: Span, reader: &mut Reader<'_>) -> String {
        self.used.insert(name.to_owned());
        let written = format!("{OPEN}var:{name}}}");
        let Some(values) = &self.values else { return written };
        let Some(value) = values.get(name) else {
            let help = match closest(name, values.keys().map(String::as_str)) {
                Some(close) => format!("did you mean `${{var:{close}}}`?"),
                None => "declare it under `vars` in app.yaml".to_owned(),
            };
            reader.error(span, format!("unknown variable `{written}`"), Some(help));
            return written;
        };

        if let Some((_, inner)) = value.split_once(OPEN)
            && !SecretPart::begins(inner)
        {
            let inner = inner.split_once('}').map_or(inner, |(inner, _)| inner);
            let message = format!("variable `{name}` contains `{OPEN}{inner}}}`");
            let help = "the value of a variable cannot contain other variables";
            reader.error(span, message, Some(help.into()));
        }
        value.clone()
    }

    /// Adds the error for `${inner}` that is neither a variable nor a secret.
    fn report_unknown_kind(&self, inner: &str, span: Span, reader: &mut Reader<'_>) {
        let name = inner.split_once(':').map_or(inner, |(_, name)| name);
        let is_known = self.values.as_ref().is_some_and(|values| values.contains_key(name));
        let help = if is_known { format!("did you mean `${{var:{name}}}`?") } else { KINDS.to_owned() };
        reader.error(span, format!("`{OPEN}{inner}}}` is not a placeholder"), Some(help));
    }

    /// Adds an error for every variable in `explicit` that the application does not use.
    /// `explicit` are the overrides that were set by name. The errors point to `main`, a position in `app.yaml`.
    pub(super) fn check_all_used(
        &self,
        explicit: &BTreeMap<String, String>,
        main: Span,
        reader: &mut Reader<'_>,
    ) {
        // A file that could not be parsed may use any variable.
        if self.is_partial {
            return;
        }

        let used: Vec<&str> = self.used.iter().map(String::as_str).collect();
        for name in explicit.keys().filter(|name| !self.used.contains(*name)) {
            let known = match used[..] {
                [] => "it uses no variables".to_owned(),
                [..] => format!("used: {}", used.join(", ")),
            };
            let help = match closest(name, used.iter().copied()) {
                Some(close) => format!("did you mean `{close}`? {known}"),
                None => known,
            };
            let message = format!("variable `{name}` was set, but the application does not use it");
            reader.error(main, message, Some(help));
        }
    }
}
