//! The encoding of a checkpoint: little-endian numbers, byte strings and lists. Each part of the store writes and reads its
//! own state with these.

use super::format::{self, Position};

/// Reads little-endian numbers and byte strings from the front.
pub(super) struct Fields<'b>(pub(super) &'b [u8]);

impl<'b> Fields<'b> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    pub(super) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(super) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    pub(super) fn bytes(&mut self) -> Option<&'b [u8]> {
        let len = self.u32()?;
        self.0.split_off(..len as usize)
    }

    /// A count, and that many items.
    pub(super) fn list<T, C: FromIterator<T>>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<C> {
        (0..self.u32()?).map(|_| item(self)).collect()
    }

    pub(super) fn position(&mut self) -> Option<Position> {
        Some(Position { segment: self.u32()?, offset: self.u32()? })
    }
}

pub(super) fn put_u32s<const N: usize>(out: &mut Vec<u8>, numbers: [u32; N]) {
    out.extend(numbers.into_iter().flat_map(u32::to_le_bytes));
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_u32s(out, [format::to_u32(bytes.len())]);
    out.extend_from_slice(bytes);
}

pub(super) fn put_list<T>(
    out: &mut Vec<u8>,
    items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
    put: impl Fn(&mut Vec<u8>, T),
) {
    let items = items.into_iter();
    put_u32s(out, [format::to_u32(items.len())]);
    items.for_each(|item| put(out, item));
}
