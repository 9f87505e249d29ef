//! Serves a unary gRPC call whose messages are bytes.
//!
//! tonic compiles its whole path of a call for each pair of message types. A service with many methods uses this one path, and
//! decodes and encodes its messages itself.

use axum::response::IntoResponse;
use bytes::{Buf, BufMut, Bytes};
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::Grpc;
use tonic::{Request, Response, Status};

type Handler<'a> = dyn Fn(Request<Bytes>) -> BoxFuture<'a, Result<Bytes, Status>> + Sync + 'a;

/// Reads a message of at most `bytes_max` from the request, and responds with the result of `handler`.
pub fn unary<'a>(
    request: axum::extract::Request,
    bytes_max: usize,
    handler: &'a Handler<'a>,
) -> BoxFuture<'a, axum::response::Response> {
    Box::pin(async move {
        let service = tower::service_fn(|request| handler(request).map_ok(Response::new));
        let mut grpc = Grpc::new(Unchanged).max_decoding_message_size(bytes_max);
        grpc.unary(service, request).await.into_response()
    })
}

/// Messages as bytes.
struct Unchanged;

impl Codec for Unchanged {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Unchanged {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }
}

impl Decoder for Unchanged {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
