//! The table of all operations for operators: the name, method, route, right and kind of node of each.
//!
//! The router of a node ([`super::http`]), the routes and gRPC methods of a gateway, and the requests of the command line
//! are all made from this table. A row does not compile until the router of a node has a handler for it. A new row needs
//! no gRPC method, because a gateway forwards HTTP requests through `NodeAdmin/Operate`.
//!
//! The rights that roles can name are in [`AdminVerb`]. Several operations can need the same right.

use axum::http::Method;
use cloudlysis_core::access::AdminVerb;

/// The parameter in the routes of dead letters. It is `runner` or `projection`, because both have dead letters.
pub const NODE_PARAMETER: &str = "{node}";

/// Which nodes can serve an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeKind {
    Aggregate,
    Projection,
    Runner,
    /// A runner that executes sagas and schedules.
    Sagas,
    /// A runner that executes effects.
    Effects,
    /// A runner or a projection node.
    Any,
}

/// A report that every node makes about itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReportKind {
    Status,
    Samples,
    /// The version that it runs, or whether it can run the one in the request.
    Version,
}

/// What a gateway does with an operation, and which right the caller needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AtGateway {
    /// It forwards the request to one node of this kind.
    Forward(AdminVerb, NodeKind),
    /// The same for a request that selects its own items. The caller also needs the second right, which lists such items.
    ForwardBatch(AdminVerb, AdminVerb, NodeKind),
    /// It collects the reports of all nodes.
    Collect(AdminVerb, ReportKind),
    /// It has no such route. Only the node itself serves the operation.
    Absent,
}

macro_rules! operations {
    ($($name:ident = $method:ident $route:literal, $at_gateway:expr;)*) => {
        /// One thing that an operator can ask of a node.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Operation { $($name,)* }

        impl Operation {
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// `GET` only reads, `POST` changes something.
            #[must_use]
            pub const fn method(self) -> Method {
                match self { $(Self::$name => Method::$method,)* }
            }

            /// The pattern of the path, with parameters in braces. A gateway also serves it under `/v1`.
            #[must_use]
            pub const fn route(self) -> &'static str {
                match self { $(Self::$name => $route,)* }
            }

            #[must_use]
            pub const fn at_gateway(self) -> AtGateway {
                use AdminVerb as Right;
                use AtGateway::{Absent, Collect, Forward, ForwardBatch};
                use NodeKind::{Aggregate, Any, Effects, Projection, Runner, Sagas};

                match self { $(Self::$name => $at_gateway,)* }
            }
        }
    };
}

// A gateway lists the verbs of an `Object` in this order when it refuses an unknown one.
operations! {
    NodeList = GET "/admin/nodes", Collect(Right::NodeList, ReportKind::Status);
    NodeSamples = GET "/admin/nodes/samples", Collect(Right::NodeList, ReportKind::Samples);
    NodeDrain = POST "/admin/drain", Forward(Right::NodeDrain, Any);
    NodeReload = POST "/admin/reload", Forward(Right::NodeReload, Runner);
    // The copy contains the data of all tenants.
    NodeBackup = GET "/admin/backup", Absent;
    NodeBackupRelease = POST "/admin/backup/holds/{id}/release", Absent;
    // The damaged rows can be those of any tenant.
    NodeCheck = GET "/admin/{node}/check", Absent;
    // Only `dev` has these two.
    ClockShow = GET "/admin/clock", Forward(Right::ClockShow, Runner);
    ClockAdvance = POST "/admin/clock", Forward(Right::ClockAdvance, Runner);

    VersionList = GET "/admin/versions", Forward(Right::VersionList, Aggregate);
    VersionInstances = GET "/admin/runner/versions", Forward(Right::VersionList, Sagas);
    // It has the files and the variables, for separate gateways.
    VersionActive = GET "/admin/versions/active", Absent;
    PlanCandidate = POST "/admin/plan/candidate", Forward(Right::Plan, Aggregate);
    PlanNodes = POST "/admin/nodes/version", Collect(Right::Plan, ReportKind::Version);
    PlanWork = POST "/admin/runner/plan", Forward(Right::Plan, Runner);
    Plan = POST "/admin/plan", Forward(Right::Plan, Aggregate);
    Deploy = POST "/admin/deploy", Forward(Right::Deploy, Aggregate);
    Rollback = POST "/admin/rollback", Forward(Right::Rollback, Aggregate);

    AggregateShow = GET "/admin/aggregate/{type}/{id}", Forward(Right::AggregateShow, Aggregate);
    AggregateAcceptGap = POST "/admin/aggregate/{type}/{id}/accept-gap", Forward(Right::AcceptGap, Aggregate);
    AggregateClaim = POST "/admin/aggregate/{type}/{id}/claim", Forward(Right::AggregateClaim, Aggregate);
    AggregateErase = POST "/admin/aggregate/{type}/{id}/erase", Forward(Right::AggregateErase, Aggregate);
    AggregateRemains = GET "/admin/runner/erasures/{type}/{id}", Forward(Right::SagaList, Sagas);
    ErasureList = GET "/admin/erasures", Forward(Right::EventShow, Aggregate);
    ErasureHolders = GET "/admin/runner/erasures", Forward(Right::SagaList, Sagas);
    EventList = GET "/admin/events", Forward(Right::EventShow, Aggregate);
    EventShow = GET "/admin/events/{seq}", Forward(Right::EventShow, Aggregate);

    SagaList = GET "/admin/runner/sagas", Forward(Right::SagaList, Sagas);
    SagaTotals = GET "/admin/runner/saga-totals", Forward(Right::SagaList, Sagas);
    SagaCauses = GET "/admin/runner/saga-causes", Forward(Right::SagaList, Sagas);
    AuditLost = GET "/admin/runner/lost", Forward(Right::AuditLost, Sagas);
    SagaReplay = POST "/admin/runner/replays/{saga}", Forward(Right::SagaReplay, Sagas);
    SagaShow = GET "/admin/runner/sagas/{saga}/{id}", Forward(Right::SagaShow, Sagas);
    SagaHistory = GET "/admin/runner/sagas/{saga}/{id}/history", Forward(Right::SagaExport, Sagas);
    SagaTimeline = GET "/admin/runner/sagas/{saga}/{id}/timeline", Forward(Right::SagaExport, Sagas);
    SagaPreviewMigration = GET "/admin/runner/sagas/{saga}/{id}/migration", Forward(Right::SagaExport, Sagas);
    SagaSignal = POST "/admin/runner/sagas/{saga}/{id}/signals/{signal}", Forward(Right::SagaSignal, Sagas);
    SagaPause = POST "/admin/runner/sagas/{saga}/{id}/pause", Forward(Right::SagaPause, Sagas);
    SagaResume = POST "/admin/runner/sagas/{saga}/{id}/resume", Forward(Right::SagaResume, Sagas);
    SagaCancel = POST "/admin/runner/sagas/{saga}/{id}/cancel", Forward(Right::SagaCancel, Sagas);
    SagaKill = POST "/admin/runner/sagas/{saga}/{id}/kill", Forward(Right::SagaKill, Sagas);
    SagaRestart = POST "/admin/runner/sagas/{saga}/{id}/restart", Forward(Right::SagaRestart, Sagas);
    SagaMigrate = POST "/admin/runner/sagas/{saga}/{id}/migrate", Forward(Right::SagaMigrate, Sagas);
    SagaRetry = POST "/admin/runner/sagas/{saga}/{id}/retry", Forward(Right::SagaMigrate, Sagas);

    ScheduleList = GET "/admin/runner/schedules", Forward(Right::ScheduleList, Sagas);
    ScheduleShow = GET "/admin/runner/schedules/{schedule}", Forward(Right::ScheduleShow, Sagas);
    SchedulePause = POST "/admin/runner/schedules/{schedule}/pause", Forward(Right::SchedulePause, Sagas);
    ScheduleResume = POST "/admin/runner/schedules/{schedule}/resume", Forward(Right::ScheduleResume, Sagas);
    ScheduleTrigger = POST "/admin/runner/schedules/{schedule}/trigger", Forward(Right::ScheduleTrigger, Sagas);
    ScheduleBackfill = POST "/admin/runner/schedules/{schedule}/backfill", Forward(Right::ScheduleBackfill, Sagas);
    ScheduleStopBackfill = POST "/admin/runner/schedules/{schedule}/stop-backfill", Forward(Right::ScheduleBackfill, Sagas);

    AuditEffects = GET "/admin/runner/effects", Forward(Right::AuditEffects, Effects);
    AuditUnknownEffects = GET "/admin/runner/effects/unknown", Forward(Right::AuditEffects, Effects);
    EffectList = GET "/admin/runner/effects/ledger", Forward(Right::EffectList, Effects);
    EffectShow = GET "/admin/runner/effects/ledger/{id}", Forward(Right::EffectShow, Effects);
    EffectRetry = POST "/admin/runner/effects/ledger/{id}/retry", Forward(Right::EffectRetry, Effects);
    EffectMigrate = POST "/admin/runner/effects/ledger/{id}/migrate", Forward(Right::EffectRetry, Effects);
    EffectSettle = POST "/admin/runner/effects/ledger/{id}/settle", Forward(Right::EffectSettle, Effects);

    BatchPause = POST "/admin/runner/batches/sagas/pause", ForwardBatch(Right::SagaPause, Right::SagaList, Sagas);
    BatchResume = POST "/admin/runner/batches/sagas/resume", ForwardBatch(Right::SagaResume, Right::SagaList, Sagas);
    BatchCancel = POST "/admin/runner/batches/sagas/cancel", ForwardBatch(Right::SagaCancel, Right::SagaList, Sagas);
    BatchKill = POST "/admin/runner/batches/sagas/kill", ForwardBatch(Right::SagaKill, Right::SagaList, Sagas);
    BatchMigrate = POST "/admin/runner/batches/sagas/migrate", ForwardBatch(Right::SagaMigrate, Right::SagaList, Sagas);
    BatchRetryStuck = POST "/admin/runner/batches/sagas/retry-stuck", ForwardBatch(Right::SagaMigrate, Right::SagaList, Sagas);
    BatchRestart = POST "/admin/runner/batches/sagas/restart", ForwardBatch(Right::SagaRestart, Right::SagaList, Sagas);
    BatchSignal = POST "/admin/runner/batches/sagas/signal", ForwardBatch(Right::SagaSignal, Right::SagaList, Sagas);
    SagaBatchList = GET "/admin/runner/batches/sagas", Forward(Right::SagaList, Sagas);
    SagaBatchShow = GET "/admin/runner/batches/sagas/{id}", Forward(Right::SagaList, Sagas);
    SagaBatchItems = GET "/admin/runner/batches/sagas/{id}/items", Forward(Right::SagaList, Sagas);
    SagaBatchStop = POST "/admin/runner/batches/sagas/{id}/stop", Forward(Right::BatchStop, Sagas);

    BatchRetry = POST "/admin/runner/batches/effects/retry", ForwardBatch(Right::EffectRetry, Right::EffectList, Effects);
    BatchSettle = POST "/admin/runner/batches/effects/settle", ForwardBatch(Right::EffectSettle, Right::EffectList, Effects);
    EffectBatchList = GET "/admin/runner/batches/effects", Forward(Right::EffectList, Effects);
    EffectBatchShow = GET "/admin/runner/batches/effects/{id}", Forward(Right::EffectList, Effects);
    EffectBatchItems = GET "/admin/runner/batches/effects/{id}/items", Forward(Right::EffectList, Effects);
    EffectBatchStop = POST "/admin/runner/batches/effects/{id}/stop", Forward(Right::BatchStop, Effects);

    ViewList = GET "/admin/projection/views", Forward(Right::ViewList, Projection);
    ViewRemains = GET "/admin/projection/erasures/{type}/{id}", Forward(Right::DlqList, Projection);
    ViewDiff = GET "/admin/projection/views/{view}/diff", Forward(Right::ViewDiff, Projection);
    ViewRebuild = POST "/admin/projection/views/{view}/rebuild", Forward(Right::ViewRebuild, Projection);
    ViewPromote = POST "/admin/projection/views/{view}/promote", Forward(Right::ViewPromote, Projection);
    ViewRollback = POST "/admin/projection/views/{view}/rollback", Forward(Right::ViewRollback, Projection);
    ViewDrop = POST "/admin/projection/views/{view}/drop", Forward(Right::ViewDrop, Projection);

    // `{node}` decides between a runner and a projection node.
    DlqList = GET "/admin/{node}/dlq", Forward(Right::DlqList, Any);
    DlqGroups = GET "/admin/{node}/dlq/groups", Forward(Right::DlqGroups, Any);
    DlqShow = GET "/admin/{node}/dlq/messages", Forward(Right::DlqShow, Any);
    DlqListSelections = GET "/admin/{node}/dlq/selections", Forward(Right::DlqList, Any);
    DlqSelect = POST "/admin/{node}/dlq/selections", Forward(Right::DlqSelect, Any);
    DlqShowSelection = GET "/admin/{node}/dlq/selections/{id}", Forward(Right::DlqList, Any);
    DlqReplay = POST "/admin/{node}/dlq/selections/{id}/replay", Forward(Right::DlqReplay, Any);
    DlqDiscard = POST "/admin/{node}/dlq/selections/{id}/discard", Forward(Right::DlqDiscard, Any);
    DlqUnselect = POST "/admin/{node}/dlq/selections/{id}/unselect", Forward(Right::DlqSelect, Any);
    DlqSkip = POST "/admin/{node}/dlq/skip", Forward(Right::DlqDiscard, Any);
    DlqEdit = POST "/admin/{node}/dlq/edit", Forward(Right::DlqEdit, Any);
}

impl Operation {
    /// The segments of the path of a request: the route, with `arguments` in place of its parameters.
    ///
    /// # Panics
    /// Unless there is exactly one argument for each parameter.
    #[must_use]
    pub fn path<'a>(self, arguments: &[&'a str]) -> Vec<&'a str> {
        let mut arguments = arguments.iter().copied();
        let mut segments = Vec::new();
        for segment in self.route().split('/').skip(1) {
            if segment.starts_with('{') {
                segments.push(arguments.next().expect("each parameter has an argument"));
            } else {
                segments.push(segment);
            }
        }

        assert_eq!(arguments.next(), None, "{self:?} has no parameter for this argument");
        segments
    }
}

/// The routes that a pattern stands for: one for each value of [`NODE_PARAMETER`], with the kind of node that it names.
/// Other patterns stand for themselves, and name no node.
#[must_use]
pub fn expand(route: &str) -> Vec<(String, Option<NodeKind>)> {
    if !route.contains(NODE_PARAMETER) {
        return vec![(route.to_owned(), None)];
    }
    vec![
        (route.replace(NODE_PARAMETER, "runner"), Some(NodeKind::Runner)),
        (route.replace(NODE_PARAMETER, "projection"), Some(NodeKind::Projection)),
    ]
}

/// Something that is changed by a `POST` to its path and a verb. A misspelt verb gets the list of the right ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Object {
    Saga,
    Schedule,
    Effect,
    View,
    Selection,
}

impl Object {
    pub const ALL: [Self; 5] = [Self::Saga, Self::Schedule, Self::Effect, Self::View, Self::Selection];

    fn route(self) -> &'static str {
        match self {
            Self::Saga => Operation::SagaShow.route(),
            Self::Schedule => Operation::ScheduleShow.route(),
            Self::Effect => Operation::EffectShow.route(),
            Self::View => "/admin/projection/views/{view}",
            Self::Selection => Operation::DlqShowSelection.route(),
        }
    }

    /// The route that matches every verb, also unknown ones.
    #[must_use]
    pub fn route_of_any_verb(self) -> String {
        format!("{}/{{verb}}", self.route())
    }

    /// The verbs of this object, and their operations.
    pub fn verbs(self) -> impl Iterator<Item = (&'static str, Operation)> {
        let changes = Operation::ALL.iter().filter(|operation| operation.method() == Method::POST);
        changes.filter_map(move |&operation| {
            let verb = operation.route().strip_prefix(self.route())?.strip_prefix('/')?;
            Some((verb, operation))
        })
    }

    #[must_use]
    pub fn operation(self, verb: &str) -> Option<Operation> {
        self.verbs().find(|(name, _)| *name == verb).map(|(_, operation)| operation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn no_two_operations_have_the_same_method_and_route() {
        let distinct: BTreeSet<_> = Operation::ALL
            .iter()
            .map(|operation| (operation.method().to_string(), operation.route()))
            .collect();
        assert_eq!(distinct.len(), Operation::ALL.len());
    }

    /// A gateway repeats an HTTP request if it is a `GET`, and a gRPC call if its right only reads.
    #[test]
    fn exactly_the_rights_that_only_read_belong_to_get_requests() {
        for operation in Operation::ALL {
            let (AtGateway::Forward(right, _)
            | AtGateway::ForwardBatch(right, ..)
            | AtGateway::Collect(right, _)) = operation.at_gateway()
            else {
                continue;
            };
            assert_eq!(right.only_reads(), operation.method() == Method::GET, "{operation:?}");
        }
    }

    #[test]
    fn a_path_has_the_arguments_in_place_of_the_parameters() {
        assert_eq!(
            Operation::DlqReplay.path(&["projection", "{7}"]),
            ["admin", "projection", "dlq", "selections", "{7}", "replay"]
        );
    }

    #[test]
    fn every_object_finds_its_verbs_in_the_table() {
        let verbs = |object: Object| object.verbs().map(|(verb, _)| verb).collect::<Vec<_>>().join(", ");
        assert_eq!(
            Object::ALL.map(verbs),
            [
                "signals/{signal}, pause, resume, cancel, kill, restart, migrate, retry",
                "pause, resume, trigger, backfill, stop-backfill",
                "retry, migrate, settle",
                "rebuild, promote, rollback, drop",
                "replay, discard, unselect",
            ]
        );
    }
}
