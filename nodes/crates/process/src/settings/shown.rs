//! Prints settings as TOML and JSON, and as a table for the documentation.

use super::{Key, NodeKind, Settings};
use serde_json::{Value, json};

impl Settings {
    /// Prints the settings as a TOML file, with the origin of each value in a comment. Secrets are hidden.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let line = |(key, value, origin): (Key, &Value, &super::Origin)| {
            let setting = format!("{} = {}", key.name(), key.kind().without_secrets(value));
            format!("{setting:<56}  # {origin}\n")
        };
        self.all().map(line).collect()
    }

    /// Prints the settings as JSON, with one object for each setting. A renamed setting has a second object with its earlier
    /// name, because programs may still use that.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let mut settings = Vec::new();
        for (key, value, origin) in self.all() {
            let value = key.kind().without_secrets(value);
            let origin = origin.to_string();
            if let Some(earlier) = key.earlier_name() {
                settings.push(
                    json!({ "name": earlier, "value": value, "origin": origin, "renamed_to": key.name() }),
                );
            }
            settings.push(json!({ "name": key.name(), "value": value, "origin": origin }));
        }
        json!({ "node": self.node().name(), "settings": settings })
    }
}

/// The table of all settings for the documentation.
#[must_use]
pub fn table() -> String {
    let mut out = String::from("| setting | nodes | default | allowed | |\n|---|---|---|---|---|\n");
    for key in Key::ALL {
        let nodes: Vec<&str> = key.nodes().iter().map(|node| node.name()).collect();
        let nodes = match key.nodes() {
            [NodeKind::All] => "only `serve all`".to_owned(),
            every if *every == NodeKind::ALL => "all".to_owned(),
            _ => nodes.join(", "),
        };
        let name = key.name();
        let default = key.default();
        let kind = key.kind();
        let about = key.about();
        out.push_str(&format!("| `{name}` | {nodes} | `{default}` | {kind} | {about} |\n"));
    }
    out
}
