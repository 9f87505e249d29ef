//! Runs a function on the thread of a runner, between two turns.

use cloudlysis_core::runner::{Input, Runner};
use cloudlysis_core::{Now, Tick};
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::{mpsc, oneshot};

type Visit = Box<dyn FnOnce(&Runner, Now) + Send>;

#[derive(Clone)]
pub struct Inspector {
    inputs: mpsc::WeakSender<Input>,
    visits: Arc<Mutex<Vec<Visit>>>,
}

impl fmt::Debug for Inspector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inspector").finish_non_exhaustive()
    }
}

impl Inspector {
    pub(super) fn new(inputs: mpsc::WeakSender<Input>) -> Self {
        Self { inputs, visits: Arc::default() }
    }

    pub(super) fn take_visits(&self) -> Vec<Visit> {
        std::mem::take(&mut self.visits.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// `None` if the runner has stopped. The function can send inputs for the next turn.
    pub(crate) async fn visit<T: Send + 'static>(
        &self,
        visit: impl FnOnce(&Runner, Now, &mpsc::Sender<Input>) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, result) = oneshot::channel();
        let weak = self.inputs.clone();
        let visit: Visit = Box::new(move |runner, now| {
            if let Some(inputs) = weak.upgrade().filter(|_| !sender.is_closed()) {
                drop(sender.send(visit(runner, now, &inputs)));
            }
        });
        self.visits.lock().unwrap_or_else(PoisonError::into_inner).push(visit);

        let inputs = self.inputs.upgrade()?;
        inputs.send(Tick.into()).await.ok()?;
        tokio::select! {
            result = result => result.ok(),
            () = inputs.closed() => None,
        }
    }
}
