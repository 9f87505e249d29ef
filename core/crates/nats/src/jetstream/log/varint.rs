//! Numbers of variable length: seven bits in each byte, the lowest first. The eighth bit says that more bytes follow.
//! The rows of runs contain them, so the format must never change.

/// Reads a number from the front.
pub(super) fn take(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    let mut shift = 0;
    loop {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= u64::from(byte & 0x7f).checked_shl(shift)?;
        if byte & 0x80 == 0 {
            return Some(number);
        }
        shift += 7;
    }
}

/// Reads a length and that many bytes from the front.
pub(super) fn take_bytes<'b>(bytes: &mut &'b [u8]) -> Option<&'b [u8]> {
    let len = usize::try_from(take(bytes)?).ok()?;
    bytes.split_off(..len)
}

/// The bytes of a number.
pub(super) fn encoded(mut number: u64) -> impl Iterator<Item = u8> {
    let mut is_done = false;
    std::iter::from_fn(move || {
        if is_done {
            return None;
        }

        let byte = (number & 0x7f) as u8;
        number >>= 7;
        is_done = number == 0;
        Some(if is_done { byte } else { byte | 0x80 })
    })
}

pub(super) fn put(out: &mut Vec<u8>, number: u64) {
    out.extend(encoded(number));
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}
