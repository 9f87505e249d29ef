# Alerting rules for Prometheus: the table in operating.md, as rules. Load it with `rule_files`, and change what does not suit you.
# A test keeps every metric named here in the catalogue. `for` is how long a thing may take to end by itself.
groups:
  - name: cloudlysis
    rules:
      - alert: CloudlysisPartitionHalted
        expr: cloudlysis_partition_halted == 1
        annotations:
          summary: "{{ $labels.instance }}: the {{ $labels.node }} has stopped for good; /health says why"
      - alert: CloudlysisBrokerAway
        expr: cloudlysis_nats_connected == 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} has no connection to the broker"
      - alert: CloudlysisBrokerFlaps
        expr: increase(cloudlysis_nats_reconnects_total[15m]) > 5
        annotations:
          summary: "{{ $labels.instance }} loses the broker again and again"
      - alert: CloudlysisConsumerBehind
        expr: cloudlysis_consumer_lag_messages > 0 and increase(cloudlysis_checkpoint_sequence[10m]) <= 0
        for: 5m
        annotations:
          summary: "{{ $labels.consumer }} has messages to apply and applies none"
      - alert: CloudlysisConsumerLagGrows
        expr: cloudlysis_consumer_lag_messages > 1000 and deriv(cloudlysis_consumer_lag_messages[15m]) > 0
        for: 15m
        annotations:
          summary: "{{ $labels.consumer }} is {{ $value }} messages behind, and falls further back"
      - alert: CloudlysisDeadLetters
        expr: cloudlysis_deadletter_keys > 0
        annotations:
          summary: "{{ $value }} keys of the {{ $labels.node }} are held back: `dlq groups` says for which reasons"
      - alert: CloudlysisDeferredMessages
        expr: cloudlysis_deferred_messages > 0
        for: 1h
        annotations:
          summary: "a tenant of {{ $labels.instance }} needs more processor time than it has: the log names it"
      - alert: CloudlysisAggregateUnreadable
        expr: sum by (aggregate) (increase(cloudlysis_commands_unreadable_total[15m])) > 0
        annotations:
          summary: "an aggregate of type {{ $labels.aggregate }} cannot be read: its commands wait, and so do sagas; the log of the aggregate node names it and says why"
      - alert: CloudlysisEffectsParked
        expr: cloudlysis_effects_parked > 0
        annotations:
          summary: "{{ $value }} effects need manual action: `effect ls --stage parked`"
      - alert: CloudlysisEffectsUnanswered
        expr: sum by (effect) (increase(cloudlysis_effect_attempts_total{outcome="unknown"}[15m])) > 0
        annotations:
          summary: "calls of {{ $labels.effect }} had no answer: they may have happened, and are made again, or need manual action where the manifest says at most once"
      - alert: CloudlysisEffectsWaitUnderLimits
        expr: cloudlysis_effects_queued > 0 and deriv(cloudlysis_effects_queued[15m]) > 0
        for: 15m
        annotations:
          summary: "more is asked for under a key than its limits let through"
      - alert: CloudlysisUpstreamAway
        expr: cloudlysis_effect_circuit_state > 0
        for: 5m
        annotations:
          summary: "{{ $labels.upstream }} does not answer; its effects wait"
      - alert: CloudlysisServiceHangs
        expr: cloudlysis_effects_in_flight > 0 and on (instance) sum by (instance) (increase(cloudlysis_effect_attempts_total[5m])) == 0
        for: 5m
        annotations:
          summary: "{{ $value }} calls to services are in flight, and none has ended for minutes: a service hangs"
      - alert: CloudlysisOutboxStuck
        expr: cloudlysis_outbox_oldest_age_seconds > 60
        for: 1m
        annotations:
          summary: "something that was decided {{ $value }} s ago has not left"
      - alert: CloudlysisScheduleMissed
        expr: sum by (schedule) (increase(cloudlysis_schedule_occurrences_total{outcome=~"missed|failed"}[15m])) > 0
        annotations:
          summary: "occurrences of {{ $labels.schedule }} were missed or failed: `schedule show` says why"
      - alert: CloudlysisScheduleLate
        expr: cloudlysis_schedule_lag_seconds > 60
        annotations:
          summary: "{{ $labels.schedule }} fired {{ $value }} s late"
      - alert: CloudlysisCommitsFail
        expr: increase(cloudlysis_storage_commit_failures_total[15m]) > 0
        annotations:
          summary: "the store of the {{ $labels.node }} on {{ $labels.instance }} refuses: disk full, or broken"
      - alert: CloudlysisPartitionRecovers
        expr: increase(cloudlysis_partition_recoveries_total[15m]) > 3
        annotations:
          summary: "the {{ $labels.node }} on {{ $labels.instance }} is built anew again and again"
      - alert: CloudlysisMapFills
        expr: cloudlysis_storage_map_used_bytes / cloudlysis_storage_map_size_bytes > 0.8
        for: 15m
        annotations:
          summary: "the store of the {{ $labels.node }} on {{ $labels.instance }} is nearly as large as it may be for now"
      - alert: CloudlysisStreamFills
        expr: cloudlysis_stream_bytes / (cloudlysis_stream_max_bytes > 0) > 0.8
        for: 5m
        annotations:
          summary: "stream {{ $labels.stream }} will be full soon, and then takes nothing: give it more room"
      - alert: CloudlysisViewBehind
        expr: cloudlysis_view_lag_seconds > 60
        for: 5m
        annotations:
          summary: "view {{ $labels.view }} is more than a minute behind: see `cloudlysis view ls`"
      - alert: CloudlysisViewIncomplete
        expr: cloudlysis_view_complete == 0
        for: 30m
        annotations:
          summary: "view {{ $labels.view }} does not answer queries: /ready of its node says why"
