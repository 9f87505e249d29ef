//! Type erasure that saves build time: a shared pointer whose target is a trait object.
//!
//! For many async functions that hold a manifest, the compiler proves again that it is `Send` and `Sync`. That proof visits
//! every type inside it, which is slow for syntax trees and compiled schemas. It stops at a trait object. The price is one
//! indirect call for each access.

use std::borrow::Borrow;
use std::ops::Deref;
use std::sync::Arc;

pub(super) struct Opaque<T>(Arc<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    pub(super) fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Clone for Opaque<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}

impl<T: PartialEq> PartialEq for Opaque<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}
