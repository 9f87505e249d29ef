//! Entries whose receiver is unavailable.

use super::{
    CommandRefused, Input, Outcome, Output, command, done, enqueued, harness, result, settled, summary, token,
};
use crate::outbox;

fn unavailable(output: &Output) -> Input {
    let outcome = Outcome::Refused(CommandRefused::Unavailable("it cannot be read".to_owned()));
    Input::Outbox(outbox::Input::CommandResponded { token: token(output), outcome })
}

#[test]
pub(super) fn entries_for_an_unavailable_receiver_delay_no_others_and_are_woken() {
    let mut harness = harness();
    let entries = (0..20).map(|nth| enqueued(command(&format!("o-{nth}"), &format!("w-{nth}"))));
    let mut in_flight = harness.turn(entries);
    while let Some(attempt) = in_flight.pop() {
        in_flight.extend(harness.turn([unavailable(&attempt)]));
    }

    let other = harness.turn([enqueued(result("other"))]);
    assert_eq!(summary(&other), ["publish other"], "INV-OUT-10");
    harness.turn([done(&other[0], 1)]);

    in_flight = harness.advance(2_000);
    assert_eq!(in_flight.len(), 1, "only the probe is retried");

    // No time passes.
    while let Some(attempt) = in_flight.pop() {
        in_flight.extend(harness.turn([done(&attempt, 1)]));
    }
    assert_eq!(settled(&harness).len(), 21);
}
