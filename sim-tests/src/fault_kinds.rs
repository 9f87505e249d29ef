//! The kinds of random faults, and their rates in a run.

/// The probability of a fault: once in this number of opportunities; never if it is zero.
pub type OneIn = u64;

macro_rules! fault_kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:ident;)*) => {
        /// A kind of random fault.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum FaultKind { $($(#[$doc])* $kind,)* }

        impl FaultKind {
            pub const ALL: &'static [Self] = &[$(Self::$kind,)*];

            /// The name in scripts.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$kind => stringify!($name),)* }
            }
        }

        /// The fault rates of a run.
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
        pub struct Faults { $($(#[$doc])* pub $name: OneIn,)* }

        impl Faults {
            pub const fn rate(&self, kind: FaultKind) -> OneIn {
                match kind { $(FaultKind::$kind => self.$name,)* }
            }
        }
    };
}

fault_kinds! {
    /// A node crashes during a turn.
    NodeCrash = node_crash;
    /// A commit fails or is interrupted, and the process continues.
    StoreError = store_fault;
    /// A node crashes between two turns.
    NodeKill = node_kill;
    /// The broker crashes.
    BrokerCrash = broker_crash;
    /// A request to the broker is lost.
    RequestLost = request_lost;
    /// A response or a delivery of the broker is lost.
    ResponseLost = answer_lost;
    /// The broker answers a publish with an error, which may or may not prove that nothing was stored.
    ResponseWrong = answer_wrong;
    /// Something that a real cluster does by itself, such as redelivering messages.
    BrokerMoves = broker_moves;
    /// A node's connection is cut.
    ConnectionCut = connection_cut;
    /// The whole network is slow for a while.
    SlowNetwork = slow_network;
    /// A command between nodes, or its response, is lost.
    RpcLost = rpc_lost;
    /// A call to a service fails, before or after it was carried out.
    CallFails = call_fails;
    /// The response of a service arrives long after the timeout.
    ResponseLate = answer_late;
    /// The clock of a node jumps.
    ClockJump = clock_jump;
    /// A stored message is published again.
    Republish = republish;
    /// An unreadable message is published.
    Poison = poison;
    /// A node is drained and started again.
    Drain = drain;
    /// The store of the views is restored from an older backup.
    Rollback = rollback;
    /// A durable consumer is deleted.
    ConsumerDeleted = consumer_deleted;
    /// A stream has no leader for a while.
    LeaderChange = leader_change;
    /// A publish waits for its quorum, and may fail.
    QuorumSlow = quorum_slow;
    /// A server answers although it has lost its cluster.
    InfoStale = info_stale;
    /// The disk of the broker is full for a while.
    StoreFull = store_full;
    /// The broker is shut down and started again.
    ServerStop = server_stop;
    /// The connection of a node is closed because it receives messages too slowly.
    SlowConsumer = slow_consumer;
    /// A heartbeat of the broker is lost.
    HeartbeatLost = heartbeat_lost;
    /// A timer of the broker is late.
    TimerLate = timer_late;
    /// The broker's clock jumps.
    BrokerClock = broker_clock;
    /// A commit of the runner takes longer than a call may. Only generated worlds have this.
    SlowCommit = slow_commit;
    /// The cache of an aggregate node is full.
    CacheFull = cache_full;
    /// Deliveries wait for the replicas of their consumer. Only generated worlds have this.
    ReplicationSlow = replication_slow;
    /// The runner asks a leader that was replaced. Only generated worlds have this.
    LeaderOutdated = leader_outdated;
}
