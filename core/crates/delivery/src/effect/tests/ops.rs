//! Operations for property tests: commands, calls and their responses, time, operator actions, crashes.

use super::{Committed, EffectCommand, charge, command, operate, receipt, with_line};
use crate::effect::operate::Verb;
use cloudlysis_machine::wire::envelope::EffectOutcome;
use proptest::prelude::*;
use proptest::sample::Index;
use serde_json::json;

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    /// At least once.
    Charge,
    /// At most once.
    Receipt,
    /// At most three attempts.
    Poke,
    /// A time limit of three seconds.
    Ping,
    /// At most two calls in flight for each line.
    Ring,
    /// At most four calls per second for each line, with a burst of two.
    Beat,
}

#[derive(Clone, Debug)]
pub(super) enum Op {
    /// Commands arrive in one turn. Some may be duplicates.
    Command {
        ids: Vec<(Kind, u8)>,
    },
    /// A call reaches the service, which sends a response.
    Reach {
        nth: Index,
        reply: Reply,
    },
    /// The adapter reports that the result is unknown. If `executed`, the service has carried out the call.
    LoseResult {
        nth: Index,
        executed: bool,
    },
    NotSent {
        nth: Index,
        forbidden: bool,
    },
    Response {
        nth: Index,
        duplicate: bool,
    },
    LoseResponse {
        nth: Index,
    },
    Wait {
        ms: u64,
    },
    Oversleep {
        ms: u64,
    },
    /// An operator action on the effect of a command.
    Operate {
        nth: Index,
        verb: OperatorVerb,
    },
    SpuriousTick,
    Crash,
    FailCommit {
        landed: Committed,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum OperatorVerb {
    Retry { may_repeat: bool },
    Settle { succeeded: bool },
}

impl OperatorVerb {
    pub(super) fn verb(self) -> Verb {
        match self {
            Self::Retry { may_repeat } => operate::retry(may_repeat),
            Self::Settle { succeeded: true } => operate::settle(EffectOutcome::Succeeded, json!({})),
            Self::Settle { succeeded: false } => operate::settle(EffectOutcome::Failed, json!({})),
        }
    }
}

/// What the service does with a call. It repeats its first final answer for the same idempotency key.
#[derive(Clone, Copy, Debug)]
pub(super) enum Reply {
    Success,
    Refused,
    NotNow,
    /// Refused before the service looks at the idempotency key.
    RefusedEarly,
    /// An earlier call with the same key is still being processed.
    Busy,
}

pub(super) fn op() -> impl Strategy<Value = Op> {
    let kind = prop_oneof![3 => Just(Kind::Charge), 2 => Just(Kind::Receipt), 1 => Just(Kind::Poke), 1 => Just(Kind::Ping), 3 => Just(Kind::Ring), 3 => Just(Kind::Beat)];
    let ids = prop::collection::vec((kind, 0..5_u8), 1..4);
    let reply = prop_oneof![6 => Just(Reply::Success), 2 => Just(Reply::Refused), 2 => Just(Reply::NotNow), 2 => Just(Reply::RefusedEarly), 1 => Just(Reply::Busy)];
    let landed = prop::sample::select(vec![Committed::Yes, Committed::No]);
    let ms = || prop::sample::select(vec![1, 100, 1_000, 2_500]);
    let nth = any::<Index>;
    let verb = prop_oneof![
        2 => any::<bool>().prop_map(|may_repeat| OperatorVerb::Retry { may_repeat }),
        1 => any::<bool>().prop_map(|succeeded| OperatorVerb::Settle { succeeded }),
    ];
    prop_oneof![
        6 => ids.prop_map(|ids| Op::Command { ids }),
        12 => (nth(), reply).prop_map(|(nth, reply)| Op::Reach { nth, reply }),
        3 => (nth(), any::<bool>()).prop_map(|(nth, executed)| Op::LoseResult { nth, executed }),
        2 => (nth(), prop::bool::weighted(0.2)).prop_map(|(nth, forbidden)| Op::NotSent { nth, forbidden }),
        12 => (nth(), prop::bool::weighted(0.1)).prop_map(|(nth, duplicate)| Op::Response { nth, duplicate }),
        2 => nth().prop_map(|nth| Op::LoseResponse { nth }),
        6 => ms().prop_map(|ms| Op::Wait { ms }),
        1 => ms().prop_map(|ms| Op::Oversleep { ms }),
        3 => (nth(), verb).prop_map(|(nth, verb)| Op::Operate { nth, verb }),
        1 => Just(Op::SpuriousTick),
        2 => Just(Op::Crash),
        2 => landed.prop_map(|landed| Op::FailCommit { landed }),
    ]
}

pub(super) fn command_of(kind: Kind, nth: u8) -> EffectCommand {
    match kind {
        // Its saga can compensate it.
        Kind::Charge => EffectCommand { can_be_undone: true, ..charge(&format!("charge-{nth}")) },
        Kind::Receipt => receipt(&format!("receipt-{nth}")),
        Kind::Poke => command("poke", &format!("poke-{nth}")),
        Kind::Ping => command("ping", &format!("ping-{nth}")),
        Kind::Ring => with_line("ring", line_of(nth), &format!("ring-{nth}")),
        Kind::Beat => with_line("beat", line_of(nth), &format!("beat-{nth}")),
    }
}

fn line_of(nth: u8) -> &'static str {
    if nth.is_multiple_of(3) { "a" } else { "b" }
}
