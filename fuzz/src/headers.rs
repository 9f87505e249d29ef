//! Header blocks, which the server stores as a client sent them. Headers that were read can be written and read again,
//! and a block stays readable when headers are added to it or removed.

use bytes::Bytes;
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::header_block::HeaderBlock;
use cloudlysis_core::wire::headers::Headers;
use cloudlysis_core::wire::id::TenantId;

pub fn run(data: &[u8]) {
    if let Some(headers) = str::from_utf8(data).ok().and_then(Headers::decode) {
        check_round_trip(&headers);
    }

    let block = HeaderBlock::from_wire(Bytes::copy_from_slice(data));
    let headers = block.to_headers();
    check_round_trip(&headers);
    assert_eq!(HeaderBlock::from(&headers).to_headers(), headers);

    check_lookup(&block);
    check_changes(block);
    check_context(&headers);
}

fn check_round_trip(headers: &Headers) {
    let encoded = headers.encode();
    assert_eq!(encoded.len(), headers.encoded_len());
    if !headers.is_empty() {
        assert_eq!(Headers::decode(&encoded).as_ref(), Some(headers));
    }
}

/// A search by name finds what the iterator finds first.
fn check_lookup(block: &HeaderBlock) {
    let Some((last_name, _)) = block.iter().last() else { return };
    let Ok(name) = str::from_utf8(last_name) else { return };
    let first = block.iter().find(|(other, _)| *other == last_name);
    assert_eq!(block.get(name), first.map(|(_, value)| value));
}

fn check_changes(mut block: HeaderBlock) {
    if block.get("Added").is_none() {
        block.append("Added", "1");
        assert_eq!(block.text("Added"), Some("1"));
        block.remove("Added");
        assert_eq!(block.get("Added"), None);
    }

    block.remove_prefixed("Nats-");
    let remaining = block.to_headers();
    assert!(remaining.iter().all(|(name, _)| !name.starts_with("Nats-")), "{remaining:?}");
}

/// The next node reads the same correlation id and trace context.
fn check_context(headers: &Headers) {
    let context = Context::extract(|name| headers.get(name), "fuzz:1");
    let forwarded = context.headers(&TenantId::parse("acme").expect("a tenant"));
    assert_eq!(Context::extract(|name| forwarded.get(name), "fuzz:2"), context);
}
