//! The schema of webhooks.

use super::application::define;
use super::parts::{choice, expression, field, list, name, object, such_as, text, value, with_one_of};
use crate::manifest::verify::{ALGORITHMS, ENCODINGS, SCHEMES};
use serde_json::{Value, json};

pub(super) fn webhook() -> Value {
    let id = "what is the same when a delivery is repeated. `hmac`, `slack` and `microsoft_graph` require it";
    let tenant = "the tenant, if all tenants have the same key. It can read only `body`";
    object(
        "webhook",
        vec![
            field("webhook", "required", "the name, which is part of the path", name()),
            field("verify", "required", "how the sender signs a delivery", verify()),
            field("id", "the id of the scheme", id, text()),
            field("tenant", "the default tenant", tenant, text()),
            field("cases", "required", "the first case that applies is used", list(case())),
            define(),
        ],
    )
}

fn verify() -> Value {
    let secret = such_as(text(), [json!("${tenant_secret:stripe_hook}")]);
    let signed = "`hmac`: the signed text. With `timestamp_header`, the default is `{timestamp}.{body}`";
    object(
        "verification",
        vec![
            field(
                "scheme",
                "required",
                "`standard_webhooks`, `svix`, `stripe`, `github`, `slack`, `microsoft_graph` or `hmac`",
                choice(&SCHEMES),
            ),
            field("secret", "required", "a secret with one valid key on each line", secret),
            field("tolerance", "`5m`", "how far a signed time may be from that of the gateway", text()),
            field("header", "", "`hmac`: the header with the signature. It is required", text()),
            field("prefix", "none", "`hmac`: the text before the signature, such as `sha256=`", text()),
            field("algorithm", "`sha256`", "`hmac`: `sha1`, `sha256` or `sha512`", choice(&ALGORITHMS)),
            field("encoding", "`hex`", "`hmac`: `hex` or `base64`", choice(&ENCODINGS)),
            field(
                "timestamp_header",
                "none",
                "`hmac`: the header with the signed time: seconds or milliseconds since 1970, or RFC 3339",
                text(),
            ),
            field("timestamp_prefix", "none", "`hmac`: the text before the time, such as `t=`", text()),
            field("signed", "the body", signed, text()),
        ],
    )
}

fn case() -> Value {
    let command = object(
        "command",
        vec![
            field("aggregate", "required", "the type of the aggregate", name()),
            field("id", "required", "the id of the aggregate", text()),
            field("name", "required", "the command", name()),
            field("payload", "null", "the payload of the command", value()),
        ],
    );
    let signal = object(
        "signal",
        vec![
            field("saga", "required", "the saga", name()),
            field("id", "required", "the correlation id of the instance", text()),
            field("name", "required", "the signal", name()),
            field("payload", "null", "the payload of the signal", value()),
        ],
    );

    let case = object(
        "case",
        vec![
            field("when", "always", "a condition on `body`, `headers` and `tenant_id`", expression()),
            field("command", "", "a command. Either this or `signal` is required", command),
            field("signal", "", "a signal", signal),
        ],
    );
    with_one_of(case, &["command", "signal"])
}
