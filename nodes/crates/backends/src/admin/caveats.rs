//! The places that may have data of an erased aggregate, and that no node can check. Only those that an installation has are named.

use cloudlysis_core::manifest::App;
use cloudlysis_core::wire::jetstream::StreamInfo;
use cloudlysis_core::wire::stream::CREATED_BY_METADATA;

/// What decides about the caveats.
#[derive(Clone, Copy, Debug)]
pub(super) struct Installation<'i> {
    pub(super) app: &'i App,
    pub(super) events: &'i StreamInfo,
    pub(super) has_built_in_server: bool,
    /// Whether every process has all roles, and reports for them.
    pub(super) are_all_files_checked: bool,
    pub(super) has_tables: bool,
}

/// The caveat for a store that was retired before it had finished the erasure.
pub(super) const RETIRED_STORES: &str =
    "the data directories of retired members: delete them; `cloudlysis member ls --all` names them";

impl Installation<'_> {
    pub(super) fn caveats(self) -> Vec<String> {
        let Self { app, events, has_built_in_server, are_all_files_checked, has_tables } = self;
        let has_sagas = !app.sagas.is_empty();
        let has_personal = app.aggregates.values().any(|aggregate| !aggregate.personal.is_empty());
        let has_computed_upstream = app.effects.values().any(|effect| effect.has_computed_upstream());
        let is_replicated = events.config.num_replicas > 1;
        let may_be_upgraded = !events.config.metadata.contains_key(CREATED_BY_METADATA);

        let all = [
            (
                has_sagas,
                "aggregates to which a saga has sent it: `cloudlysis simulate` finds the personal fields",
            ),
            (has_sagas, "signals, effects and results in the workflow streams, until they expire"),
            (
                !has_personal,
                "errors of programs in logs and dead letters, because no aggregate names `personal` fields",
            ),
            (
                has_personal && app.version() > 1,
                "errors of programs in logs, if an earlier version named no `personal` fields",
            ),
            (
                has_sagas && !has_personal,
                "stored responses of services, and sagas that have only sent it commands, for the same reason",
            ),
            (
                has_computed_upstream,
                "names of circuit breakers that are computed from it, until two minutes after their last pause; without `personal`, until a call succeeds",
            ),
            (!app.effects.is_empty(), "the services that were called, and the errors of calls in logs"),
            (
                may_be_upgraded,
                "sagas, parked effects, versions, tables and mirrors of a release before 0.4.0, if this installation has run one",
            ),
            (
                !are_all_files_checked,
                "free space in the files of aggregate nodes and runners, until each logs that its store was rewritten",
            ),
            (
                has_built_in_server,
                "the files of the built-in NATS server, until it logs that its log contains no copies of deleted messages",
            ),
            (
                is_replicated,
                "the files of a `nats-server` that has stopped meanwhile, or whose snapshots of its Raft log fail or are late",
            ),
            (has_tables, "the WAL and old row versions of PostgreSQL: `VACUUM FULL` removes the versions"),
            (
                true,
                "backups: keep `cloudlysis erasure ls --json` apart, and run `cloudlysis erasure apply` after a restore",
            ),
        ];
        all.into_iter().filter(|(applies, _)| *applies).map(|(_, place)| place.to_owned()).collect()
    }
}
