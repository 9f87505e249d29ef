//! For each injected fault of the runner, the test that notices it.

use super::*;
use crate::batch::registry::faults::{
    BATCH_CHILD_COMES_FIRST, BATCH_DRY_RUN_GUESSES, BATCH_FORGETS_PROGRESS, BATCH_TRUSTS_CAUSE,
};
use crate::runner::registry::faults;
use crate::saga::registry::faults::*;
use cloudlysis_consumer::dead_letters::registry::faults::DEAD_LETTER_DECIDES_UNSEEN;
use cloudlysis_delivery::effect::registry::faults::{EFFECT_NEVER_HELD, RETENTION_FORGETS_EFFECT};
use cloudlysis_delivery::outbox::registry::faults::OUTBOX_GIVES_UP_FOR_GOOD;
use cloudlysis_machine::testkit::{MutationTests, test_mutations};
use cloudlysis_machine::wire::registry::faults::SAGA_SIGNAL_ID_SHARED;

pub(crate) const MUTATION_TESTS: MutationTests = &[
    (faults::RETENTION_TOO_SOON, retention::finished_instances_and_effects_are_removed_after_their_retention),
    (
        OUTBOX_GIVES_UP_FOR_GOOD,
        dead_letter::an_entry_without_a_response_becomes_a_dead_letter_and_can_be_replayed,
    ),
    (
        REBUILD_IGNORES_DEPLOYMENTS,
        rebuilt_versions::a_rebuilt_instance_has_the_fee_of_the_version_to_which_it_was_migrated,
    ),
    (UNFIT_PROGRAM_RUNS, migrations::a_message_for_an_unfit_program_waits_for_the_migration),
    (MIGRATION_FORGETS_TIMERS, migrations::an_instance_is_migrated_once_and_gets_its_timer),
    (RESULT_FOLLOWS_MANIFEST, migrations::a_result_is_found_after_its_saga_has_got_another_correlate),
    (BATCH_FORGETS_PROGRESS, batches::a_batch_keeps_its_rate_and_can_be_stopped),
    (SAGA_FORGET_DROPPED, dropped::discarded_work_is_compensated_when_its_saga_is_cancelled),
    (SAGA_REPLAY_FORGETS, replay::a_removed_instance_does_not_start_again),
    (SAGA_REPLAY_OVERTAKES, replay::a_blocked_subject_stays_blocked_in_a_replay),
    (SAGA_RUNS_OUT_OF_ORDER, runs::waiting_start_events_come_before_dead_letters),
    (faults::DRAIN_CALLS_ON, occurrence::a_stopped_runner_starts_no_call),
    (faults::DRAIN_SENDS_ON, occurrence::nothing_is_sent_after_the_report_of_a_drain),
    (EFFECT_NEVER_HELD, occurrence::no_effect_is_called_before_the_consumers_are_bound),
    (RETENTION_FORGETS_EFFECT, retention::finished_instances_and_effects_are_removed_after_their_retention),
    (faults::RUNNER_TICK_FOLLOWS_TICK, replay::a_replayed_event_starts_an_instance_once),
    (SAGA_STATE_ONLY_CACHED, script::an_effect_is_dispatched_in_the_commit_of_its_saga),
    (faults::RESTORE_TRUSTS_BACKUP, restore::a_restored_runner_repeats_no_call_without_an_operator),
    (
        SAGA_ANY_RESTORE_IS_EXACT,
        restore::an_exact_store_holds_commands_if_the_streams_are_not_those_of_its_backup,
    ),
    (SAGA_SIGNAL_ID_SHARED, signals::the_id_of_a_signal_belongs_to_one_instance),
    (SAGA_FIRST_READS_OLD_EVENTS, replay::the_first_saga_of_an_application_ignores_old_events),
    (SAGA_OLD_OUTCOME_IS_NEW, rebuilt::no_effect_behind_a_timer_is_called_again),
    (SAGA_LATE_COMES_FIRST, order::late_messages_wait_with_a_timer_that_waits_for_a_command),
    (SAGA_RUN_TAKES_COPY, runs::a_copy_of_a_message_that_overtook_a_start_event_is_not_applied_to_its_run),
    (SAGA_RUN_TAKES_ALL, runs::a_message_that_the_open_run_ignores_is_kept_for_the_next_run),
    (faults::TIMER_OVERTAKES_STREAM, order::a_payment_in_time_comes_first_after_an_outage),
    (faults::TIMER_IGNORES_OUTAGE, grace::messages_of_the_grace_period_come_first_and_later_ones_do_not),
    (TIMER_IGNORES_OWN_GRACE, grace::a_timer_has_its_own_grace_period_or_none),
    (faults::MESSAGE_OVERTAKES_TIMER, order::a_late_payment_comes_second_after_an_outage),
    (faults::TIMER_OVERTAKES_OUTCOME, order::an_outcome_without_a_response_comes_first),
    (faults::TIMER_OVERTAKES_DEAD_LETTER, order::a_timer_waits_for_events_that_cannot_be_correlated),
    (faults::DEFERRED_TIMER_OVERTAKES, order::a_deferred_timer_waits_for_the_event_before_it),
    (
        SAGA_COMPRESSION_LOSES_ENTRY,
        compression::a_compressed_instance_has_the_same_history_and_can_be_expanded,
    ),
    (
        SAGA_ERASURE_KEEPS_HISTORY,
        erased_aggregates::nothing_is_left_after_a_crash_at_any_step_and_other_instances_keep_their_data,
    ),
    (SAGA_INDEX_KEEPS_OLD, index::totals_follow_an_instance_from_step_to_step),
    (SAGA_IGNORES_NEXT_RUN, restore::a_month_that_was_paid_after_the_backup_does_not_expire),
    (SAGA_REBUILT_IS_NOT_HELD, holds::a_command_that_is_not_in_the_stream_waits_for_an_operator),
    (SAGA_REBUILT_WITH_CURRENT, holds::an_instance_is_rebuilt_with_the_version_of_its_start),
    (START_IGNORES_PIN, runs::a_waiting_start_keeps_a_program_that_a_deployment_has_removed),
    (PIN_GETS_CURRENT_UPCASTS, runs::a_start_that_waits_through_a_deployment_keeps_its_upcasts),
    (CHILD_IGNORES_PIN, children::a_parent_starts_the_child_of_its_own_version),
    (SAGA_COUNTS_TWICE, holds::an_instance_with_two_causes_counts_once),
    (SAGA_HIDES_LOST_INSTANCE, holds::an_instance_whose_first_event_was_erased_is_listed),
    (SAGA_CHILD_FORGETS_REBUILD, children::the_call_of_a_child_needs_a_decision_while_its_parent_is_rebuilt),
    (SAGA_ANY_CHILD_DELAYS_END, children::a_child_in_another_case_does_not_keep_a_finished_parent_open),
    (SAGA_READS_ONE_PAGE, for_rows::each_row_gets_one_command_after_a_crash_at_any_step),
    (SAGA_STARTS_CHILD_TWICE, children::a_second_start_fails_while_the_parent_waits_for_that_child),
    (SAGA_TRUSTS_REPEATED_READ, children::a_call_after_the_repeated_read_of_a_child_needs_permission),
    (DEAD_LETTER_DECIDES_UNSEEN, children::one_replay_requests_a_refused_compensation_once),
    (SAGA_RUN_TAKES_RESULT, runs::the_result_of_a_run_stays_when_the_next_one_begins),
    (BATCH_CHILD_COMES_FIRST, batches::a_parent_does_not_react_to_the_end_of_a_child_in_the_same_batch),
    (BATCH_DRY_RUN_GUESSES, batches::a_dry_run_says_that_nothing_would_change),
    (BATCH_TRUSTS_CAUSE, batches::an_instance_whose_cause_has_ended_is_skipped),
    (
        faults::TIMER_WAITS_FOR_OLDER_EVENT,
        order::a_dead_letter_from_before_an_instance_does_not_stop_its_timer,
    ),
    (faults::RUNNER_FORGETS_ERASURE, erased_aggregates::no_saga_gets_an_event_that_follows_the_erasure),
    (faults::RUNNER_TAKES_COPY, correlate::the_copy_of_an_own_message_starts_no_second_instance),
    (faults::RUNNER_FORGETS_VERSIONS, correlate::a_message_whose_version_is_taken_reaches_no_saga),
    (SAGA_READ_LACKS_SOURCE, sources::an_instance_that_has_read_an_aggregate_loses_its_data),
    (SAGA_CHILD_LACKS_SOURCES, sources::a_child_loses_what_it_has_got_from_its_parent),
    (SAGA_CHILD_GETS_TYPES, sources::an_erasure_reaches_exactly_the_relatives_that_have_got_its_data),
    (
        faults::RUNNER_ERASURE_SKIPS_RECEIVERS,
        sources::an_erasure_reaches_exactly_the_relatives_that_have_got_its_data,
    ),
    (
        faults::RUNNER_ERASURE_SKIPS_OUTBOX,
        sources::an_erasure_is_not_finished_while_a_read_of_its_aggregate_has_no_response,
    ),
    (SAGA_RESULT_LACKS_SOURCES, sources::a_parent_loses_its_data_with_the_child_whose_result_it_has),
    (SAGA_ERASURE_KEEPS_RESULT, erased_aggregates::the_result_of_an_instance_is_erased),
    (SAGA_ERASURE_KEEPS_STATE, erased_aggregates::the_instances_of_a_removed_saga_lose_their_data),
    (
        SAGA_ERASURE_KEEPS_RESPONSES,
        erased_aggregates::the_responses_and_searchable_fields_of_an_instance_are_erased,
    ),
    (
        SAGA_ERASURE_KEEPS_INDEX,
        erased_aggregates::the_responses_and_searchable_fields_of_an_instance_are_erased,
    ),
    (
        SAGA_ERASURE_SKIPS_OPEN,
        erased_aggregates::an_open_instance_is_listed_and_loses_its_data_when_it_has_finished,
    ),
    (
        faults::RUNNER_ERASURE_SKIPS_REMOVALS,
        removals::an_erasure_waits_for_its_saga_and_the_descendants_of_that,
    ),
    (SAGA_CHILD_LACKS_ERASURE, removals::an_erasure_waits_for_its_saga_and_the_descendants_of_that),
    (SAGA_ERASURE_SKIPS_CALLS, erased_aggregates::a_finished_instance_is_listed_while_its_call_has_no_result),
    (
        SAGA_RUN_FORGETS_CALLS,
        erased_aggregates::an_erasure_waits_for_the_call_of_an_earlier_run_and_spares_the_next_run,
    ),
    (
        faults::RUNNER_ERASURE_KEEPS_DEAD_LETTERS,
        erased_aggregates::nothing_is_left_after_a_crash_at_any_step_and_other_instances_keep_their_data,
    ),
];

#[test]
fn every_injected_fault_of_the_runner_is_noticed() {
    test_mutations(MUTATION_TESTS);
}
