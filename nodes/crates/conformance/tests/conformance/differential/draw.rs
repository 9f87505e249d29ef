//! The kinds of random choices that scripts need.

use cloudlysis_io_sim::rng::Rng;

pub(super) trait Draw {
    /// A number below `bound`.
    fn index(&mut self, bound: usize) -> usize;

    /// True with a probability of `chance` percent.
    fn percent(&mut self, chance: usize) -> bool {
        self.index(100) < chance
    }

    /// Returns one of the items.
    fn one_of<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.index(items.len())]
    }

    /// Returns one of the items, with a probability in proportion to its weight.
    fn weighted<T: Copy>(&mut self, items: &[(usize, T)]) -> T {
        let mut remaining = self.index(items.iter().map(|(weight, _)| weight).sum());
        for (weight, item) in items {
            if remaining < *weight {
                return *item;
            }
            remaining -= weight;
        }
        unreachable!("the weights add up")
    }
}

impl Draw for Rng {
    fn index(&mut self, bound: usize) -> usize {
        usize::try_from(self.below(bound as u64)).expect("below a usize")
    }
}
