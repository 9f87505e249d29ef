//! Missing events of an aggregate: when an operator accepts the gap, blocked views continue after it.
//!
//! ```text
//! version 5 follows 2 ─► the source is blocked ─► an event records that the gap is accepted ─► dead letters are replayed
//! ```
//!
//! The accepted gap is itself an event of the aggregate ([`GapsAccepted`]). So it is stored as a dead letter after the
//! gap, and is found there when the key is replayed.

use super::registry::marks;
use super::{Input, Output, Projection};
use cloudlysis_consumer::dead_letters::operate::{DeadLetterResult, Operation, Verb};
use cloudlysis_consumer::dead_letters::selection::PER_SECOND_MAX;
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters, KeyFilter};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::envelope::{EventMessage, Gap, GapsAccepted};
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::id::Name;

/// The gaps that a message accepts; `None` for other messages.
pub(super) fn accepted_gaps(subject: &str, body: &[u8]) -> Option<GapsAccepted> {
    let field = b"accepted_gaps";
    // A fast check first, because most messages contain no accepted gaps.
    if !body.windows(field.len()).any(|window| window == field) {
        return None;
    }
    GapsAccepted::of(&EventMessage::decode(subject, &Headers::default(), body, "").ok()?)
}

impl Projection {
    /// Whether an operator accepted that these versions are missing from a blocked source.
    pub(super) fn is_gap_accepted(
        &self,
        view: &Name,
        message: &EventMessage,
        gap: Gap,
        rows: &dyn ReadTxn,
    ) -> Result<bool, Halt> {
        let consumer = &self.versions[view].consumer;
        let subject = message.route().subject();
        let Some(key) = DeadLetterKey::source(consumer.name().as_str(), subject.as_str()) else {
            return Ok(false);
        };

        let covers =
            |subject: &str, body: &[u8]| accepted_gaps(subject, body).filter(|gaps| gaps.covers(gap));
        Ok(DeadLetters::search(rows, &key, covers)?.is_some())
    }

    /// Replays the dead letters after an accepted gap.
    pub(super) fn on_gap_accepted(
        &mut self,
        now: Now,
        key: DeadLetterKey,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let reason = Reason::parse("missing events were accepted").expect("a reason");
        let which = KeyFilter { key: Some(key), ..KeyFilter::default() };
        let select = Operation { tenant: None, verb: Verb::Select { which, after: String::new(), reason } };
        // An operator has selected this key already, and decides what happens with it.
        let Ok(DeadLetterResult::Selection { id: selection, .. }) =
            self.dead_letters.operate(now, &select, cx)?
        else {
            return Ok(());
        };

        let verb = Verb::Replay { selection, per_second: PER_SECOND_MAX, migrate: false };
        // The key was selected just now, so this cannot be refused.
        drop(self.dead_letters.operate(now, &Operation { tenant: None, verb }, cx)?);
        cx.mark(marks::PROJECTION_GAP_ACCEPTED);
        Ok(())
    }
}
