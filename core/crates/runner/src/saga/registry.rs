//! The invariants, injected faults and marks of sagas.

cloudlysis_machine::register! {
    invariants: Invariant {
        RENEW_1 = "INV-RENEW-1", "a finished instance reports each new start event that it ignores, and no repeated one";
        RENEW_2 = "INV-RENEW-2", "with `runs: many`, each start event begins one run, whose ids are its own and do not depend on when earlier runs finish";
        RENEW_3 = "INV-RENEW-3", "with `runs: many`, start events begin their runs in the order in which they arrived";
        RENEW_4 = "INV-RENEW-4", "a message behind a waiting start event is kept for the next run, unless a case of the open run matches it";
        SAGA_1 = "INV-SAGA-1", "a cause is applied to an instance at most once";
        SAGA_2 = "INV-SAGA-2", "a finished instance ignores every later event";
        SAGA_3 = "INV-SAGA-3", "compensation starts with the last step, covers every step that was done or may have been done, and waits until nothing is in flight";
        SAGA_4 = "INV-SAGA-4", "work items and timers commit together with the state, or not at all";
        SAGA_5 = "INV-SAGA-5", "work items leave in the order in which they were requested";
        SAGA_6 = "INV-SAGA-6", "a paused instance reacts to nothing; messages for it wait, and are applied later in the same order";
        SAGA_7 = "INV-SAGA-7", "a finished instance waits for nothing: its timers are cancelled, and it is not paused";
        SAGA_8 = "INV-SAGA-8", "an instance reacts by the definition it started with, which is stored until the instance finishes or is migrated";
        SAGA_9 = "INV-SAGA-9", "the work items of a restarted instance have other ids than the work items before the restart";
        SAGA_10 = "INV-SAGA-10", "a replayed event starts no instance that may have existed before, unless an operator allows it";
        SAGA_11 = "INV-SAGA-11", "an instance that compensates either finishes, or shows what an operator can do";
        SAGA_12 = "INV-SAGA-12", "messages for an instance that compensates change its state, and request no work";
        SAGA_13 = "INV-SAGA-13", "the id of a work item is derived from its instance and step, not from its cause";
        SAGA_14 = "INV-SAGA-14", "the id of a signal belongs to one instance";
        SAGA_15 = "INV-SAGA-15", "the first saga of an application ignores the events from before it was deployed";
        SAGA_16 = "INV-SAGA-16", "an instance has rows in `saga_cause` exactly while it is open";
        SAGA_17 = "INV-SAGA-17", "a rebuilt instance calls no effect without a decision that it may have called before, also behind timers";
        SAGA_18 = "INV-SAGA-18", "a recovery adds no event and no call without a decision of an operator";
        SAGA_19 = "INV-SAGA-19", "the index for operators has exactly the entries of all instances, and each total is the number of its entries";
        SAGA_20 = "INV-SAGA-20", "an open instance survives the loss of its store, or is listed";
        SAGA_21 = "INV-SAGA-21", "a final result never changes";
        SAGA_22 = "INV-SAGA-22", "a step that starts a child ends as that child has ended, and no other step replaces it meanwhile";
        SAGA_23 = "INV-SAGA-23", "each open instance has exactly one cause, and all lists and counts agree about it";
        SAGA_24 = "INV-SAGA-24", "if the event stream has the command that has completed an instance, its rebuild needs no decision";
        SAGA_27 = "INV-SAGA-27", "`for_rows` sends one command for a row that matches throughout, and at most one for any other row";
        SAGA_25 = "INV-SAGA-25", "a new call that follows a repeated read is made only if an operator allows that";
        DEP_8 = "INV-DEP-8", "a migration changes definition, state and timers together and once, and keeps the meaning of the state";
        DEP_9 = "INV-DEP-9", "no instance runs a program that a plan has found unfit, unless a deployer has accepted that";
    }

    faults: InjectedFault {
        MIGRATION_FORGETS_TIMERS = "MigrationForgetsTimers", "the timers that `migrate` sets are only in the row of their instance";
        REBUILD_IGNORES_DEPLOYMENTS = "RebuildIgnoresDeployments", "a rebuilt instance misses the migrations and the checks of the versions that followed its start";
        UNFIT_PROGRAM_RUNS = "UnfitProgramRuns", "an instance that began after a plan reacts as if nothing had changed";
        CHILD_IGNORES_PIN = "ChildIgnoresPin", "a child starts with the current definition, whatever the pin of its parent is";
        START_IGNORES_PIN = "StartIgnoresPin", "an event that has waited through a deployment is read by the current definition";
        PIN_GETS_CURRENT_UPCASTS = "PinGetsCurrentUpcasts", "an earlier definition reads events with the upcasts of the current version";
        MIGRATION_SKIPS_CHECKS = "MigrationSkipsChecks", "a migration does not check what the values of the instance mean";
        MIGRATE_RUNS_AGAIN = "MigrateRunsAgain", "all parts of `migrate` run at each migration";
        RESULT_FOLLOWS_MANIFEST = "ResultFollowsManifest", "the instance of a result is only searched with the current `correlate`";
        SAGA_SKIP_DEDUPE = "SagaSkipDedupe", "an instance does not remember what it has applied";
        SAGA_FORGET_IN_FLIGHT = "SagaForgetInFlight", "compensation does not wait for work that is still in flight";
        SAGA_COMPENSATE_FORWARDS = "SagaCompensateForwards", "compensation starts with the first step";
        SAGA_REACT_WHEN_FINISHED = "SagaReactWhenFinished", "a finished instance still reacts";
        SAGA_IGNORE_WHILE_UNDOING = "SagaIgnoreWhileUndoing", "messages that arrive during compensation do not change the state";
        SAGA_PAUSE_LEAKS = "SagaPauseLeaks", "a paused instance still reacts";
        SAGA_PAUSE_LOSES_MESSAGES = "SagaPauseLosesMessages", "the messages that have waited for a paused instance are lost when it resumes";
        SAGA_KILL_LEAVES_TIMERS = "SagaKillLeavesTimers", "the timers of a killed instance are not cancelled";
        SAGA_FOLLOWS_MANIFEST = "SagaFollowsManifest", "a running instance reacts by the current definition instead of its own";
        SAGA_REPLAY_FORGETS = "SagaReplayForgets", "a replayed event starts an instance that existed before and was removed";
        SAGA_REPLAY_OVERTAKES = "SagaReplayOvertakes", "a replayed event is applied although its saga has dead letters from the same subject";
        SAGA_FORGET_DROPPED = "SagaForgetDropped", "an instance still waits for a result that an operator has discarded";
        SAGA_NAMES_BY_CAUSE = "SagaNamesByCause", "the id of a work item is derived from the event that caused it";
        SAGA_RESTART_REPEATS = "SagaRestartRepeats", "the work items of a restarted instance have the same ids as before";
        SAGA_RESTART_OMITS_CAUSE = "SagaRestartOmitsCause", "a restarted instance has no row in `saga_cause`, so lists of open instances omit it";
        SAGA_INDEX_KEEPS_OLD = "SagaIndexKeepsOld", "an instance that moves to another step stays in the index at the old one too";
        SAGA_HIDES_IGNORED_START = "SagaHidesIgnoredStart", "a finished instance ignores a new start event, and does not report it";
        SAGA_RUNS_SHARE_IDS = "SagaRunsShareIds", "runs whose start events have the same time request work with the same ids";
        SAGA_RUNS_OUT_OF_ORDER = "SagaRunsOutOfOrder", "of the start events that have waited for the end of a run, the last one comes first";
        SAGA_RUN_TAKES_COPY = "SagaRunTakesCopy", "a run gets a copy of a message that the run before it has applied";
        SAGA_RUN_TAKES_ALL = "SagaRunTakesAll", "the open run gets the messages for the next one";
        SAGA_UNPINS_TOO_SOON = "SagaUnpinsTooSoon", "a definition is deleted when the first of its instances finishes";
        SAGA_DISPATCH_AHEAD = "SagaDispatchAhead", "an effect is dispatched while a command of its instance is still in the outbox";
        SAGA_STATE_ONLY_CACHED = "SagaStateOnlyCached", "the work of a running instance is committed, but its new state is only cached";
        SAGA_ANY_RESTORE_IS_EXACT = "SagaAnyRestoreIsExact", "a restored runner sends the commands of old input, although its streams are newer than its store";
        SAGA_OLD_OUTCOME_IS_NEW = "SagaOldOutcomeIsNew", "a rebuilt instance reacts to an old outcome at the present time";
        TIMER_IGNORES_OWN_GRACE = "TimerIgnoresOwnGrace", "an outage postpones a timer with `grace: 0s`";
        SAGA_LATE_COMES_FIRST = "SagaLateComesFirst", "a late message does not wait for a timer that was delayed";
        SAGA_IGNORES_NEXT_RUN = "SagaIgnoresNextRun", "in a rebuild, a command of the next run does not end the open one";
        SAGA_ERASURE_KEEPS_HISTORY = "SagaErasureKeepsHistory", "a compressed instance keeps the events of an erased aggregate in its row";
        SAGA_READ_LACKS_SOURCE = "SagaReadLacksSource", "an instance does not record the aggregates that it reads";
        SAGA_CHILD_LACKS_SOURCES = "SagaChildLacksSources", "a child does not record the sources of its payload";
        SAGA_CHILD_LACKS_ERASURE = "SagaChildLacksErasure", "an erasure does not wait for the children of a saga that it has started";
        SAGA_CHILD_GETS_TYPES = "SagaChildGetsTypes", "a child of a parent with many sources loses its data with any aggregate of their types";
        SAGA_RESULT_LACKS_SOURCES = "SagaResultLacksSources", "an instance does not record the sources of the result of a child or a read";
        SAGA_ERASURE_KEEPS_RESULT = "SagaErasureKeepsResult", "an instance keeps its result, although an aggregate of it is erased";
        SAGA_ERASURE_KEEPS_STATE = "SagaErasureKeepsState", "an instance keeps its state, although an aggregate of it is erased";
        SAGA_ERASURE_KEEPS_RESPONSES = "SagaErasureKeepsResponses", "the ledger keeps the responses to the calls of an erased instance";
        SAGA_ERASURE_KEEPS_INDEX = "SagaErasureKeepsIndex", "the searchable fields of an erased instance stay in the index";
        SAGA_ERASURE_SKIPS_OPEN = "SagaErasureSkipsOpen", "an erasure does not wait for an instance that is open or has waiting messages";
        SAGA_ERASURE_SKIPS_CALLS = "SagaErasureSkipsCalls", "an erasure does not wait for the calls and jobs of a finished instance";
        SAGA_RUN_FORGETS_CALLS = "SagaRunForgetsCalls", "an erasure does not wait for the calls of an earlier run";
        SAGA_COMPRESSION_LOSES_ENTRY = "SagaCompressionLosesEntry", "the first entry of a history is lost when its instance is compressed";
        SAGA_FIRST_READS_OLD_EVENTS = "SagaFirstReadsOldEvents", "a runner without sagas reads no events, so its first saga gets all old ones";
        SAGA_REBUILT_IS_NOT_HELD = "SagaRebuiltIsNotHeld", "a rebuilt instance sends its work without a decision";
        SAGA_REBUILT_WITH_CURRENT = "SagaRebuiltWithCurrent", "an instance is rebuilt with the current version, not with that of its start event";
        SAGA_CHILD_FORGETS_REBUILD = "SagaChildForgetsRebuild", "the child of a rebuilt parent takes its start for a new message";
        SAGA_TRUSTS_REPEATED_READ = "SagaTrustsRepeatedRead", "a call after a repeated read is retried like one that was made before";
        SAGA_HIDES_LOST_INSTANCE = "SagaHidesLostInstance", "an instance that cannot be rebuilt vanishes in a recovery";
        SAGA_ANY_CHILD_DELAYS_END = "SagaAnyChildDelaysEnd", "a finished instance needs a decision because of a child in a case that it cannot have taken";
        SAGA_STARTS_CHILD_TWICE = "SagaStartsChildTwice", "a second start replaces a child whose result its parent still waits for";
        SAGA_READS_ONE_PAGE = "SagaReadsOnePage", "`for_rows` ends after its first page";
        SAGA_COUNTS_TWICE = "SagaCountsTwice", "a paused or stuck instance is also counted for another cause";
        SAGA_RUN_TAKES_RESULT = "SagaRunTakesResult", "the next run removes the result of the one before it";
    }

    marks: Mark {
        SAGA_DUPLICATE_CAUSE = "saga_duplicate_cause", "an event that its instance had already applied was ignored";
        SAGA_ABSORBED = "saga_absorbed", "an event for a finished instance was ignored";
        SAGA_COMPENSATED = "saga_compensated", "an instance finished by compensating";
        SAGA_COMPENSATION_WAITED = "saga_compensation_waited", "compensation waited for work that was still in flight";
        SAGA_UNDOING_REPEATED = "saga_undoing_repeated", "an operator retried a refused step of a compensation";
        SAGA_DONE_BY_HAND = "saga_done_by_hand", "an operator marked a step of a compensation as done by hand";
        SAGA_END_DROPPED = "saga_end_dropped", "an operator discarded the result of a work item, and its instance no longer waits for it";
        SAGA_CANCELLED = "saga_cancelled", "an operator cancelled an instance, and it compensated";
        SAGA_KILLED = "saga_killed", "an operator killed an instance";
        SAGA_PINNED = "saga_pinned", "an instance reacted by a definition that is not the current one";
        SAGA_REPLAYED = "saga_replayed", "an operator replayed an event that the consumer of a saga had already passed";
        SAGA_RESTARTED = "saga_restarted", "an operator restarted a finished instance";
        SAGA_MIGRATED = "saga_migrated", "an operator migrated an instance to the current definition";
        SAGA_WAITED_IN_PAUSE = "saga_held", "a message waited for a paused instance";
        TIMER_POSTPONED = "timer_postponed", "an outage of the broker postponed a timer";
        SAGA_LATE = "saga_late", "a message waited in the inbox of its instance";
        SAGA_COMMAND_HELD = "saga_command_held", "work of a rebuilt instance was held";
        SAGA_NOT_REBUILT = "saga_not_rebuilt", "an instance could not be rebuilt, and was listed";
        SAGA_UNCORRELATED = "saga_uncorrelated", "a message arrived for an instance that does not exist";
        TIMER_STALE = "timer_stale", "a timer fired, but its instance no longer waited for it";
    }
}
