//! The kinds of disasters: the ways in which a broker can violate its contract. A plan chooses one, and the world causes it.

cloudlysis_machine::named_enum! {
    pub enum Disaster {
        SuffixLost = "log_suffix_lost",
        /// The end of a log is lost and replaced by other messages.
        SuffixReplaced = "log_suffix_replaced",
        /// Messages in the middle of a log are lost.
        Hole = "log_hole",
        /// A stream is deleted.
        StreamGone = "stream_gone",
        /// A stream is deleted and created again, empty.
        StreamRecreated = "stream_recreated",
        /// A stream is restored to an earlier state, and gets new messages.
        StreamRestored = "stream_restored",
        /// One message is removed that some node has not received yet.
        MessageRemoved = "msg_removed_unacked",
        /// The power of a single server fails: the unsynced end of every log is lost.
        PowerLost = "power_lost",
    }
}
