//! Blocks: the units of compression. It reads the S2 format, and writes the Snappy format, which S2 also reads.
//!
//! ```text
//!  uncompressed length, a varint │ elements
//!    ......00  literal      the bytes that follow
//!    ......01  copy         4 to 11 bytes, up to 2 KiB back; in S2, distance 0 repeats the last distance
//!    ......10  copy         1 to 64 bytes, up to 64 KiB back
//!    ......11  copy         1 to 64 bytes, any distance
//! ```
//!
//! This is our own code, because no maintained crate reads S2 without unsafe code, and writing needs little code.
//! Limits: a block that is read has at most [`BYTES_MAX`] bytes, one that is written at most [`BYTES`].

/// Maximum size of a block that we write, before compression.
pub(super) const BYTES: usize = 64 << 10;
/// Maximum size of a block that we read. S2 allows no larger blocks.
pub(super) const BYTES_MAX: usize = 4 << 20;

/// The shortest copy that saves space.
const COPY_BYTES_MIN: usize = 4;
const TABLE_BITS: u32 = 14;

/// Reads the elements of a block.
struct Input<'b>(&'b [u8]);

impl<'b> Input<'b> {
    fn bytes(&mut self, count: usize) -> Option<&'b [u8]> {
        let (bytes, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(bytes)
    }

    /// A little-endian number with this many bytes, four at most.
    fn number(&mut self, bytes: usize) -> Option<usize> {
        let bytes = self.bytes(bytes)?;
        Some(bytes.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }
}

/// Decompresses a block; `None` if it is invalid.
pub(super) fn decompress(block: &[u8]) -> Option<Vec<u8>> {
    let (len, rest) = super::varint(block).ok()??;
    let len = usize::try_from(len).ok().filter(|len| *len <= BYTES_MAX)?;

    let mut input = Input(rest);
    let mut out = Vec::with_capacity(len);

    // A copy without a distance repeats the distance of the previous copy.
    let mut distance = 0;
    while let Some(&[tag]) = input.bytes(1) {
        let high = usize::from(tag >> 2);
        let count = match tag & 3 {
            // A literal. A long one has its length in the next one to four bytes.
            0 => {
                let count = if high < 60 { high } else { input.number(high - 59)? };
                if count >= len - out.len() {
                    return None;
                }
                out.extend_from_slice(input.bytes(count + 1)?);
                continue;
            }

            // A copy with a short distance, or with the previous one.
            1 => {
                let low_distance = usize::from(tag >> 5) << 8 | input.number(1)?;

                // With the previous distance, 5 to 7 mean that the length is in the next one to three bytes.
                let count = match (low_distance, high & 7) {
                    (0, 5) => input.number(1)? + 4,
                    (0, 6) => input.number(2)? + (1 << 8),
                    (0, 7) => input.number(3)? + (1 << 16),
                    (_, count) => count,
                };
                if low_distance > 0 {
                    distance = low_distance;
                }
                count + COPY_BYTES_MIN
            }

            // Copies with a distance of two and of four bytes.
            2 => {
                distance = input.number(2)?;
                high + 1
            }
            _ => {
                distance = input.number(4)?;
                high + 1
            }
        };

        if distance == 0 || distance > out.len() || count > len - out.len() {
            return None;
        }
        repeat(&mut out, distance, count);
    }

    (out.len() == len).then_some(out)
}

/// Appends `count` bytes that begin `distance` bytes before the end. The copied range may overlap the appended one.
fn repeat(out: &mut Vec<u8>, distance: usize, mut count: usize) {
    let from = out.len() - distance;
    while count > 0 {
        let bytes = count.min(out.len() - from);
        out.extend_from_within(from..from + bytes);
        count -= bytes;
    }
}

/// Compresses at most [`BYTES`] bytes.
pub(super) fn compress(bytes: &[u8]) -> Vec<u8> {
    debug_assert!(bytes.len() <= BYTES);

    // The block begins with its uncompressed length, as a varint.
    let mut out = Vec::with_capacity(bytes.len() / 2);
    let mut len = bytes.len();
    while len > 0x7f {
        out.push((len & 0x7f) as u8 | 0x80);
        len >>= 7;
    }
    out.push(len as u8);

    // By the hash of four bytes: the position at which they were last seen.
    let mut seen = vec![0_u16; 1 << TABLE_BITS];
    // Everything before `done` is written. The table starts with zeros, so unknown hashes point to the first byte. This
    // is harmless, because the bytes are compared.
    let mut at = 1;
    let mut done = 0;
    while let Some(four) = bytes.get(at..).and_then(<[u8]>::first_chunk::<4>) {
        let hash = u32::from_le_bytes(*four).wrapping_mul(0x1e35_a7bd) >> (32 - TABLE_BITS);
        let candidate = usize::from(std::mem::replace(&mut seen[hash as usize], at as u16));
        if bytes[candidate..].first_chunk::<4>() != Some(four) {
            // The longer no repetition is found, the larger the steps.
            at += 1 + (at - done) / 32;
            continue;
        }

        literal(&mut out, &bytes[done..at]);
        let matching =
            bytes[candidate + 4..].iter().zip(&bytes[at + 4..]).take_while(|(one, other)| one == other);
        let count = 4 + matching.count();
        copy(&mut out, at - candidate, count);
        at += count;
        done = at;
    }

    literal(&mut out, &bytes[done..]);
    out
}

/// Writes a literal element. Its tag has the length minus one, or says that this number is in the next one or two bytes.
fn literal(out: &mut Vec<u8>, bytes: &[u8]) {
    let Some(count) = bytes.len().checked_sub(1) else { return };
    match count {
        0..60 => out.push((count as u8) << 2),
        60..256 => out.extend([60 << 2, count as u8]),
        _ => out.extend([61 << 2, count as u8, (count >> 8) as u8]),
    }
    out.extend_from_slice(bytes);
}

/// Writes the copy elements that repeat `count` bytes from `distance` bytes back.
fn copy(out: &mut Vec<u8>, distance: usize, mut count: usize) {
    let [low, high, ..] = distance.to_le_bytes();
    while count > 0 {
        // The short form takes two bytes. The other one takes three, and copies at most 64 bytes.
        if (COPY_BYTES_MIN..12).contains(&count) && distance < 1 << 11 {
            out.extend([high << 5 | ((count - COPY_BYTES_MIN) as u8) << 2 | 1, low]);
            return;
        }
        let bytes = count.min(64);
        out.extend([((bytes - 1) as u8) << 2 | 2, low, high]);
        count -= bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_can_overlap_the_bytes_that_it_appends() {
        // "ab", eight bytes copied from two back, and four more from the same distance, as S2 repeats it.
        let block = [14, 4, b'a', b'b', 0b10001 | 1, 2, 1, 0];
        assert_eq!(decompress(&block).as_deref(), Some(&b"ababababababab"[..]));
        let far = [8, 0, b'a', 6 << 2 | 3, 1, 0, 0, 0];
        assert_eq!(decompress(&far).as_deref(), Some(&b"aaaaaaaa"[..]));
    }

    #[test]
    fn long_copies_have_extra_length_bytes() {
        let long = |len: usize, more: &[u8]| {
            let mut block =
                vec![(len & 0x7f) as u8 | 0x80, (len >> 7 & 0x7f) as u8 | 0x80, (len >> 14) as u8];
            block.extend_from_slice(&[0, b'a', 1, 1]);
            block.extend_from_slice(more);
            decompress(&block)
        };
        assert_eq!(long(1 + 4 + 4 + 4 + 9, &[5 << 2 | 1, 0, 9]), Some(vec![b'a'; 22]));
        assert_eq!(long(1 + 4 + 4 + 256 + 9, &[6 << 2 | 1, 0, 9, 0]), Some(vec![b'a'; 274]));
        assert_eq!(long(1 + 4 + 4 + 65_536 + 9, &[7 << 2 | 1, 0, 9, 0, 0]), Some(vec![b'a'; 65_554]));
        assert_eq!(long(23, &[5 << 2 | 1, 0, 9]), None, "one short");
    }

    #[test]
    fn invalid_blocks_are_refused() {
        for block in [
            &b""[..],
            b"\x05",
            b"\x01\x00",
            b"\x01\x00ab",
            b"\x02\x02\x00\x00",
            b"\x06\x00a\x01\x00\x00",
            b"\x05\x00a\x01\x02",
            b"\xff\xff\xff\xff\x0f\x00a",
            b"\x01\xfc\xff\xff\xff\xffa",
        ] {
            assert_eq!(decompress(block), None, "{block:?}");
        }
    }
}
