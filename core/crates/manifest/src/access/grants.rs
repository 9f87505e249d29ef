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
//!
//! Anyone can create an organisation in Entra ID, and choose the roles of its users. So each grant of an issuer for several
//! organisations must say which ones it is for, and a grant for all of them cannot give all tenants.

mod console;
mod issuer;

pub use console::ConsoleClient;
pub use issuer::{ALGORITHMS, ClientFiles, Issuer, KeySource, TENANT_PLACEHOLDER, names_issuer};

use super::caller::{Caller, CallerGrant, Credential, GrantedTenants, Rights};
use super::role::{DEPLOYER_ROLE, NODE_ROLE, Roles};
use super::{GAS_MAX, holds};
use crate::program::Expected;
use crate::program::Gas;
use crate::program::dag::Expression;
use crate::program::reader::{Fields, Reader};
use crate::source::yaml::{self, Key, Node, Yaml};
use crate::source::{Diagnostic, SourceFile};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::{Name, TenantId};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const INPUTS: [&str; 2] = ["caller", "claims"];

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
    /// The values of the claim `tid` to which it applies. `None` if it has no list.
    organisations: Option<BTreeSet<String>>,
    is_for_all_organisations: bool,
    when: Option<Expression>,
    roles: Vec<Name>,
    tenants: Tenants,
}

#[derive(Clone, Debug, Default)]
pub struct Grants {
    /// By [`Issuer::id`].
    pub issuers: BTreeMap<String, Issuer>,
    /// By SHA-256.
    pub keys: BTreeMap<[u8; 32], ApiKey>,
    pub console: Option<ConsoleClient>,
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
        let has_entries = |section: &&Node| section.value != Yaml::Null;
        let [issuers, keys, console] =
            ["issuers", "keys", "console"].map(|name| fields.optional(name).filter(has_entries));
        let grants = fields.required("grants", reader).filter(has_entries);
        fields.finish(reader);

        let issuers = issuers.map(|node| reader.entries(node)).unwrap_or_default();
        all.add_issuers(issuers, reader);
        all.add_keys(keys.map(|node| reader.items(node)).unwrap_or_default(), reader);

        let issuer_names: Vec<&str> = issuers.iter().map(|(key, _)| key.text.as_str()).collect();
        all.console = console.and_then(|node| console::read(node, &issuer_names, reader));
        for node in grants.map(|node| reader.items(node)).unwrap_or_default() {
            if let Some((credential, grant)) = read_grant(node, &issuer_names, &all, roles, reader) {
                all.grants.entry(credential).or_default().push(grant);
            }
        }

        errors.retain(|error| !error.is_warning);
        if errors.is_empty() { Ok(all) } else { Err(errors) }
    }

    fn add_issuers(&mut self, entries: &[(Key, Node)], reader: &mut Reader<'_>) {
        for (key, node) in entries {
            // The names of its callers would be those of other callers, such as `key:ci`.
            if super::caller::RESERVED_ISSUERS.contains(&key.text.as_str()) {
                reader.error(key.span, format!("`{}` cannot be the name of an issuer", key.text), None);
            }
            if let Some(issuer) = reader.key_name(key).and_then(|name| issuer::read(name, node, reader))
                && let Some(other) = self.issuers.insert(issuer.id.clone(), issuer)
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

    #[must_use]
    pub fn issuer_named(&self, name: &str) -> Option<&Issuer> {
        self.issuers.values().find(|issuer| issuer.name.as_str() == name)
    }

    /// The issuer that the claims of a token name. An entry with exactly this `iss` comes before a template.
    #[must_use]
    pub fn issuer_of(&self, claims: &Value) -> Option<&Issuer> {
        let exact = self.issuers.get(claims["iss"].as_str()?);
        let templates = self.issuers.values().filter(|issuer| issuer.is_template());
        exact.into_iter().chain(templates).find(|issuer| issuer.is_named_by(claims))
    }

    /// The granted roles that an application does not have.
    #[must_use]
    pub fn unknown_roles(&self, known: &Roles) -> BTreeSet<&str> {
        let granted = self.grants.values().flatten().flat_map(|grant| &grant.roles);
        granted
            .filter(|role| !known.contains_key(*role))
            .map(Name::as_str)
            .filter(|role| ![NODE_ROLE, DEPLOYER_ROLE].contains(role))
            .collect_tree()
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
        let organisation = issuer::organisation(&caller.claims);
        if self.is_for_all_organisations && organisation == Some(issuer::PERSONAL_ACCOUNTS) {
            return Err("`organisations: all` does not include personal accounts".to_owned());
        }
        if let Some(organisations) = &self.organisations
            && !organisation.is_some_and(|id| organisations.contains(id))
        {
            return Err("`organisations` does not have the claim `tid`".to_owned());
        }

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
                GrantedTenants::Only(tenants_in(&value)?)
            }
        };

        if tenants == GrantedTenants::Only(BTreeSet::new()) {
            return Err("`tenants` has no valid tenant id".to_owned());
        }
        Ok(tenants)
    }
}

/// The valid tenant ids in the value of an expression. If it has only other items, the error explains the first one.
fn tenants_in(value: &Value) -> Result<BTreeSet<TenantId>, String> {
    let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    let tenants: BTreeSet<TenantId> = items.iter().filter_map(tenant).collect_tree();

    let why = match items.first().filter(|_| tenants.is_empty()) {
        None => return Ok(tenants),
        Some(Value::Object(_)) => "it is an object; `.map(name, name)` gives its keys".to_owned(),
        Some(item) => format!("an id has only letters, digits, - and _, but it is {:.80}", item.to_string()),
    };
    Err(format!("`tenants` has no valid tenant id: {why}"))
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
/// `file` has the valid ones. `known` are the roles of the application; without them, every valid name is accepted.
fn read_grant(
    node: &Node,
    issuers: &[&str],
    file: &Grants,
    known: Option<&Roles>,
    reader: &mut Reader<'_>,
) -> Option<(Credential, Grant)> {
    let mut fields = Fields::of(node, "grant", reader);
    let credentials = ["issuer", "key", "certificate"].map(|field| fields.optional(field));
    let [organisations, when] = ["organisations", "when"].map(|field| fields.optional(field));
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
            Some(known) => reader
                .one_of(role, "role", known.keys().map(Name::as_str).chain([NODE_ROLE, DEPLOYER_ROLE]))?
                .parse()
                .ok(),
            None => reader.name(role),
        })
        .collect();
    let origin = reader.line_of(node.span).into();
    let tenants = read_tenants(tenants?, reader)?;

    let is_for_template = match &credential {
        Credential::Issuer(name) => file.issuer_named(name.as_str())?.is_template(),
        Credential::Key(_) | Credential::Certificate(_) => false,
    };
    let organisations = match (organisations, is_for_template) {
        (Some(node), true) => read_organisations(node, &tenants, reader),
        (None, false) => None,
        (None, true) => {
            let message = format!("a grant of an issuer with `{TENANT_PLACEHOLDER}` needs `organisations`");
            let help = "list their ids, or write `organisations: all` with `tenants: = claims.tid`";
            reader.error(node.span, message, Some(help.to_owned()));
            return None;
        }
        (Some(node), false) => {
            let message = format!("`organisations` needs an issuer with `{TENANT_PLACEHOLDER}`");
            reader.error(node.span, message, None);
            return None;
        }
    };
    let is_for_all_organisations = is_for_template && organisations.is_none();
    Some((credential, Grant { origin, organisations, is_for_all_organisations, when, roles, tenants }))
}

/// Returns the ids of the organisations, or `None` for all. `tenants` are those of the same grant.
fn read_organisations(node: &Node, tenants: &Tenants, reader: &mut Reader<'_>) -> Option<BTreeSet<String>> {
    if node.to_json() == "all" {
        if matches!(tenants, Tenants::Fixed(GrantedTenants::All)) {
            let message =
                "`organisations: all` cannot have `tenants: all`: anyone can create an organisation";
            let help = "list the organisations, or write `tenants: = claims.tid`";
            reader.error(node.span, message.to_owned(), Some(help.to_owned()));
        }
        return None;
    }

    let mut ids = BTreeSet::new();
    for item in one_or_more(node, reader) {
        let id = item.to_json().as_str().unwrap_or_default().to_ascii_lowercase();
        if !issuer::is_guid(&id) {
            let message = format!("`organisations`: {} is not a GUID", item.to_json());
            reader.error(item.span, message, Some("write `all`, or values of the claim `tid`".to_owned()));
        }
        ids.insert(id);
    }
    Some(ids)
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
