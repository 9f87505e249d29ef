//! The status by which a node says that it has not processed a call, so that its caller can repeat it.

use tonic::Status;
use tonic::metadata::MetadataValue;

/// The metadata key in the responses of [`not_processed`].
pub(crate) const NOT_TAKEN: &str = "cloudlysis-not-taken";

#[must_use]
pub fn not_processed(detail: &str) -> Status {
    let mut status = Status::unavailable(detail);
    status.metadata_mut().insert(NOT_TAKEN, MetadataValue::from_static("true"));
    status
}
