//! The kinds of disasters: the ways in which a broker can violate its contract. A plan chooses one, and the world causes it.

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Disaster {
    SuffixLost,
    /// The end of a log is lost and replaced by other messages.
    SuffixReplaced,
    /// Messages in the middle of a log are lost.
    Hole,
    /// A stream is deleted.
    StreamGone,
    /// A stream is deleted and created again, empty.
    StreamRecreated,
    /// A stream is restored to an earlier state, and gets new messages.
    StreamRestored,
    /// One message is removed that some node has not received yet.
    MessageRemoved,
    /// The power of a single server fails: the unsynced end of every log is lost.
    PowerLost,
}

impl Disaster {
    pub const ALL: [Self; 8] = [
        Self::SuffixLost,
        Self::SuffixReplaced,
        Self::Hole,
        Self::StreamGone,
        Self::StreamRecreated,
        Self::StreamRestored,
        Self::MessageRemoved,
        Self::PowerLost,
    ];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::SuffixLost => "log_suffix_lost",
            Self::SuffixReplaced => "log_suffix_replaced",
            Self::Hole => "log_hole",
            Self::StreamGone => "stream_gone",
            Self::StreamRecreated => "stream_recreated",
            Self::StreamRestored => "stream_restored",
            Self::MessageRemoved => "msg_removed_unacked",
            Self::PowerLost => "power_lost",
        }
    }
}
