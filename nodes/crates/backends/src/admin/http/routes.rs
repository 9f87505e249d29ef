//! Connects each row of the table of operations ([`crate::admin::verbs`]) with its handler.
//!
//! The matches have no wildcard, so a row without a handler does not compile. A process has only the routes whose state
//! it has; the others answer with 404.

use super::request::Request;
use super::{
    aggregates, backup, batches, check, clock, dlq, drain, effects, events, nodes, redrive, reload, sagas,
    schedules, versions, views,
};
use crate::admin::aggregates::Aggregates;
use crate::admin::clock::DevClock;
use crate::admin::deployments::{Deployments, Work};
use crate::admin::dlq::DeadLetterReader;
use crate::admin::drain::Process;
use crate::admin::effects::Effects;
use crate::admin::events::Events;
use crate::admin::redrive::Redrive;
use crate::admin::reload::Reloader;
use crate::admin::sagas::Sagas;
use crate::admin::schedules::Schedules;
use crate::admin::verbs::{NODE_PARAMETER, Object, Operation};
use crate::projection::ViewsHandle;
use crate::versions::Versions;
use axum::Router;
use axum::http::Method;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, MethodRouter, on};
use cloudlysis_core::batch::ActionName;
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_process::admin_error::AdminError;
use cloudlysis_process::probes::Probes;
use futures_util::future::BoxFuture;
use std::sync::Arc;

/// The state of the handlers.
#[derive(Default)]
pub(super) struct Handlers<'n> {
    /// The value of [`NODE_PARAMETER`], for the routes of dead letters and the check of the store.
    pub(super) node: &'n str,
    pub(super) probes: Option<Probes>,
    pub(super) versions: Option<Versions>,
    pub(super) deployments: Option<Deployments>,
    pub(super) work: Option<Work>,
    pub(super) process: Option<Process>,
    pub(super) clock: Option<DevClock>,
    pub(super) reloader: Option<Reloader>,
    pub(super) backup: Option<backup::Source>,
    pub(super) checked: Option<Snapshots>,
    pub(super) aggregates: Option<Aggregates>,
    pub(super) events: Option<Events>,
    pub(super) sagas: Option<Sagas>,
    pub(super) schedules: Option<Schedules>,
    pub(super) effects: Option<Effects>,
    pub(super) views: Option<ViewsHandle>,
    pub(super) dead_letters: Option<DeadLetterReader>,
    pub(super) redrive: Option<Redrive>,
}

impl Handlers<'_> {
    /// The routes of all operations whose state is present.
    pub(super) fn router(&self) -> Router {
        let mut router = Router::new();
        for &operation in Operation::ALL {
            if let Some(handler) = self.of_operation(operation) {
                router = router.route(&self.own_route(operation.route()), handler);
            }
        }

        for object in Object::ALL {
            if let Some(handler) = self.of_object(object) {
                router = router.route(&self.own_route(&object.route_of_any_verb()), handler);
            }
        }
        router
    }

    /// A route of the table as this node serves it. `{type}` becomes `{kind}`, because errors about the path use that name.
    fn own_route(&self, route: &str) -> String {
        route.replace(NODE_PARAMETER, self.node).replace("{type}", "{kind}")
    }

    /// The handler of an operation. `None` if this process does not serve it, or if its object's handler does.
    fn of_operation(&self, operation: Operation) -> Option<MethodRouter> {
        let method = operation.method();
        let saga_batches = self.sagas.as_ref().map(batches::of_sagas);
        let effect_batches = self.effects.as_ref().map(batches::of_effects);
        let for_sagas = |action: ActionName| {
            serve(operation.method(), batches::start_for_sagas, &self.sagas.clone().zip(Some(action)))
        };
        let for_effects = |action: ActionName| {
            serve(operation.method(), batches::start_for_effects, &effect_batches.clone().zip(Some(action)))
        };

        match operation {
            Operation::NodeList => serve(method, nodes::status, &self.probes),
            Operation::NodeSamples => serve(method, nodes::samples, &self.probes),
            Operation::NodeDrain => serve(method, drain::drain, &self.process),
            Operation::NodeReload => serve(method, reload::reload, &self.reloader),
            Operation::NodeBackup => serve(method, backup::send, &self.backup),
            Operation::NodeBackupRelease => serve(method, backup::release, &self.backup),
            Operation::NodeCheck => serve(method, check::page, &self.checked),
            Operation::ClockShow => serve(method, clock::show, &self.clock),
            Operation::ClockAdvance => serve(method, clock::advance, &self.clock),

            Operation::VersionList => serve(method, versions::list, &self.deployments),
            Operation::VersionInstances => serve(method, versions::instances, &self.work),
            Operation::VersionActive => serve(method, versions::active, &self.deployments),
            Operation::PlanCandidate => serve(method, versions::candidate, &self.deployments),
            Operation::PlanNodes => {
                serve(method, versions::of_node, &self.probes.clone().zip(self.versions.clone()))
            }
            Operation::PlanWork => serve(method, versions::work, &self.work),
            Operation::Plan => serve(method, versions::plan, &self.deployments),
            Operation::Deploy | Operation::Rollback => serve(method, versions::deploy, &self.deployments),

            Operation::AggregateShow => serve(method, aggregates::show, &self.aggregates),
            Operation::AggregateAcceptGap => serve(method, aggregates::accept_gap, &self.aggregates),
            Operation::AggregateClaim => serve(method, aggregates::claim, &self.aggregates),
            Operation::AggregateErase => serve(method, aggregates::erase, &self.aggregates),
            Operation::AggregateRemains => serve(method, aggregates::remains, &self.sagas),
            Operation::ErasureList => serve(method, aggregates::erasures, &self.aggregates),
            Operation::ErasureHolders => serve(method, aggregates::unerased, &self.sagas),
            Operation::EventList => serve(method, events::list, &self.events),
            Operation::EventShow => serve(method, events::show, &self.events),

            Operation::SagaList => serve(method, sagas::list, &self.sagas),
            Operation::SagaTotals => serve(method, sagas::totals, &self.sagas),
            Operation::SagaCauses => serve(method, sagas::causes, &self.sagas),
            Operation::AuditLost => serve(method, sagas::lost, &self.sagas),
            Operation::SagaReplay => serve(method, sagas::replay, &self.sagas),
            Operation::SagaShow => serve(method, sagas::show, &self.sagas),
            Operation::SagaHistory => serve(method, sagas::history, &self.sagas),
            Operation::SagaTimeline => serve(method, sagas::timeline, &self.sagas),
            Operation::SagaPreviewMigration => serve(method, sagas::migration, &self.sagas),
            Operation::SagaSignal => serve(method, sagas::signal, &self.sagas),
            Operation::SagaRestart => serve(method, sagas::restart, &self.sagas),

            Operation::ScheduleList => serve(method, schedules::list, &self.schedules),
            Operation::ScheduleShow => serve(method, schedules::show, &self.schedules),

            Operation::AuditEffects => serve(method, effects::audit, &self.effects),
            Operation::AuditUnknownEffects => serve(method, effects::unknown, &self.effects),
            Operation::EffectList => serve(method, effects::list, &self.effects),
            Operation::EffectShow => serve(method, effects::show, &self.effects),

            Operation::BatchPause => for_sagas(ActionName::Pause),
            Operation::BatchResume => for_sagas(ActionName::Resume),
            Operation::BatchCancel => for_sagas(ActionName::Cancel),
            Operation::BatchKill => for_sagas(ActionName::Kill),
            Operation::BatchMigrate => for_sagas(ActionName::Migrate),
            Operation::BatchRetryStuck => for_sagas(ActionName::RetryStuck),
            Operation::BatchRestart => for_sagas(ActionName::Restart),
            Operation::BatchSignal => for_sagas(ActionName::Signal),
            Operation::SagaBatchList => serve(method, batches::list, &saga_batches),
            Operation::SagaBatchShow => serve(method, batches::show, &saga_batches),
            Operation::SagaBatchItems => serve(method, batches::items, &saga_batches),
            Operation::SagaBatchStop => serve(method, batches::stop, &saga_batches),

            Operation::BatchRetry => for_effects(ActionName::Retry),
            Operation::BatchSettle => for_effects(ActionName::Settle),
            Operation::EffectBatchList => serve(method, batches::list, &effect_batches),
            Operation::EffectBatchShow => serve(method, batches::show, &effect_batches),
            Operation::EffectBatchItems => serve(method, batches::items, &effect_batches),
            Operation::EffectBatchStop => serve(method, batches::stop, &effect_batches),

            Operation::ViewList => serve(method, views::list, &self.views),
            Operation::ViewRemains => serve(method, aggregates::remains_in_views, &self.views),
            Operation::ViewDiff => serve(method, views::diff, &self.views),

            Operation::DlqList => serve(method, dlq::list, &self.dead_letters),
            Operation::DlqGroups => serve(method, dlq::groups, &self.dead_letters),
            Operation::DlqShow => serve(method, dlq::messages, &self.dead_letters),
            Operation::DlqListSelections => serve(method, redrive::list, &self.redrive),
            Operation::DlqSelect => serve(method, redrive::select, &self.redrive),
            Operation::DlqShowSelection => serve(method, redrive::show, &self.redrive),
            Operation::DlqSkip => serve(method, redrive::skip, &self.redrive),
            Operation::DlqEdit => serve(method, redrive::edit, &self.redrive),

            // These share the handler of their object: see `of_object`.
            Operation::SagaPause
            | Operation::SagaResume
            | Operation::SagaCancel
            | Operation::SagaKill
            | Operation::SagaMigrate
            | Operation::SagaRetry
            | Operation::SchedulePause
            | Operation::ScheduleResume
            | Operation::ScheduleTrigger
            | Operation::ScheduleBackfill
            | Operation::ScheduleStopBackfill
            | Operation::EffectRetry
            | Operation::EffectMigrate
            | Operation::EffectSettle
            | Operation::ViewRebuild
            | Operation::ViewPromote
            | Operation::ViewRollback
            | Operation::ViewDrop
            | Operation::DlqReplay
            | Operation::DlqDiscard
            | Operation::DlqUnselect => None,
        }
    }

    /// The handler for the verbs of an object that have the same request and response. It also refuses unknown verbs.
    fn of_object(&self, object: Object) -> Option<MethodRouter> {
        match object {
            Object::Saga => serve(Method::POST, sagas::post_verb, &self.sagas),
            Object::Schedule => serve(Method::POST, schedules::post_verb, &self.schedules),
            Object::Effect => serve(Method::POST, effects::post_verb, &self.effects),
            Object::View => serve(Method::POST, views::post_verb, &self.views),
            Object::Selection => serve(Method::POST, redrive::post_verb, &self.redrive),
        }
    }
}

/// A handler with its state. Its type is erased, so that axum's code is compiled once for all routes.
type Handler = Arc<dyn Fn(Request) -> BoxFuture<'static, Result<Response, AdminError>> + Send + Sync>;

/// `None` if this process does not have the state of the handler.
fn serve<S, F, R>(method: Method, handler: fn(S, Request) -> F, state: &Option<S>) -> Option<MethodRouter>
where
    S: Clone + Send + Sync + 'static,
    F: Future<Output = Result<R, AdminError>> + Send + 'static,
    R: IntoResponse,
{
    let state = state.clone()?;
    let erased: Handler = Arc::new(move |request| {
        let response = handler(state.clone(), request);
        Box::pin(async { Ok(response.await?.into_response()) })
    });
    Some(route(method, erased))
}

fn route(method: Method, handler: Handler) -> MethodRouter {
    let method = MethodFilter::try_from(method).expect("the table has only GET and POST");
    on(method, move |parameters, uri, headers, body| handler(Request::new(parameters, uri, headers, body)))
}
