//! `as` of a command, a signal or a query: the caller whose access rules apply.
//!
//! ```yaml
//! as: { roles: [member], user: ann, claims: { team: north } }
//! ```

use cloudlysis_core::access::{Impersonation, ImpersonationError, Rights};
use cloudlysis_core::manifest::App;
use cloudlysis_core::program::reader::{Fields, Reader};
use cloudlysis_core::source::yaml::{Node, Yaml};
use serde_json::Value;

pub(super) fn read(node: &Node, app: &App, reader: &mut Reader<'_>) -> Option<Rights> {
    let mut fields = Fields::of(node, "caller", reader);
    let roles = fields.optional_with_alias("roles", "role").or_else(|| fields.required("roles", reader));
    let texts = [fields.optional_with_alias("user", "id"), fields.optional("name")];
    if let Some(claims) = fields.optional("claims") {
        reader.entries(claims);
    }
    fields.finish(reader);

    let roles = roles?;
    let names = if let Yaml::List(items) = &roles.value { items } else { std::slice::from_ref(roles) };
    for text in names.iter().chain(texts.into_iter().flatten()) {
        reader.text(text)?;
    }
    rights_of(&node.to_json(), app).map_err(|error| reader.error(node.span, error.to_string(), None)).ok()
}

/// The rights of a caller that [`read`] has accepted.
pub(crate) fn rights_of(written: &Value, app: &App) -> Result<Rights, ImpersonationError> {
    let string = |value: &Value| value.as_str().map(str::to_owned);
    let roles = written.get("roles").unwrap_or(&written["role"]);
    let roles = roles.as_array().map_or(std::slice::from_ref(roles), Vec::as_slice);
    let mut claims = written["claims"].as_object().cloned().unwrap_or_default();
    claims.extend(written.get("id").map(|id| ("sub".to_owned(), id.clone())));

    let wanted = Impersonation {
        roles: roles.iter().filter_map(string).collect(),
        user: string(&written["user"]),
        claims,
    };
    let mut rights = wanted.rights("test", &app.roles)?;
    if let Some(name) = written["name"].as_str() {
        rights.caller.name = name.into();
        rights.caller.fields["name"] = name.into();
    }
    Ok(rights)
}
