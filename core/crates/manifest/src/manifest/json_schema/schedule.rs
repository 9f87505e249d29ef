//! The schema of schedules.

use super::application::define;
use super::parts::{choice, field, list, name, object, such_as, text, value, whole, with_one_of};
use super::programs::{at_once, for_rows};
use crate::manifest::schedule::{OCCURRENCES_MAX_MAX, TENANTS_MAX};
use serde_json::{Value, json};

pub(super) fn schedule() -> Value {
    let payload = || field("payload", "none", "what comes with it, as any JSON", value());
    let named = |text| field("name", "required", text, name());
    let command = object(
        "command of a schedule",
        vec![
            field("aggregate", "required", "the type of the aggregate", name()),
            field("id", "required", "the id of the aggregate", value()),
            named("the command"),
            payload(),
        ],
    );
    let effect = object("effect of a schedule", vec![named("the effect"), payload()]);
    let instance = field("correlation", "a new one", "which instance", value());
    let saga = object("saga of a schedule", vec![named("the saga"), instance, payload()]);

    let every = such_as(text(), [json!("10m"), json!("24h")]);
    let cron = such_as(text(), [json!("30 2 * * *"), json!("0 9 * * mon-fri")]);
    let fields = "minute, hour, day, month, day of the week, perhaps a second before them. `cron` or `every` is \
                  required";
    let overlap = "while the one before still runs: `skip`, `allow` or `queue_one`";
    let mut tenants = list(text());
    tenants["minItems"] = json!(1);
    tenants["maxItems"] = json!(TENANTS_MAX);
    let tenants = json!({ "if": { "type": "string" }, "then": choice(&["all"]), "else": tenants });

    let schedule = object(
        "schedule",
        vec![
            field("schedule", "required", "the name", name()),
            field("cron", "", fields, cron),
            field("every", "", "a duration of at least 1 s", every),
            field(
                "time_zone",
                "`UTC`",
                "for `cron`: a name such as `Europe/Amsterdam`",
                such_as(text(), [json!("Europe/Amsterdam")]),
            ),
            field(
                "tenants",
                "the default tenant",
                "one occurrence for each. `all`: for each tenant that has events, also a later one",
                tenants,
            ),
            field(
                "command",
                "",
                "a command to send. One of `command`, `effect` and `saga` is required",
                command,
            ),
            field("effect", "", "a service to call. It has `name` and `payload`", effect),
            field("saga", "", "a saga that gets the occurrence. It has `name` and `payload`", saga),
            for_rows(),
            at_once(),
            field("overlap", "`skip`", overlap, choice(&["skip", "allow", "queue_one"])),
            field(
                "catch_up",
                "`{ policy: last, window: 1h }`",
                "what becomes of missed occurrences",
                catch_up(),
            ),
            field(
                "jitter",
                "none",
                "each occurrence is delayed by a random time, at most this",
                such_as(text(), [json!("30s")]),
            ),
            define(),
        ],
    );

    let mut schedule = with_one_of(schedule, &["command", "effect", "saga"]);
    schedule["if"] = json!({ "required": ["cron"] });
    schedule["then"] = json!({ "not": { "required": ["every"] } });
    schedule["else"] = json!({ "required": ["every"], "not": { "required": ["time_zone"] } });
    schedule
}

fn catch_up() -> Value {
    let window = "how late an occurrence may be, for `last` and `all`";
    let max = "how many occurrences fire at most, for `all`";
    object(
        "catch-up policy",
        vec![
            field(
                "policy",
                "required",
                "which ones fire: `none`, `last` or `all`",
                choice(&["none", "last", "all"]),
            ),
            field("window", "`1h`", window, text()),
            field("occurrences_max", "100", max, whole(1, OCCURRENCES_MAX_MAX)),
        ],
    )
}
