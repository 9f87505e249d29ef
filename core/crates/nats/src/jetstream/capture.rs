//! Finds the stream that captures a subject. Every publish needs this lookup, so it uses a tree of subject tokens
//! instead of checking every stream.
//!
//! ```text
//!  orders ─┬─ eu ── >   ORDERS_EU        orders.eu.1  ─► ORDERS_EU
//!          └─ *  ── x   OTHERS           orders.us.x  ─► OTHERS
//! ```
//!
//! The subjects of streams never overlap, so a subject is captured by one stream at most. A lookup follows the tokens
//! of the subject, both by name and by wildcard. Its cost depends on the length of the subject, not on the number of
//! streams.

use cloudlysis_machine::wire::subject::Filter;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Built from the configurations of the streams.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Captures {
    root: Node,
    len: usize,
}

/// All subjects that begin with the same tokens.
#[derive(Clone, PartialEq, Debug, Default)]
struct Node {
    /// The stream that captures the subject that ends here.
    exact_stream: Option<Arc<str>>,
    /// The stream that captures every longer subject.
    wildcard_stream: Option<Arc<str>>,
    named: BTreeMap<Box<str>, Node>,
    wildcard_token: Option<Box<Node>>,
}

impl Captures {
    /// The number of filters.
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn insert(&mut self, filters: &[Filter], stream: &Arc<str>) {
        for filter in filters {
            let mut node = &mut self.root;
            // A filter is open if it ends in `>`, which matches all further tokens.
            let mut is_open = false;
            for token in filter.as_str().split('.') {
                match token {
                    ">" => is_open = true,
                    "*" => node = node.wildcard_token.get_or_insert_default(),
                    token => node = node.named.entry(token.into()).or_default(),
                }
            }
            let slot = if is_open { &mut node.wildcard_stream } else { &mut node.exact_stream };
            self.len += usize::from(slot.replace(stream.clone()).is_none());
        }
    }

    pub(super) fn remove(&mut self, filters: &[Filter]) {
        for filter in filters {
            let tokens: Vec<&str> = filter.as_str().split('.').collect();
            self.len -= usize::from(self.root.remove(&tokens));
        }
    }

    pub(super) fn stream_of(&self, subject: &str) -> Option<&Arc<str>> {
        self.root.find(subject.split('.'))
    }
}

impl Node {
    /// Removes a filter, and the nodes that no other filter needs. Returns whether the filter existed.
    fn remove(&mut self, tokens: &[&str]) -> bool {
        match tokens {
            [] => self.exact_stream.take().is_some(),
            [">"] => self.wildcard_stream.take().is_some(),
            ["*", rest @ ..] => {
                let Some(next) = &mut self.wildcard_token else { return false };
                let removed = next.remove(rest);
                self.wildcard_token.take_if(|next| next.is_empty());
                removed
            }
            [token, rest @ ..] => {
                let Some(next) = self.named.get_mut(*token) else { return false };
                let removed = next.remove(rest);
                if next.is_empty() {
                    self.named.remove(*token);
                }
                removed
            }
        }
    }

    fn is_empty(&self) -> bool {
        self.exact_stream.is_none()
            && self.wildcard_stream.is_none()
            && self.named.is_empty()
            && self.wildcard_token.is_none()
    }

    /// The stream that captures the subject with these remaining tokens. It recurses only where a name and `*` both match.
    fn find<'t>(&self, mut tokens: impl Iterator<Item = &'t str> + Clone) -> Option<&Arc<str>> {
        let mut node = self;
        loop {
            let Some(token) = tokens.next() else { return node.exact_stream.as_ref() };
            if node.wildcard_stream.is_some() {
                return node.wildcard_stream.as_ref();
            }
            let named = node.named.get(token);
            let any = node.wildcard_token.as_deref();
            node = match (named, any) {
                (None, None) => return None,
                (Some(only), None) | (None, Some(only)) => only,
                (Some(named), Some(any)) => {
                    if let Some(found) = named.find(tokens.clone()) {
                        return Some(found);
                    }
                    any
                }
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn filter() -> impl Strategy<Value = String> {
        let token = prop_oneof![3 => Just("a"), 3 => Just("b"), 2 => Just("*")];
        (prop::collection::vec(token, 1..4), any::<bool>()).prop_map(|(mut tokens, is_open)| {
            if is_open {
                tokens.push(">");
            }
            tokens.join(".")
        })
    }

    proptest! {
        #[test]
        fn the_tree_finds_the_same_stream_as_a_search_through_all_filters(
            filters in prop::collection::vec(filter(), 0..12),
            subject in prop::collection::vec(prop_oneof![Just("a"), Just("b"), Just("c")], 1..6),
            removed in any::<prop::sample::Index>(),
        ) {
            let subject = subject.join(".");
            let mut streams: Vec<(Filter, Arc<str>)> = Vec::new();
            let mut captures = Captures::default();
            for (index, filter) in filters.iter().enumerate() {
                let filter = Filter::parse(filter).expect("a filter");
                if streams.iter().any(|(other, _)| other.overlaps(&filter)) {
                    continue;
                }
                let stream: Arc<str> = format!("S{index}").into();
                captures.insert(std::slice::from_ref(&filter), &stream);
                streams.push((filter, stream));
            }
            let expected = |streams: &[(Filter, Arc<str>)]| {
                streams.iter().find(|(other, _)| other.matches(&subject)).map(|(_, stream)| stream.clone())
            };
            prop_assert_eq!(captures.stream_of(&subject).cloned(), expected(&streams));
            prop_assert_eq!(captures.len(), streams.len());
            if !streams.is_empty() {
                let (filter, _) = streams.remove(removed.index(streams.len()));
                captures.remove(&[filter]);
                prop_assert_eq!(captures.stream_of(&subject).cloned(), expected(&streams));
            }
            for (filter, _) in streams {
                captures.remove(&[filter]);
            }
            prop_assert_eq!(captures, Captures::default());
        }
    }
}
