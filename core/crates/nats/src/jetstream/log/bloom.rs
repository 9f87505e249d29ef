//! The hash of a subject, and a Bloom filter of such hashes. Both are stored, so they must never change.
//!
//! All bits of one hash are in one block of 32 bytes, so a lookup reads one cache line. With three bytes for each
//! subject, about one lookup in 5,000 is a false positive.

const BLOCK_BYTES: usize = 32;
const BYTES_PER_SUBJECT: usize = 3;

#[derive(Clone, Copy, Debug)]
pub(super) struct Hash {
    place: u64,
    bits: u64,
}

/// The finalizer of SplitMix64.
const fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

impl Hash {
    pub(super) fn of(seed: u64, subject: &str) -> Self {
        let place = subject.as_bytes().chunks(8).fold(mix(seed ^ subject.len() as u64), |hash, chunk| {
            mix(hash ^ chunk.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)))
        });
        Self { place, bits: mix(!place) }
    }

    /// One of `count` places.
    pub(super) const fn among(self, count: usize) -> usize {
        ((self.place as u128 * count as u128) >> 64) as usize
    }

    /// One bit in each eighth of a block: the byte and its mask.
    fn bits(self) -> impl Iterator<Item = (usize, u8)> {
        (0..8).map(move |part| {
            let bit = (self.bits >> (5 * part) & 31) as usize;
            (4 * part + bit / 8, 1 << (bit % 8))
        })
    }
}

#[derive(Clone, Debug)]
pub(super) struct Bloom(Box<[[u8; BLOCK_BYTES]]>);

impl Bloom {
    pub(super) fn for_subjects(count: usize) -> Self {
        Self(vec![[0; BLOCK_BYTES]; count * BYTES_PER_SUBJECT / BLOCK_BYTES + 1].into())
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (blocks, rest) = bytes.as_chunks();
        (!blocks.is_empty() && rest.is_empty()).then(|| Self(blocks.into()))
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        self.0.as_flattened()
    }

    pub(super) fn insert(&mut self, hash: Hash) {
        let block = &mut self.0[hash.among(self.0.len())];
        hash.bits().for_each(|(byte, mask)| block[byte] |= mask);
    }

    pub(super) fn may_contain(&self, hash: Hash) -> bool {
        let block = &self.0[hash.among(self.0.len())];
        // Without branches, the processor loads the blocks of several filters at the same time.
        hash.bits().fold(0, |missing, (byte, mask)| missing | (!block[byte] & mask)) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_has_all_its_subjects_and_few_others() {
        let hash = |number: u32| Hash::of(7, &format!("tenant.acme.aggregate.order.o-{number}"));
        let mut bloom = Bloom::for_subjects(10_000);
        (0..10_000).for_each(|number| bloom.insert(hash(number)));
        assert!((0..10_000).all(|number| bloom.may_contain(hash(number))));
        let wrong = (10_000..110_000).filter(|number| bloom.may_contain(hash(*number))).count();
        assert!(wrong < 40, "{wrong}");
    }
}
