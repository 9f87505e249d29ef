//! Runs tests and worlds on several threads.

use cloudlysis_core::STACK_BYTES;
use std::thread::{Builder, Scope};

/// Starts a thread with a stack that is enough for every expression.
///
/// # Panics
/// If the operating system refuses the thread, as [`Scope::spawn`] does.
pub(crate) fn spawn<'scope>(scope: &'scope Scope<'scope, '_>, work: impl FnOnce() + Send + 'scope) {
    Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work).expect("a new thread");
}
