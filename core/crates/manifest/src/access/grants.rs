//! The grants file of an installation: how callers are recognised, and who has which roles for which tenants.
//!
//! ```yaml
//! issuers:
//!   staff: { issuer: https://id.example, audience: shop, algorithms: [RS256], keys: discover }
//! grants:
//!   - { issuer: staff, when: '"clerk" in claims.roles', roles: [clerk], tenants: = claims.tenants }
//!   - { key: ci, roles: [operator], tenants: [acme] }
//!   - { certificate: runner-0, roles: [node], tenants: all }
//! keys:
//!   - { name: ci, sha256: "…", not_after: 2027-01-01T00:00:00Z }
//! ```
//!
//! Only the word `all` in the file gives all tenants. No value of a claim does.

use super::caller::{Caller, CallerGrant, Credential, GrantedTenants, Rights};
use super::role::{NODE_ROLE, Roles};
use super::{GAS_MAX, holds};
use crate::program::Expected;
use crate::program::Gas;
use crate::program::dag::Expression;
use crate::program::reader::{Fields, Reader};
use crate::source::yaml::{self, Key, Node, Span, Yaml};
use crate::source::{Diagnostic, SourceFile};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::{Name, TenantId};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub const ALGORITHMS: [&str; 12] = [
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA", "HS256", "HS384",
    "HS512",
];
const INPUTS: [&str; 2] = ["caller", "claims"];

/// Where the keys of an issuer come from, as a JWK set.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum KeySource {
    /// OpenID Connect discovery at this issuer.
    Discover(String),
    Url(String),
    /// Relative to the grants file.
    File(String),
}

#[derive(Clone, Debug)]
pub struct Issuer {
    pub name: Name,
    pub audiences: Vec<String>,
    /// The claim that must contain an audience.
    pub audience_claim: &'static str,
    pub algorithms: Vec<&'static str>,
    pub keys: KeySource,
    /// The position in the file.
    pub span: Span,
}

#[derive(Clone, Debug)]
pub struct ApiKey {
    pub name: Name,
    pub not_before: Wall,
    pub not_after: Wall,
}

#[derive(Clone, Debug)]
enum Tenants {
    Fixed(GrantedTenants),
    Computed(Expression),
}

#[derive(Clone, Debug)]
struct Grant {
    origin: Arc<str>,
    when: Option<Expression>,
    roles: Vec<Name>,
    tenants: Tenants,
}

#[derive(Clone, Debug, Default)]
pub struct Grants {
    /// By the claim `iss`.
    pub issuers: BTreeMap<String, Issuer>,
    /// By SHA-256.
    pub keys: BTreeMap<[u8; 32], ApiKey>,
    grants: BTreeMap<Credential, Vec<Grant>>,
}

impl Grants {
    /// With `roles`, the name of any other role is an error. Without, such a role allows nothing.
    ///
    /// # Errors
    /// All errors of the file.
    pub fn load(file: &SourceFile, roles: Option<&Roles>) -> Result<Self, Vec<Diagnostic>> {
        let node = yaml::parse(&file.path, &file.text).map_err(|error| vec![*error])?;
        let mut all = Self::default();
        let mut errors = Vec::new();
        let reader = &mut Reader::new(&file.path, &mut errors).with_text(&file.text);

        let mut fields = Fields::of(&node, "grants file", reader);
        // A section is null when its last entry was deleted. The file must stay valid, or the entry would stay in use.
        let [issuers, keys, grants] =
            [fields.optional("issuers"), fields.optional("keys"), fields.required("grants", reader)]
                .map(|section| section.filter(|section| section.value != Yaml::Null));
        fields.finish(reader);

        let issuers = issuers.map(|node| reader.entries(node)).unwrap_or_default();
        all.add_issuers(issuers, reader);
        all.add_keys(keys.map(|node| reader.items(node)).unwrap_or_default(), reader);

        let issuer_names: Vec<&str> = issuers.iter().map(|(key, _)| key.text.as_str()).collect();
        for node in grants.map(|node| reader.items(node)).unwrap_or_default() {
            if let Some((credential, grant)) = read_grant(node, &issuer_names, roles, reader) {
                all.grants.entry(credential).or_default().push(grant);
            }
        }

        errors.retain(|error| !error.is_warning);
        if errors.is_empty() { Ok(all) } else { Err(errors) }
    }

    fn add_issuers(&mut self, entries: &[(Key, Node)], reader: &mut Reader<'_>) {
        for (key, node) in entries {
            // The names of its callers would be those of other callers, such as `key:ci`.
            if ["key", "certificate"].contains(&key.text.as_str()) {
                reader.error(key.span, format!("`{}` cannot be the name of an issuer", key.text), None);
            }
            if let Some((id, issuer)) = reader.key_name(key).and_then(|name| read_issuer(name, node, reader))
                && let Some(other) = self.issuers.insert(id, issuer)
            {
                reader.error(key.span, format!("`{}` has the same `issuer`", other.name), None);
            }
        }
    }

    fn add_keys(&mut self, items: &[Node], reader: &mut Reader<'_>) {
        for node in items {
            if let Some((digest, key)) = read_key(node, reader)
                && let Some(other) = self.keys.insert(digest, key)
            {
                reader.error(node.span, format!("the key `{}` has the same `sha256`", other.name), None);
            }
        }
    }

    /// The granted roles that an application does not have.
    #[must_use]
    pub fn unknown_roles(&self, known: &Roles) -> BTreeSet<&str> {
        let granted = self.grants.values().flatten().flat_map(|grant| &grant.roles);
        granted
            .filter(|role| !known.contains_key(*role))
            .map(Name::as_str)
            .filter(|role| *role != NODE_ROLE)
            .collect()
    }

    /// The credentials that have grants.
    pub fn credentials(&self) -> impl Iterator<Item = &Credential> {
        self.grants.keys()
    }

    #[must_use]
    pub fn rights_of(&self, caller: Caller) -> Rights {
        let mut granted = Vec::new();
        let mut not_granted = Vec::new();
        for grant in self.grants.get(&caller.credential).into_iter().flatten() {
            let origin = Arc::clone(&grant.origin);
            match grant.tenants_of(&caller) {
                Ok(tenants) => granted.push(CallerGrant { origin, roles: grant.roles.clone(), tenants }),
                Err(why) => not_granted.push(format!("{origin}: does not apply: {why}")),
            }
        }
        Rights { caller, granted, not_granted }
    }
}

impl Grant {
    /// The error says why the grant does not apply.
    fn tenants_of(&self, caller: &Caller) -> Result<GrantedTenants, String> {
        let inputs = [("caller", &caller.fields), ("claims", &caller.claims)];
        let gas = &mut Gas::new(GAS_MAX);
        if let Some(when) = &self.when
            && !holds(when, &inputs, gas).map_err(|error| format!("`when`: {error}"))?
        {
            return Err("`when` is false".to_owned());
        }

        let tenants = match &self.tenants {
            Tenants::Fixed(tenants) => tenants.clone(),
            Tenants::Computed(expression) => {
                let value = expression.run(&inputs, gas).map_err(|error| format!("`tenants`: {error}"))?;
                let items = value.as_array().map_or(std::slice::from_ref(&value), Vec::as_slice);
                GrantedTenants::Only(items.iter().filter_map(tenant).collect())
            }
        };

        if tenants == GrantedTenants::Only(BTreeSet::new()) {
            return Err("`tenants` has no valid tenant id".to_owned());
        }
        Ok(tenants)
    }
}

/// The tenant that a text or a number names. `_` is the default tenant. An empty text names none, so that an empty claim
/// grants nothing.
fn tenant(value: &Value) -> Option<TenantId> {
    match value.as_u64() {
        Some(number) => TenantId::from_token(&number.to_string()),
        None => TenantId::from_token(value.as_str()?),
    }
}

/// The items of a list that is not empty, or a single value.
fn one_or_more<'n>(node: &'n Node, reader: &mut Reader<'_>) -> &'n [Node] {
    let Yaml::List(items) = &node.value else { return std::slice::from_ref(node) };
    if items.is_empty() {
        reader.error(node.span, "the list is empty".to_owned(), None);
    }
    items
}

/// Returns the claim `iss` of the issuer's tokens, and the issuer.
fn read_issuer(name: Name, node: &Node, reader: &mut Reader<'_>) -> Option<(String, Issuer)> {
    let mut fields = Fields::of(node, "issuer", reader);
    let [id, audience, algorithms, source] =
        ["issuer", "audience", "algorithms", "keys"].map(|field| fields.required(field, reader));
    let audience_claim = fields.optional("audience_claim");
    fields.finish(reader);

    let audience_claim = audience_claim
        .map_or(Some("aud"), |node| reader.one_of(node, "claim", ["aud", "client_id", "azp"].into_iter()))?;
    let id = reader.text(id?)?;
    let span = source?.span;
    let audiences = one_or_more(audience?, reader).iter().filter_map(|item| reader.text(item)).collect();
    let algorithms = one_or_more(algorithms?, reader).iter();
    let algorithms: Vec<&str> =
        algorithms.filter_map(|item| reader.one_of(item, "algorithm", ALGORITHMS.into_iter())).collect();

    let source = reader.text(source?)?;
    let keys = match source.strip_prefix("file:") {
        Some(path) => KeySource::File(path.to_owned()),
        None if source == "discover" => KeySource::Discover(id.clone()),
        None => KeySource::Url(source),
    };
    if algorithms.iter().any(|name| name.starts_with("HS")) && !matches!(keys, KeySource::File(_)) {
        let message = "HS256, HS384 and HS512 use a shared secret, which must be in a file".to_owned();
        reader.error(span, message, Some("use `keys: file:PATH`".to_owned()));
    }
    Some((id, Issuer { name, audiences, audience_claim, algorithms, keys, span }))
}

/// Returns the SHA-256 of an API key, and the key.
fn read_key(node: &Node, reader: &mut Reader<'_>) -> Option<([u8; 32], ApiKey)> {
    let mut fields = Fields::of(node, "key", reader);
    let [name, digest] = ["name", "sha256"].map(|field| fields.required(field, reader));
    let [not_before, not_after] = ["not_before", "not_after"].map(|field| {
        let node = fields.optional(field)?;
        let time = Wall::of_rfc3339(&reader.text(node)?);
        if time.is_none() {
            reader.error(node.span, format!("`{field}`: expected a time such as 2027-01-01T00:00:00Z"), None);
        }
        time
    });
    fields.finish(reader);

    let digits: Option<Vec<u32>> = reader.text(digest?)?.chars().map(|digit| digit.to_digit(16)).collect();
    let Some(digits) = digits.filter(|digits| digits.len() == 64) else {
        let help = "`cloudlysis key new` prints the entry".to_owned();
        reader.error(digest?.span, "`sha256`: expected 64 hexadecimal digits".to_owned(), Some(help));
        return None;
    };

    let not_before = not_before.unwrap_or(Wall::from_ms(0));
    let not_after = not_after.unwrap_or(Wall::MAX);
    let digest = std::array::from_fn(|at| (digits[2 * at] * 16 + digits[2 * at + 1]) as u8);
    Some((digest, ApiKey { name: reader.name(name?)?, not_before, not_after }))
}

/// Returns a grant, and the credential to which it applies. `issuers` are the names in the file's section `issuers`.
/// `known` are the roles of the application; without them, every valid name of a role is accepted.
fn read_grant(
    node: &Node,
    issuers: &[&str],
    known: Option<&Roles>,
    reader: &mut Reader<'_>,
) -> Option<(Credential, Grant)> {
    let mut fields = Fields::of(node, "grant", reader);
    let credentials = ["issuer", "key", "certificate"].map(|field| fields.optional(field));
    let when = fields.optional("when");
    let [roles, tenants] = ["roles", "tenants"].map(|field| fields.required(field, reader));
    fields.finish(reader);

    let credential = match credentials {
        [Some(name), None, None] => {
            Credential::Issuer(reader.one_of(name, "issuer", issuers.iter().copied())?.parse().ok()?)
        }
        // The key need not exist: deleting it must not make the file invalid.
        [None, Some(name), None] => Credential::Key(reader.name(name)?),
        [None, None, Some(name)] => Credential::Certificate(reader.text(name)?),
        _ => {
            reader.error(
                node.span,
                "a grant needs exactly one of `issuer`, `key` and `certificate`".to_owned(),
                None,
            );
            return None;
        }
    };

    let when = match when {
        Some(when) => Some(compile(when, Expected::Condition, reader)?),
        None => None,
    };
    let roles = reader
        .items(roles?)
        .iter()
        .filter_map(|role| match known {
            Some(known) => {
                reader.one_of(role, "role", known.keys().map(Name::as_str).chain([NODE_ROLE]))?.parse().ok()
            }
            None => reader.name(role),
        })
        .collect();
    let origin = reader.line_of(node.span).into();
    let tenants = read_tenants(tenants?, reader)?;
    Some((credential, Grant { origin, when, roles, tenants }))
}

/// Compiles an expression, and checks its types.
fn compile(node: &Node, expected: Expected, reader: &mut Reader<'_>) -> Option<Expression> {
    let mut expression = Expression::compile(node, &INPUTS, expected, reader)?;
    expression.infer(&super::variables([]), reader);
    Some(expression)
}

fn read_tenants(node: &Node, reader: &mut Reader<'_>) -> Option<Tenants> {
    match node.to_json().as_str() {
        Some("all") => return Some(Tenants::Fixed(GrantedTenants::All)),
        Some(text) if text.starts_with('=') => {
            return compile(node, Expected::Value, reader).map(Tenants::Computed);
        }
        Some(_) | None => {}
    }

    let help = || {
        Some(
            "write `all`, a list such as `[acme, _]`, or an expression such as `= claims.tenants`".to_owned(),
        )
    };
    let Yaml::List(items) = &node.value else {
        reader.error(node.span, format!("`tenants` cannot be {}", node.to_json()), help());
        return None;
    };

    let mut tenants = BTreeSet::new();
    for item in items {
        match tenant(&item.to_json()) {
            Some(tenant) => drop(tenants.insert(tenant)),
            None => reader.error(item.span, format!("{} is not a tenant id", item.to_json()), help()),
        }
    }
    Some(Tenants::Fixed(GrantedTenants::Only(tenants)))
}
