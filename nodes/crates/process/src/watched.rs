//! A value that is loaded from files, and loaded again when they change: grants, certificates and keys.
//!
//! Contents are compared, because Kubernetes replaces links and keeps times. A change is used when two reads in a row agree,
//! so that a half-written file is not. If the new files are invalid, the previous value stays in use.

use cloudlysis_io_nats::task;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::watch;

const READ_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug)]
struct State<T> {
    value: Arc<T>,
    error: Option<String>,
    /// Keeps its entry in [`WARNINGS`] alive.
    _warning: Option<Arc<str>>,
}

/// One for each value of this process whose files are invalid.
static WARNINGS: Mutex<Vec<Weak<str>>> = Mutex::new(Vec::new());

/// Adds a warning to `/ready`. It is shown until the result is dropped.
fn add_warning(what: &str) -> Arc<str> {
    let warning =
        Arc::from(format!("cannot load the changed {what}; the previous version is in use: see the log"));
    let mut all = WARNINGS.lock().unwrap_or_else(PoisonError::into_inner);
    all.retain(|warning| warning.strong_count() > 0);
    all.push(Arc::downgrade(&warning));
    warning
}

/// The warnings for `/ready`.
pub(crate) fn warnings() -> Vec<String> {
    let all = WARNINGS.lock().unwrap_or_else(PoisonError::into_inner);
    all.iter().filter_map(Weak::upgrade).map(|warning| warning.to_string()).collect()
}

#[derive(Debug)]
pub struct Watched<T>(watch::Receiver<State<T>>);

impl<T> Clone for Watched<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

fn contents(paths: &[PathBuf]) -> Vec<Option<Vec<u8>>> {
    paths.iter().map(|path| std::fs::read(path).ok()).collect()
}

/// Loads the value again. After an error the previous value stays; the same error is logged only once.
fn reload<T, E: Display>(
    what: &str,
    state: &watch::Sender<State<T>>,
    load: impl Fn(Option<&T>) -> Result<T, E>,
) {
    let previous = Arc::clone(&state.borrow().value);
    let next = match load(Some(&previous)) {
        Ok(value) => {
            tracing::info!("loaded the changed {what}");
            State { value: Arc::new(value), error: None, _warning: None }
        }
        Err(error) => {
            let error = error.to_string();
            if state.borrow().error.as_ref() != Some(&error) {
                tracing::error!(%error, "cannot load the changed {what}; the previous version stays in use");
            }
            State { value: previous, error: Some(error), _warning: Some(add_warning(what)) }
        }
    };
    state.send_replace(next);
}

impl<T: Send + Sync + 'static> Watched<T> {
    /// Loads the value, and starts a task that loads it again when the files change. `load` gets the previous value. `what`
    /// names the files in the log.
    pub fn start<E: Display>(
        what: &'static str,
        paths: Vec<PathBuf>,
        load: impl Fn(Option<&T>) -> Result<T, E> + Send + 'static,
    ) -> Result<Self, E> {
        // The contents are read before the value is loaded, so that a change in between is noticed.
        let mut loaded = contents(&paths);
        let (state, receiver) =
            watch::channel(State { value: Arc::new(load(None)?), error: None, _warning: None });

        let mut seen = loaded.clone();
        // Returns whether the value still has a user.
        let mut check = move || {
            let before = std::mem::replace(&mut seen, contents(&paths));
            let is_stable = seen == before;
            let last_load_failed = state.borrow().error.is_some();
            if is_stable && (seen != loaded || last_load_failed) {
                loaded = before;
                reload(what, &state, &load);
            }
            !state.is_closed()
        };

        task::spawn(async move {
            loop {
                tokio::time::sleep(READ_EVERY).await;

                // Reading files blocks, so `check` moves to another thread. It comes back only if the value still has a user.
                match task::blocking(move || check().then_some(check)).await {
                    Ok(Some(again)) => check = again,
                    Ok(None) | Err(_) => return,
                }
            }
        });
        Ok(Self(receiver))
    }

    pub fn get(&self) -> Arc<T> {
        Arc::clone(&self.0.borrow().value)
    }
}
