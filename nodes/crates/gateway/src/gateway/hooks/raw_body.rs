//! Reads the body of a delivery. That happens before its sender is known, so all such bodies share a limit of memory.

use crate::gateway::input::bad_request;
use axum::body::Body;
use axum::http::StatusCode;
use cloudlysis_process::problem::Problem;
use futures_util::StreamExt;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

const BODY_BYTES_MAX: usize = 1 << 20;
const ALL_BODIES_BYTES_MAX: usize = 256 << 20;
const BODY_TIME_MAX: Duration = Duration::from_secs(30);

/// One permit for each byte that has arrived. So a sender cannot use up the limit by sending nothing.
static FREE_BYTES: Semaphore = Semaphore::const_new(ALL_BODIES_BYTES_MAX);

#[derive(Debug)]
pub(super) struct RawBody<'s> {
    pub(super) bytes: Vec<u8>,
    _permit: Option<SemaphorePermit<'s>>,
}

pub(super) async fn read(body: Body) -> Result<RawBody<'static>, Problem> {
    let read = tokio::time::timeout(BODY_TIME_MAX, read_within(body, &FREE_BYTES)).await;
    read.map_err(|_| bad_request("unreadable_body", "the body did not arrive in time"))?
}

async fn read_within(body: Body, free_bytes: &Semaphore) -> Result<RawBody<'_>, Problem> {
    let mut bytes = Vec::new();
    let mut held: Option<SemaphorePermit<'_>> = None;
    let mut chunks = body.into_data_stream();

    while let Some(chunk) = chunks.next().await {
        let chunk = chunk
            .map_err(|error| bad_request("unreadable_body", format!("the body cannot be read: {error}")))?;
        if bytes.len() + chunk.len() > BODY_BYTES_MAX {
            let detail = format!("the body has more than {BODY_BYTES_MAX} bytes");
            return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "payload_too_large", detail));
        }

        let permit =
            u32::try_from(chunk.len()).ok().and_then(|count| free_bytes.try_acquire_many(count).ok());
        let permit = permit.ok_or_else(|| {
            let detail = "the gateway reads too many deliveries; nothing was done";
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, "overloaded", detail).retryable(1_000)
        })?;
        match &mut held {
            Some(held) => held.merge(permit),
            None => held = Some(permit),
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(RawBody { bytes, _permit: held })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn bodies_share_a_limit_until_they_are_dropped() {
        let free_bytes = Semaphore::new(BODY_BYTES_MAX + 1);
        let read = async |size: usize| read_within(Body::from(vec![b' '; size]), &free_bytes).await;
        assert_eq!(read(BODY_BYTES_MAX + 1).await.expect_err("refused").code(), "payload_too_large");

        let first = read(BODY_BYTES_MAX).await.expect("read");
        assert_eq!(read(2).await.expect_err("refused").code(), "overloaded");
        drop(first);
        assert_eq!(read(2).await.expect("read").bytes, b"  ");
    }
}
