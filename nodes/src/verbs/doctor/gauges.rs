//! The metrics of a node that show a problem.

/// A gauge, the value above which it is a finding, the problem with `{}` for the value, and the advice.
pub(super) const GAUGES: [(&str, f64, &str, &str); 7] = [
    (
        "effect_circuit_state",
        0.0,
        "a service does not respond, and its effects wait",
        "Check the service; the log of the runner names it.",
    ),
    (
        "outbox_oldest_age_seconds",
        60.0,
        "a command or message has been waiting for {} s",
        "Check that the runner reaches the gateway, and that its key has the role `node`.",
    ),
    (
        "erasure_oldest_age_seconds",
        60.0,
        "an aggregate was erased {} s ago, and the event stream, a view, a sink or a mirror still has its data",
        "`cloudlysis erasure ls --unfinished` shows what it waits for.",
    ),
    (
        "erasure_held_age_seconds",
        60.0,
        "an aggregate was erased {} s ago, and a saga instance still has its data, or has not removed it elsewhere",
        "`cloudlysis erasure ls --unfinished` names the instance, and what ends the wait.",
    ),
    ("view_lag_seconds", 60.0, "a view is {} s behind", "`cloudlysis view ls` shows which one."),
    (
        "deadletter_keys",
        0.0,
        "{} key(s) are blocked by dead letters",
        "`cloudlysis dlq groups` shows the causes.",
    ),
    (
        "effects_parked",
        0.0,
        "{} effect(s) need a decision",
        "`cloudlysis effect ls --stage parked` lists them.",
    ),
];
