//! The invariants, injected faults and marks of aggregates.

cloudlysis_machine::register! {
    invariants: Invariant {
        AGG_1 = "INV-AGG-1", "the versions of an aggregate are contiguous from one";
        AGG_2 = "INV-AGG-2", "a command id has one outcome";
        AGG_3 = "INV-AGG-3", "after an unknown append or a conflict, the stream is read before deciding again";
        AGG_4 = "INV-AGG-4", "attempts and queues are limited, and the caller always gets a response";
        AGG_5 = "INV-AGG-5", "a history that cannot be read is never skipped, and never treated as a refusal; its commands wait until it can be read, or until an operator accepts the missing events";
        AGG_6 = "INV-AGG-6", "the stored state equals the fold of the stream up to its last sequence, under the definition that it names; nothing is decided on the state of another definition";
        AGG_7 = "INV-AGG-7", "a refusal is decided only on a state read from the stream after the command arrived";
        AGG_8 = "INV-AGG-8", "the stream still contains the last event seen and everything before it, or the node stops";
        AGG_9 = "INV-AGG-9", "a payload that was stored in an earlier form is converted by `upcast` before it is applied";
        AGG_10 = "INV-AGG-10", "a request whose events were stored by another request is answered as a duplicate, at every node";
        AGG_11 = "INV-AGG-11", "a failed program or an invalid command is no refusal: it is not recorded, and no saga reacts to it";
        AGG_12 = "INV-AGG-12", "the rows of an aggregate's commands are removed only after its own row";
        AGG_13 = "INV-AGG-13", "no two aggregates of a type and a tenant get the same unique value";
        AGG_14 = "INV-AGG-14", "the id of a command belongs to its caller: no caller gets the response to another one";
        AGG_15 = "INV-AGG-15", "only one attempt at a row of an import is carried out, whoever sends it";
    }

    faults: InjectedFault {
        AGGREGATE_CONFLICT_IS_FOREIGN = "AggregateConflictIsForeign", "after a conflict, an aggregate does not check whether its own events were stored";
        AGGREGATE_FORGET_UNANSWERED = "AggregateForgetUnanswered", "a command is reported as not done although an earlier append had no response";
        AGGREGATE_NO_EXPECTATION = "AggregateNoExpectation", "an append does not send the sequence it expects";
        AGGREGATE_REFUSE_UNVERIFIED = "AggregateRefuseUnverified", "a refusal is decided on the state in the store, without reading the stream";
        AGGREGATE_REFUSAL_NOT_RECORDED = "AggregateRefusalNotRecorded", "a refusal that a saga acts on is not stored in the stream";
        AGGREGATE_KEEPS_OLD_STATE = "AggregateKeepsOldState", "the state of an older definition is used as the current one";
        AGGREGATE_SKIPS_GAP = "AggregateSkipsGap", "missing events are skipped although no operator accepted that";
        AGGREGATE_SNAPSHOT_OFF_BY_ONE = "AggregateSnapshotOffByOne", "the version in the stored state is too low by one";
        AGGREGATE_UNREADABLE_IS_REFUSAL = "AggregateUnreadableIsRefusal", "an aggregate that cannot be read counts as a refusal";
        AGGREGATE_TRUST_SEQUENCE = "AggregateTrustSequence", "an aggregate node does not check that a sequence still contains the same message";
        AGGREGATE_NEVER_AUDIT = "AggregateNeverAudit", "a bound aggregate node never checks its stream again";
        AGGREGATE_RETRY_UNREAD = "AggregateRetryUnread", "after a conflict, a command is decided again without reading the stream";
        AGGREGATE_QUEUE_UNLIMITED = "AggregateQueueUnlimited", "the queue of one aggregate has no limit";
        AGGREGATE_EVICTS_COMMANDS = "AggregateEvictsCommands", "the cache forgets the commands of an aggregate, but keeps its state";
        AGGREGATE_ERASURE_KEEPS_REFUSALS = "AggregateErasureKeepsRefusals", "an erased aggregate keeps its last refusals, which can quote its state";
        AGGREGATE_ERASURE_KEEPS_STATE = "AggregateErasureKeepsState", "a node keeps the state of an aggregate that another node has erased";
        AGGREGATE_KEEPS_CLAIMS = "AggregateKeepsClaims", "a node keeps the rows of claims, also after the erasure of their holder";
        AGGREGATE_SKIP_UPCAST = "AggregateSkipUpcast", "an old payload is applied without its `upcast`";
        AGGREGATE_REPEAT_IS_NEW = "AggregateRepeatIsNew", "after an append, the events of an earlier request with the same command id count as our own";
        AGGREGATE_FAILURE_IS_REFUSAL = "AggregateFailureIsRefusal", "a saga is told that a command was refused, although its program failed";
        AGGREGATE_SHARES_IDS = "AggregateSharesIds", "a command counts as repeated because another caller has used its id";
        AGGREGATE_ATTEMPT_IS_NEW = "AggregateAttemptIsNew", "a row of an import is decided again, although the attempt of another caller was carried out";
        AGGREGATE_TAKES_OPEN_CLAIM = "AggregateTakesOpenClaim", "a unique value counts as free while the append of its holder is on its way";
    }

    marks: Mark {
        AGGREGATE_DEFERRED = "aggregate_deferred", "a command waited because its tenant had used up its time slice";
        AGGREGATE_DUPLICATE = "aggregate_duplicate", "a command id that already had a response got the same response";
        AGGREGATE_CONFLICT = "aggregate_conflict", "another writer appended first: the command was decided again";
        AGGREGATE_FOUND_OWN = "aggregate_found_own", "after an append without a response, our own events were found in the stream";
        AGGREGATE_UNKNOWN = "aggregate_unknown", "an append had no response";
        AGGREGATE_GAVE_UP = "aggregate_gave_up", "the attempts for a command ran out and its outcome stayed unknown";
        AGGREGATE_BUSY = "aggregate_busy", "a command was refused because a queue was full";
        AGGREGATE_VERIFIED = "aggregate_verified", "a refusal was decided again on the state read from the stream";
        AGGREGATE_STALE = "aggregate_stale", "the response to an earlier attempt was ignored";
        AGGREGATE_UNREADABLE = "aggregate_unreadable", "an aggregate could not read its history: its commands wait until that is fixed";
        AGGREGATE_GAP_ACCEPTED = "aggregate_gap_accepted", "a history with missing events was read, because an operator had accepted them";
        AGGREGATE_EVICTED = "aggregate_evicted", "a row was removed because the cache was full";
        AGGREGATE_CONTRADICTED = "aggregate_doubted", "the stream contradicted what was seen of it: the node checked it again";
        AGGREGATE_SAME_REFUSAL = "aggregate_same_refusal", "a refused command id got the same refusal again";
    }
}
