//! The HTTP routes for the versions of views.

use super::request::Request;
use super::unknown_verb;
use crate::admin::fields;
use crate::admin::messages::views::{ChangedVersion, DiffQuery, OperationBody, Versions};
use crate::admin::verbs::{Object, Operation};
use crate::projection::ViewsHandle;
use axum::Json;
use cloudlysis_core::projection::diff::Diff;
use cloudlysis_core::projection::operate::ViewVerb;
use cloudlysis_process::admin_error::{AdminError, Kind};
use std::mem::take;

const SAMPLE_DEFAULT: usize = 10_000;

pub(super) async fn list(views: ViewsHandle, _: Request) -> Result<Json<Versions>, AdminError> {
    Ok(Json(Versions { versions: views.list()? }))
}

pub(super) async fn diff(views: ViewsHandle, request: Request) -> Result<Json<Diff>, AdminError> {
    let sample = request.query::<DiffQuery>()?.sample.unwrap_or(SAMPLE_DEFAULT);
    views.diff(fields::name("view", request.id()?)?, request.tenant()?, sample).await.map(Json)
}

pub(super) async fn post_verb(
    views: ViewsHandle,
    request: Request,
) -> Result<Json<ChangedVersion>, AdminError> {
    let [view, name] = request.path()?;
    let mut body: OperationBody = request.body()?;
    let reason = body.reason.take().as_deref().map(fields::reason).transpose()?;
    if body.force && reason.is_none() {
        return Err(AdminError::invalid("reason", "`force` needs a reason"));
    }

    // Each verb takes its fields out of the body. What remains belongs to another verb.
    let (verb, accepted) = match Object::View.operation(name) {
        Some(Operation::ViewRebuild) if body.tenant_id.is_some() => {
            let tenant = fields::tenant(&body.tenant_id.take().unwrap_or_default())?;
            (ViewVerb::RebuildTenant { tenant }, "`tenant_id`, without `from_seq` or `no_promote`,")
        }
        Some(Operation::ViewRebuild) => {
            // By default a rebuild begins with the first event.
            let from_seq = body.from_seq.take().unwrap_or(1);
            let is_manual = take(&mut body.no_promote);
            (ViewVerb::Rebuild { from_seq, is_manual }, "`from_seq`, `no_promote`, `tenant_id`")
        }
        Some(Operation::ViewPromote) => (ViewVerb::Promote { force: take(&mut body.force) }, "`force`"),
        Some(Operation::ViewRollback) => (ViewVerb::Rollback { force: take(&mut body.force) }, "`force`"),
        Some(Operation::ViewDrop) => {
            let version = fields::parsed("version", body.version.take().ok_or("it is missing"))?;
            (ViewVerb::Drop { version }, "`version`")
        }
        Some(_) | None => return Err(unknown_verb(name, "rebuild, promote, rollback or drop")),
    };
    if body != OperationBody::default() {
        return Err(AdminError::new(
            Kind::Invalid,
            "invalid_body",
            format!("{name} accepts only {accepted} and `reason`"),
        ));
    }

    let version = views.change_versions(fields::name("view", view)?, verb, reason).await?;
    Ok(Json(ChangedVersion { version }))
}
