//! The bytes that wait to be sent to one client, and the state of the connection.

use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use tokio::sync::Notify;

/// The outbox is shared by the main loop, which fills it, and the task of the connection, which empties it. Both run in
/// one thread.
pub(super) struct Outbox {
    pieces: RefCell<VecDeque<Bytes>>,
    pending_bytes: Cell<usize>,
    pending_bytes_max: usize,
    state: Cell<State>,
    /// Whether too many bytes wait, as last reported to the broker.
    is_congested: Cell<bool>,
    /// Whether the client publishes faster than the receivers can read.
    is_stalled: Cell<bool>,
    /// Notified when there are bytes to write, or when the connection ends.
    changed: Notify,
    /// Notified when the last input of the client was taken into a turn.
    input_taken: Notify,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Open,
    /// Ends when everything is written.
    Closing,
    /// Ends immediately.
    Aborted,
}

/// The next step for the task of the connection.
pub(super) enum Next {
    /// Write these pieces in order.
    Write(VecDeque<Bytes>),
    /// Stop writing.
    End,
}

impl Outbox {
    pub(super) fn new(pending_bytes_max: usize) -> Self {
        Self {
            pieces: RefCell::default(),
            pending_bytes: Cell::new(0),
            pending_bytes_max,
            state: Cell::new(State::Open),
            is_congested: Cell::new(false),
            is_stalled: Cell::new(false),
            changed: Notify::new(),
            input_taken: Notify::new(),
        }
    }

    /// Adds a piece. Returns `false` if too many bytes wait: then the connection is aborted.
    pub(super) fn push(&self, piece: Bytes) -> bool {
        // A connection that ends drops the piece. That does not make it a slow consumer.
        if self.state.get() != State::Open {
            return true;
        }
        let pending = self.pending_bytes.get() + piece.len();
        if pending > self.pending_bytes_max {
            self.abort();
            return false;
        }
        self.pending_bytes.set(pending);
        self.pieces.borrow_mut().push_back(piece);
        self.changed.notify_one();
        true
    }

    /// The number of bytes that wait.
    pub(super) const fn pending_bytes(&self) -> usize {
        self.pending_bytes.get()
    }

    /// Returns the new state if the connection became congested or recovered. It is congested when half of the limit is
    /// used, and recovers at a quarter.
    pub(super) fn take_congestion_change(&self) -> Option<bool> {
        let pending = self.pending_bytes.get();
        let was_congested = self.is_congested.get();
        let threshold = if was_congested { self.pending_bytes_max / 4 } else { self.pending_bytes_max / 2 };
        let is_congested = pending > threshold;
        self.is_congested.set(is_congested);
        (is_congested != was_congested).then_some(is_congested)
    }

    /// Lets the connection pause before its next read.
    pub(super) fn stall(&self) {
        self.is_stalled.set(true);
    }

    /// Returns whether the connection must pause. Resets the state.
    pub(super) fn take_stall(&self) -> bool {
        self.is_stalled.take()
    }

    /// Closes the connection after all bytes are written.
    pub(super) fn close(&self) {
        if self.state.get() == State::Open {
            self.state.set(State::Closing);
        }

        // Both the writer and the reader of the connection must wake up.
        self.changed.notify_one();
        self.input_taken.notify_one();
    }

    /// Closes the connection immediately, and drops the remaining bytes.
    pub(super) fn abort(&self) {
        self.state.set(State::Aborted);
        self.pieces.borrow_mut().clear();
        self.changed.notify_one();
        self.input_taken.notify_one();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.get() != State::Open
    }

    /// The last input of the client was taken into a turn: the client may send more.
    pub(super) fn input_taken(&self) {
        self.input_taken.notify_one();
    }

    /// Waits until the last input of the client was taken into a turn.
    pub(super) async fn wait_for_input_taken(&self) {
        self.input_taken.notified().await;
    }

    /// Waits until there are bytes to write, or until the connection ends.
    pub(super) async fn next(&self) -> Next {
        loop {
            let pieces = std::mem::take(&mut *self.pieces.borrow_mut());
            if !pieces.is_empty() {
                return Next::Write(pieces);
            }
            if self.is_closed() {
                return Next::End;
            }
            self.changed.notified().await;
        }
    }

    /// This many bytes were written.
    pub(super) fn written(&self, bytes: usize) {
        self.pending_bytes.set(self.pending_bytes.get().saturating_sub(bytes));
    }
}
