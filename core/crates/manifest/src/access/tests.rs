//! Decisions for the example shop, and errors in roles and grants.

use super::grants::Grants;
use super::*;
use crate::manifest::App;
use crate::shop::{shop_files, shop_with};
use crate::source::SourceFile;
use cloudlysis_machine::wire::id::TenantId;
use proptest::prelude::*;
use serde_json::json;
use std::sync::Arc;
use std::sync::LazyLock;

static APP: LazyLock<App> = LazyLock::new(|| {
    shop_with(&[
        ("definitions.yaml", "small: 10"),
        (
            "access/a.yaml",
            "role: clerk\ncommands:\n  order.place: { when: payload.qty < small }\n  order.*: {}\n\
          views: { order_summary: { rows: row.sku == claims.sku && row.qty < small, hide: [reason.by] } }",
        ),
        (
            "access/b.yaml",
            "role: operator\nadmin: [read]\nviews: { order_summary: { hide: [cents, reason] } }",
        ),
        ("access/c.yaml", "role: empty"),
    ])
});

const GRANTS: &str = "\
issuers: { staff: { issuer: i, audience: a, algorithms: [ES256], keys: discover } }
grants:
  - { issuer: staff, when: claims.active, roles: [clerk], tenants: = claims.clerk }
  - { issuer: staff, roles: [operator], tenants: = claims.operator }
  - { issuer: staff, when: has(claims.guest), roles: [empty], tenants: all }
  - { issuer: staff, when: has(claims.runner), roles: [node], tenants: all }
keys:
";

fn load(text: &str) -> Result<Grants, String> {
    let file = SourceFile { path: "grants.yaml".into(), text: text.into() };
    Grants::load(&file, Some(&APP.roles)).map_err(|errors| errors[0].to_string())
}

fn rights(claims: Value) -> Rights {
    static LOADED: LazyLock<Grants> = LazyLock::new(|| load(GRANTS).expect("grants"));
    LOADED.rights_of(Caller::new(Credential::Issuer("staff".parse().expect("a name")), claims))
}

fn outcome(claims: &Value, tenant: Option<&str>, action: Action<'_>) -> Result<Allowed, Denied> {
    let tenant = tenant.map(|id| TenantId::parse(id).expect("an id"));
    decide(&APP.roles, &rights(claims.clone()), tenant.as_ref(), &action)
}

const fn order<'a>(name: &'a str, payload: &'a str) -> Message<'a> {
    Message { receiver: "order", name, id: "o-1", payload: payload.as_bytes() }
}

const CANCEL: Action<'_> = Action::Command(order("cancel", ""));
const LIST: Action<'_> = Action::Admin(AdminVerb::SagaList);

#[test]
fn a_request_only_chooses_among_the_tenants_of_its_caller() {
    for (claim, requested, expected) in [
        (json!("acme"), None, Ok("acme")),
        (json!(["acme", "globex"]), Some("globex"), Ok("globex")),
        (json!(["acme", "globex"]), None, Err(Denied::TenantRequired)),
        (json!(["acme"]), Some("globex"), Err(Denied::OtherTenant)),
        (json!(["acme"]), Some(""), Err(Denied::OtherTenant)),
        (json!(["_"]), None, Ok("")),
        (json!(17), None, Ok("17")),
        (json!("all"), Some("acme"), Err(Denied::OtherTenant)),
        (json!(["", "*", null]), None, Err(Denied::NoGrant)),
        (json!([]), None, Err(Denied::NoGrant)),
    ] {
        for action in [CANCEL, LIST] {
            let claims = json!({ "active": true, "clerk": claim, "operator": claim });
            let tenant = outcome(&claims, requested, action).map(|allowed| allowed.tenant);
            assert_eq!(tenant, expected.map(|id| TenantId::parse(id).ok()), "{claim} {action}");
        }
    }
}

#[test]
fn everything_without_a_true_rule_is_denied() {
    let clerk = json!({ "active": true, "clerk": "acme" });
    let (operator, runner) = (json!({ "operator": "acme" }), json!({ "runner": 1 }));
    let place = |payload| Action::Command(order("place", payload));
    let (metrics, of_saga) =
        (Action::Admin(AdminVerb::NodeMetrics), Action::RunnerCommand(order("cancel", "")));
    for (claims, action, expected) in [
        (&clerk, place(r#"{"qty": 9}"#), Ok("access/a.yaml:3")),
        (&clerk, place(r#"{"qty": 10}"#), Err(Denied::Condition)),
        (&clerk, place("{}"), Err(Denied::Condition)),
        (&clerk, place("{"), Err(Denied::Condition)),
        (&clerk, CANCEL, Ok("access/a.yaml:4")),
        (&clerk, Action::Signal(order("cancel", "")), Err(Denied::NoRule)),
        (&clerk, of_saga, Err(Denied::NoRule)),
        (&runner, of_saga, Ok("grants.yaml:6")),
        (&runner, LIST, Err(Denied::NoRule)),
        (&json!({ "active": "true", "clerk": "acme" }), CANCEL, Err(Denied::NoGrant)),
        (&json!({ "guest": 1 }), CANCEL, Err(Denied::NoRule)),
        (&operator, Action::Admin(AdminVerb::DlqShow), Err(Denied::NoRule)),
        (&operator, metrics, Err(Denied::NeedsAllTenants)),
        (&json!({ "operator": "acme", "guest": 1 }), metrics, Err(Denied::NoRule)),
    ] {
        let rule = outcome(claims, Some("acme"), action).map(|allowed| allowed.rule);
        assert_eq!(rule, expected.map(Arc::from), "{claims} {action:?}");
    }
}

#[test]
fn a_field_is_visible_only_through_a_role_that_shows_its_row() {
    let read = |claims: Value| {
        let allowed = outcome(&claims, None, Action::Query { view: "order_summary", is_by_id: false })
            .expect("allowed");
        // As a projection node receives them.
        let parse = |rule: &Arc<RowRule>| Arc::new(RowRule::parse(rule.source()).expect("a rule"));
        let rules: Vec<_> = allowed.rows.expect("rules").iter().map(parse).collect();
        let row = json!({ "sku": "tea", "qty": 1, "cents": 9, "reason": [{ "by": "x", "text": "y" }] });
        RowRules { rules: &rules, caller: &Value::Null, claims: &claims, tenant: Value::Null }
            .apply("o-1", row, &mut 0)
    };
    assert_eq!(read(json!({ "active": true, "clerk": "acme" })), None, "a missing claim");
    let both = |sku| read(json!({ "active": true, "clerk": "acme", "operator": "acme", "sku": sku }));
    assert_eq!(both("tea"), Some(json!({ "sku": "tea", "qty": 1, "cents": 9, "reason": [{ "text": "y" }] })));
    assert_eq!(both("rum"), Some(json!({ "sku": "tea", "qty": 1 })));
}

#[test]
fn a_misspelt_or_renamed_field_does_not_become_visible() {
    let load = |hide: &str| {
        let view = "projection: v\non: { order.order_placed: { view_id: event.aggregate_id, project: \
                    { view: { info: { email: x, size: 1 }, lines: [{ a.b: 1 }], all: = event.payload } } } }";
        let role = format!("role: a\nviews: {{ v: {{ hide: [{hide}] }} }}");
        let files = [("projections/v.yaml", view), ("access/a.yaml", &role)]
            .map(|(path, text)| SourceFile { path: path.into(), text: text.into() });
        App::load(&[&shop_files()[..], &files].concat(), &[].into()).map_err(|errors| errors[0].to_string())
    };
    for (path, expected) in
        [("info.emial", "`email`"), ("lines.c", "no field `c`"), ("all.*.a", "not the path")]
    {
        assert!(load(path).expect_err(path).contains(expected), "{path}");
    }
    let app = load("info.email, lines.a.b").expect("valid");
    let (_, rule) = &app.roles.values().next().expect("a role").views["v"];
    for rule in [Arc::clone(rule), Arc::new(RowRule::parse(rule.source()).expect("a rule"))] {
        let row = json!({ "info": { "mail": "x", "size": 1 }, "lines": [{ "a.b": 1, "c": 1 }], "all": { "d": 1 }, "new": 1 });
        let rules =
            RowRules { rules: &[rule], caller: &Value::Null, claims: &Value::Null, tenant: Value::Null };
        assert_eq!(
            rules.apply("o-1", row, &mut 0),
            Some(json!({ "info": { "size": 1 }, "lines": [{}], "all": { "d": 1 } }))
        );
    }
}

#[test]
fn mistakes_in_roles_and_grants_are_errors() {
    for (text, expected) in [
        ("commands: { order.plac: {} }", "did you mean `place`"),
        ("commands: { order.place: { wen: 'false' } }", "did you mean `when`"),
        ("commands: { order.place: { when: } }", "expected an expression"),
        ("signals: { checkout.x: {} }", "unknown signal"),
        ("views: { order_summary: { hide: [cent] } }", "did you mean `cents`"),
        ("admin: [saga.kil]", "did you mean `saga.kill`"),
    ] {
        let role = SourceFile { path: "access/a.yaml".into(), text: format!("role: a\n{text}") };
        let errors = App::load(&[shop_files(), vec![role]].concat(), &[].into()).expect_err(text);
        assert!(errors[0].to_string().contains(expected), "{errors:?}");
    }
    for (from, to, expected) in [
        ("[clerk]", "[clerc]", "did you mean `clerk`"),
        ("ES256", "none", "unknown algorithm"),
        ("ES256", "HS256", "must be in a file"),
        ("= claims.clerk", "claims.clerk", "`tenants` cannot be"),
        ("- { issuer: staff,", "- {", "exactly one of"),
        ("keys:\n", "keys: [{ name: a, sha256: abc }]", "64 hexadecimal"),
        ("issuer: i,", "issuer: 'i/{tenantid}',", "needs `organisations`"),
        ("issuer: i,", "issuer: 'i/{tenantId}',", "in lower case"),
        ("roles: [empty]", "organisations: all, roles: [empty]", "needs an issuer with"),
        ("keys:\n", "console: { issuer: stuff, client_id: c }", "unknown issuer"),
        (
            "keys:\n",
            "console: { issuer: staff, client_id: c, parameters: { state: s } }",
            "cannot have `state`",
        ),
    ] {
        let error = load(&GRANTS.replace(from, to)).expect_err(to);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn no_grant_gives_all_tenants_to_all_organisations() {
    let issuers =
        "issuers: { entra: { issuer: 'i/{tenantid}', audience: a, algorithms: RS256, keys: discover } }";
    for (organisations, expected) in [("all", "cannot have `tenants: all`"), ("[acme.com]", "not a GUID")] {
        let grant =
            format!("{{ issuer: entra, organisations: {organisations}, roles: [clerk], tenants: all }}");
        let error = load(&format!("{issuers}\ngrants: [{grant}]")).expect_err(organisations);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn actions_without_a_role_are_listed() {
    assert_eq!(APP.without_role(), ["command stock.add", "view open_orders", "view stock_level"]);
}

#[test]
fn every_verb_is_documented_in_its_group() {
    let page = include_str!("../../../../../docs/reference/access.md");
    for verb in AdminVerb::ALL {
        let row = page.lines().find(|line| line.starts_with(&format!("| `{}`", verb.group())));
        assert!(row.is_some_and(|row| row.contains(&format!("`{}`", verb.name()))), "{verb:?}");
    }
}

proptest! {
    #[test]
    fn a_role_counts_only_for_the_tenants_of_its_grant(
        clerk in prop::collection::vec("[abc]", 0..3),
        operator in prop::collection::vec("[abc]", 0..3),
        tenant in "[abc]",
    ) {
        let claims = json!({ "active": true, "clerk": clerk, "operator": operator, "guest": 1 });
        prop_assert_eq!(outcome(&claims, Some(&tenant), CANCEL).is_ok(), clerk.contains(&tenant));
        prop_assert_eq!(outcome(&claims, Some(&tenant), LIST).is_ok(), operator.contains(&tenant));
        prop_assert!(outcome(&claims, None, LIST).is_err(), "a list of all tenants");
    }

    #[test]
    fn a_damaged_grants_file_gives_no_rights_to_another_caller(at in 0..GRANTS.len(), text in "\\PC{0,2}") {
        if let Ok(grants) = load(&format!("{}{text}{}", &GRANTS[..at], &GRANTS[at + 1..])) {
            let caller = Caller::new(Credential::Key("staff".parse().expect("a name")), json!({}));
            prop_assert_eq!(grants.rights_of(caller).granted, []);
        }
    }
}
