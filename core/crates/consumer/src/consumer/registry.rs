//! The invariants, injected faults and marks of a consumer.

cloudlysis_machine::register! {
    invariants: Invariant {
        CONSUMER_1 = "INV-CONSUMER-1", "acked ≤ durable ≤ applied ≤ delivered";
        CONSUMER_2 = "INV-CONSUMER-2", "messages are applied in the order of the stream, without gaps";
        CONSUMER_3 = "INV-CONSUMER-3", "the checkpoint in memory is the checkpoint in the table";
        CONSUMER_4 = "INV-CONSUMER-4", "outstanding pulls never request more than `in_flight_max` messages";
        CONSUMER_5 = "INV-CONSUMER-5", "a delivery of an earlier generation changes nothing";
        CONSUMER_6 = "INV-CONSUMER-6", "the stream still contains what was applied, or the partition stops";
        CONSUMER_7 = "INV-CONSUMER-7", "a consumer that finds another store's consumer in its place pulls nothing, and stops";
        CONSUMER_8 = "INV-CONSUMER-8", "no message of a tenant is skipped while the partition has the tenant, and none is applied while it does not";
    }

    faults: InjectedFault {
        CONSUMER_RESUME_TOO_FAR = "ConsumerResumeTooFar", "a consumer starts one message too far after its checkpoint";
        CONSUMER_ACKS_OLD_GENERATION = "ConsumerAcksOldGeneration", "a delivery of an earlier generation is acknowledged";
        CONSUMER_IGNORE_GAP = "ConsumerIgnoreGap", "a consumer ignores that a consumer sequence was skipped";
        CONSUMER_TRUST_ACK_FLOOR = "ConsumerTrustAckFloor", "a consumer assumes that everything up to the ack floor on the server was applied";
        CONSUMER_CHECKPOINT_LATE = "ConsumerCheckpointLate", "the checkpoint is not written in the turn that applies the message";
        CONSUMER_TRUST_SEQUENCE = "ConsumerTrustSequence", "a consumer does not check that a sequence still contains the same message";
        CONSUMER_IGNORE_HOLE = "ConsumerIgnoreHole", "a consumer ignores that messages are missing from the stream";
        CONSUMER_NEVER_AUDIT = "ConsumerNeverAudit", "a bound consumer never checks its stream again";
        CONSUMER_BELIEVE_AT_ONCE = "ConsumerBelieveAtOnce", "a consumer stops at the first contradiction, without checking again";
        CONSUMER_IGNORE_OWNER = "ConsumerIgnoreOwner", "a consumer takes over the durable consumer of another store";
        CONSUMER_IGNORE_OVERLAP = "ConsumerIgnoreOverlap", "a consumer continues although another partition has one of its tenants";
        CONSUMER_IGNORE_STOP = "ConsumerIgnoreStop", "a consumer continues after it was stopped";
        CONSUMER_JOIN_FORGETS = "ConsumerJoinForgets", "the messages of a tenant from before it joined are not applied";
        CONSUMER_JOIN_TOO_SOON = "ConsumerJoinTooSoon", "a tenant that joined counts as caught up after one message";
        CONSUMER_FORGET_PUBLISHED = "ConsumerForgetPublished", "a consumer does not remember which of our own messages the stream must contain";
        CONSUMER_ACK_AFTER_GAP = "ConsumerAckAfterGap", "a delivery that is dropped after a gap is acknowledged";
        CONSUMER_FORGET_PULLS = "ConsumerForgetPulls", "a consumer pulls without counting its outstanding pulls";
        CONSUMER_CATCH_UP_NOT_STORED = "ConsumerCatchUpNotStored", "the progress of a tenant that catches up is not stored";
        CONSUMER_TRUST_STREAM_END = "ConsumerTrustStreamEnd", "the watermark moves at the reported end of the stream, although the consumer has pending messages";
        CONSUMER_TRUST_LEADER = "ConsumerTrustLeader", "the watermark moves although the leader of the stream has not heard its followers";
        CONSUMER_TRUST_DELIVERED = "ConsumerTrustDelivered", "the watermark moves while deliveries wait for the replicas of the consumer";
    }

    marks: Mark {
        CONSUMER_DUPLICATE = "gate_duplicate", "a message at or below the checkpoint was acknowledged again and not applied";
        CONSUMER_GAP = "gate_gap", "a delivery skipped a consumer sequence: the consumer started again at its checkpoint";
        CONSUMER_STALE_GENERATION = "gate_stale_generation", "a delivery of an earlier consumer generation was dropped";
        CONSUMER_PULL_LOST = "gate_pull_lost", "no message and no heartbeat arrived for two heartbeats: the pull was given up";
        CONSUMER_LOST = "gate_consumer_lost", "the durable consumer was missing and was created again from the checkpoint";
        CONSUMER_REUSED = "consumer_reused", "the durable consumer was at the checkpoint, and was not created again";
        CONSUMER_TAIL_GAP = "gate_tail_gap", "a heartbeat named a later delivery than the last one received";
        CONSUMER_BIND_UNKNOWN = "gate_bind_unknown", "a request to inspect or create a consumer had no response and was retried";
        CONSUMER_MOVED = "gate_moved", "the leader of the consumer changed: the consumer was bound again, and its stream was checked";
        CONSUMER_LOST_SIGHT = "gate_lost_sight", "a request to inspect the stream had no response: the consumer was bound again";
        CONSUMER_CONTRADICTED = "gate_doubted", "the stream contradicted what was seen of it: the consumer checked it again";
        CONSUMER_TENANT_JOINED = "gate_tenant_joined", "a tenant joined a partition that had already read later messages";
        CONSUMER_CAUGHT_UP = "gate_caught_up", "tenants that had joined caught up with the others";
        CONSUMER_FOREIGN = "gate_foreign", "a message of a tenant of another partition was skipped";
        CONSUMER_ADOPTED = "gate_adopted", "a stream that was created again was adopted and read from its beginning";
    }
}
