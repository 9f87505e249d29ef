//! Everything that crosses a process boundary: ids, subjects, names of streams and consumers, headers, message
//! context, envelopes, and the meaning of the broker's responses.
//!
//! Input is parsed once, where it enters, into types that cannot hold an invalid value. Envelopes are tolerant: unknown
//! fields are ignored, and optional fields may be missing. Escaping is injective: two different ids never have the same
//! subject token, store key or consumer name.

pub mod context;
pub mod envelope;
pub mod fingerprint;
pub mod header_block;
pub mod headers;
pub mod id;
pub mod jetstream;
pub mod keys;
pub mod precondition;
pub mod registry;
pub mod response;
pub mod restores;
pub mod stream;
pub mod subject;
pub mod token;
