//! The schema of effects.

use super::application::{define, schema, schemas};
use super::parts::{
    Field, choice, expression, field, list, name, object, object_or_expression, such_as, text, value, whole,
    with_one_of,
};
use crate::manifest::{effect, limits, provider, worker};
use serde_json::{Value, json};

pub(super) fn effect() -> Value {
    let url = such_as(text(), [json!("${var:services}/payments/charges")]);
    let http = object(
        "http request",
        [
            field(
                "method",
                "required",
                "`GET`, `POST`, `PUT`, `PATCH` or `DELETE`",
                choice(&provider::METHODS),
            ),
            field("url", "required", "the URL, which `egress` must allow", url),
        ]
        .into_iter()
        .chain(message())
        .chain(encoding())
        .chain(credentials())
        .collect(),
    );

    let subject =
        field("subject", "required", "the subject of the service, which `egress` must allow", text());
    let nats = object("nats request", [subject].into_iter().chain(message()).collect());

    let status = json!({ "type": ["integer", "string"] });
    let builtin = object(
        "builtin",
        vec![
            field("status", "200", "the status of the response", status),
            field("body", "none", "the body of the response", value()),
            field("delay_ms", "0", "when the response comes", whole(0, provider::DELAY_MS_MAX)),
        ],
    );

    let statuses = || list(whole(100, 599));
    let delivery = "`at_most_once`: after an attempt without a response, it is parked instead of repeated";
    let upstream =
        "a name or an expression. Calls with the same upstream wait together when it does not respond";
    let name_or_expression = json!({ "anyOf": [name(), { "type": "string", "pattern": "^=" }] });
    let effect = object(
        "effect",
        vec![
            field("effect", "required", "the name", name()),
            field(
                "http",
                "",
                "an HTTP request. One of `http`, `nats`, `worker` and `builtin` is required",
                http,
            ),
            field("nats", "", "a request to a NATS service, with `headers` and `body` as for `http`", nats),
            field("worker", "", "a job that a program of yours takes from the gateway", worker()),
            field("builtin", "", "no call, for development", builtin),
            field("timeout_ms", "10000", "how long one attempt may take", whole(1, effect::TIMEOUT_MS_MAX)),
            field("delivery", "`at_least_once`", delivery, choice(&["at_least_once", "at_most_once"])),
            field("retry", "", "when a call is repeated", retry()),
            field(
                "auto_migrate",
                "`false`",
                "`true`: open work always uses the current definition",
                json!({ "type": "boolean" }),
            ),
            field(
                "succeeded",
                "200–299; 303, except for GET and signed calls",
                "which statuses mean done",
                statuses(),
            ),
            field(
                "failed",
                "307, 308, 501, 505 and 400–499, except 401, 407, 408, 409, 423, 425, 429",
                "which statuses mean refused. Others are tried again",
                statuses(),
            ),
            field("upstream", "host and port, or subject", upstream, name_or_expression),
            field("limits", "none", "limits for calls at once, and for the rate of calls or jobs", limits()),
            schemas(
                "the schema of the response",
                vec![field(
                    "response",
                    "none",
                    "JSON Schema of the body of a success. Another body is a dead letter of its saga",
                    schema(),
                )],
            ),
            define(),
        ],
    );
    with_one_of(effect, &["http", "nats", "worker", "builtin"])
}

/// The fields that HTTP requests and NATS requests have in common.
fn message() -> [Field; 2] {
    let headers =
        "headers as strings or expressions. A string can contain `${secret:NAME}` or `${tenant_secret:NAME}`";
    [
        field("headers", "none", headers, json!({ "type": "object", "additionalProperties": text() })),
        field("body", "none", "the body, which is sent as JSON", value()),
    ]
}

fn encoding() -> [Field; 7] {
    let lists = "`indexed` sends a list as `a[0]=x&a[1]=y`, and `repeated` as `a=x&a=y`";
    [
        field("form", "none", "instead of `body`: fields that are sent as a form", object_or_expression()),
        field("text", "none", "instead of `body`: a string that is sent as it is", text()),
        field("query", "none", "parameters that are encoded, and added to the URL", object_or_expression()),
        field("lists", "indexed in a form, repeated in a query", lists, choice(&["indexed", "repeated"])),
        field("idempotency_header", "Idempotency-Key", "the header with the idempotency key", text()),
        field(
            "idempotency_format",
            "`text`",
            "`uuid` sends a UUID that is derived from the key, for services that limit its length",
            choice(&["text", "uuid"]),
        ),
        field(
            "response_headers",
            "none",
            "with it, the payload of a success has these `headers`, and the `body`",
            list(text()),
        ),
    ]
}

fn credentials() -> [Field; 3] {
    let secret = || such_as(text(), [json!("${secret:NAME}"), json!("${tenant_secret:NAME}")]);
    let basic = vec![
        field("user", "required", "the user, which can be a secret", text()),
        field("password", "empty", "the password, which can be a secret", secret()),
    ];
    let oauth2 = vec![
        field("token_url", "required", "where tokens are requested, which `egress` must allow", text()),
        field("client_id", "required", "the id of the client, which can be a secret", text()),
        field("client_secret", "required", "a secret", secret()),
        field(
            "client_auth",
            "`basic`",
            "with `form`, the id and the secret are sent in the form",
            choice(&["basic", "form"]),
        ),
        field("scope", "none", "the scopes, separated by spaces", text()),
        field("audience", "none", "the API for which the token is requested", text()),
        field("resource", "none", "the same as a URI, for servers that follow RFC 8707", text()),
    ];
    let auth = vec![
        field("bearer", "", "a secret that is sent as a bearer token", secret()),
        field("basic", "", "basic authentication", object("basic authentication", basic)),
        field("oauth2", "", "a token for client credentials", object("OAuth2 client", oauth2)),
    ];
    let auth = with_one_of(object("authentication", auth), &["bearer", "basic", "oauth2"]);

    let tls = vec![
        field(
            "certificate",
            "none",
            "a secret with the client's certificate chain and private key, as PEM",
            secret(),
        ),
        field(
            "ca",
            "those of the system",
            "a secret with the certificates that are trusted, as PEM",
            secret(),
        ),
    ];
    let sign = vec![
        field("scheme", "required", "`standard_webhooks`", choice(&["standard_webhooks"])),
        field("secret", "required", "a secret with one key on each line", secret()),
    ];
    [
        field("auth", "none", "one of `bearer`, `basic` and `oauth2`", auth),
        field("tls", "", "certificates for `https`", object("TLS settings", tls)),
        field("sign", "none", "signs the request as a webhook", object("signature", sign)),
    ]
}

fn worker() -> Value {
    object(
        "worker",
        vec![
            field(
                "heartbeat",
                "`30s`",
                "a lease ends after this time without a heartbeat: 1 s to 1 h",
                text(),
            ),
            field("timeout", "`1h`", "how long one attempt may take: 1 s to 7 days", text()),
            field(
                "at_once",
                "no limit",
                "how many jobs with the same `key` may be queued or running, for each tenant",
                whole(1, worker::AT_ONCE_MAX),
            ),
            field(
                "key",
                "one for each tenant",
                "the jobs of a tenant with the same key share `at_once`",
                such_as(expression(), [json!("= command.payload.account")]),
            ),
            field(
                "head_start",
                "`0s`",
                "a duration of at most 30 days, or an expression. The job passes those that have waited less long",
                text(),
            ),
        ],
    )
}

fn retry() -> Value {
    object(
        "retry policy",
        vec![
            field("attempts_max", "no limit", "how many attempts there are at most", whole(1, 1_000)),
            field(
                "total_ms_max",
                "82800000",
                "when the last attempt may start, after the effect was requested. The default is 23 hours, plus `worker.timeout`",
                whole(1, effect::TOTAL_MS_MAX),
            ),
            field(
                "backoff_ms",
                "100",
                "the delay before the second attempt. Later delays are longer",
                whole(1, 3_600_000),
            ),
            field("backoff_ms_max", "10000", "the longest delay", whole(1, 86_400_000)),
            field(
                "then",
                "`park`",
                "with `fail`, the saga gets a failure when the attempts or the time are used up",
                choice(&["park", "fail"]),
            ),
        ],
    )
}

fn limits() -> Value {
    let key = such_as(expression(), [json!("= command.tenant_id")]);
    let mut limits = object(
        "limits",
        vec![
            field("key", "one for all calls", "calls with the same key share the limits", key),
            field(
                "in_flight_max",
                "no limit",
                "how many calls may wait for a response",
                whole(1, limits::IN_FLIGHT_MAX),
            ),
            field(
                "per_second",
                "no limit",
                "how many calls may start in a second",
                whole(1, limits::PER_SECOND_MAX),
            ),
            field(
                "per_minute",
                "no limit",
                "instead of `per_second`: how many calls may start in a minute",
                whole(1, limits::PER_MINUTE_MAX),
            ),
            field(
                "burst",
                "1",
                "with `per_second`: how many calls may start at once. A second can then have `burst` - 1 more calls",
                whole(1, limits::PER_SECOND_MAX),
            ),
            field(
                "scope",
                "`partition`",
                "with `installation`, each partition has an equal part of the limits",
                choice(&["partition", "installation"]),
            ),
        ],
    );

    let requires = |name: &str| json!({ "required": [name] });
    limits["anyOf"] = Value::from_iter(["in_flight_max", "per_second", "per_minute"].map(requires));
    limits["dependencies"] = json!({ "burst": requires("per_second") });
    limits
}
