//! A runtime handle that starts its tasks with [`crate::spawn`].
//!
//! Limit: a handle always refers to the runtime of its caller. A simulated host has only one.

use crate::task::JoinHandle;
pub use real::runtime::*;

#[derive(Clone, Debug)]
pub struct Handle(());

impl Handle {
    pub fn current() -> Self {
        Self(())
    }

    pub fn try_current() -> Result<Self, TryCurrentError> {
        real::runtime::Handle::try_current().map(|_| Self(()))
    }

    pub fn spawn<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        crate::spawn(future)
    }
}
