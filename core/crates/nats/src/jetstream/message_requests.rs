//! API requests about single messages.

use super::api::{ApiError, MessageBy};
use super::error::{error, no_message_found, sealed};
use super::log::Filters;
use super::requests::ApiResult;
use super::stream::Stream;
use super::{Input, JetStream, Output, Response};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::subject::Filter;

impl JetStream {
    /// The stream, and the sequence of the message that `by` selects in it.
    pub(super) fn find_message(
        &self,
        txn: &dyn ReadTxn,
        stream: &str,
        by: &MessageBy,
    ) -> Result<(&Stream, u64), ApiError> {
        let (_, stream) = self.stream_of(stream)?;
        let log = &stream.log;
        // An invalid subject is treated as a subject without messages.
        let filter = |subject: &str| Filter::parse(subject).map_err(|_| no_message_found());
        let filters = |subject: &str| filter(subject).map(|filter| Filters::new(vec![filter]));

        let found = match by {
            MessageBy::Seq(seq) => log.contains(*seq).then_some(*seq),
            // As on the original server, `>` means the last sequence. If its message was removed, nothing is found.
            MessageBy::LastBySubject(subject) if subject == ">" => {
                Some(log.last_seq()).filter(|seq| log.contains(*seq))
            }
            MessageBy::LastBySubject(subject) => log.last_matching(txn, &filters(subject)?),
            MessageBy::NextBySubject { subject, seq } => log.next_matching(txn, &filters(subject)?, *seq),
            MessageBy::NextByTime { subject, start } => {
                let filters = subject.as_deref().map(filters).transpose()?.unwrap_or_default();
                log.first_since(*start).and_then(|from| log.next_matching(txn, &filters, from))
            }
        };
        found.map(|seq| (stream, seq)).ok_or_else(no_message_found)
    }

    pub(super) fn delete_message(
        &mut self,
        now: Now,
        stream_name: &str,
        seq: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) -> ApiResult {
        let (name, stream) = self.stream_of(stream_name)?;
        let failed = |why: &str| Err(error(500, 10_057, why));
        if stream.config.sealed {
            return Err(sealed());
        }
        if stream.config.deny_delete {
            return failed("message delete not permitted");
        }

        // As on the original server, a memory stream reports every missing sequence like this. A file stream does so
        // only for sequences between its first and its last message.
        let is_between = seq > 0 && seq >= stream.log.first_seq() && seq <= stream.log.last_seq();
        if (is_between || !stream.is_durable()) && !stream.log.contains(seq) {
            return Err(error(400, 10_043, format!("sequence {seq} not found")));
        }
        if seq > stream.log.last_seq() {
            return failed("stream store EOF");
        }

        let is_durable = stream.is_durable();
        if self.remove_messages(now, &name, &[seq], cx) == 0 {
            return failed("no message found");
        }
        if is_durable {
            cx.remove_copies(now);
        }
        Ok(Response::MessageDeleted)
    }
}
