//! Collects items into a `BTreeMap`, a `BTreeSet` or a JSON object by inserting them one by one.
//!
//! `collect`, `from_iter` and `from` sort the items first. Each of their calls gets its own copy of the stable sort, which takes
//! longer to compile than most modules. The result is the same: of equal keys, the last value stays.

use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// Use it instead of `collect` where the result is a B-tree.
pub trait CollectTree: IntoIterator + Sized {
    fn collect_tree<C: Tree<Self::Item>>(self) -> C {
        let mut tree = C::default();
        for item in self {
            tree.add(item);
        }
        tree
    }

    /// # Errors
    /// The first error among the items.
    fn try_collect_tree<C: Tree<T>, T, E>(self) -> Result<C, E>
    where
        Self: IntoIterator<Item = Result<T, E>>,
    {
        let mut tree = C::default();
        for item in self {
            tree.add(item?);
        }
        Ok(tree)
    }
}

impl<I: IntoIterator> CollectTree for I {}

/// A collection of `T`. Unlike `Extend`, it has one type of item for each collection, so the compiler can infer that.
pub trait Tree<T>: Default {
    fn add(&mut self, item: T);
}

impl<T: Ord> Tree<T> for BTreeSet<T> {
    fn add(&mut self, item: T) {
        self.insert(item);
    }
}

impl<K: Ord, V> Tree<(K, V)> for BTreeMap<K, V> {
    fn add(&mut self, (key, value): (K, V)) {
        self.insert(key, value);
    }
}

impl Tree<(String, Value)> for Map<String, Value> {
    fn add(&mut self, (name, value): (String, Value)) {
        self.insert(name, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn the_result_is_that_of_collect(items: Vec<(u8, u8)>, wrong: u8) {
            let tree: BTreeMap<u8, u8> = items.clone().collect_tree();
            assert_eq!(tree, items.iter().copied().collect());

            let checked = items.into_iter().map(|item| if item.0 == wrong { Err(item) } else { Ok(item) });
            let tree: Result<BTreeMap<u8, u8>, _> = checked.clone().try_collect_tree();
            assert_eq!(tree, checked.collect());
        }
    }
}
