//! Checks the request that starts a batch.
//!
//! A mistake must never select more than was meant. So unknown fields, an empty filter, and arguments of another action are
//! refused.

use super::Batches;
use crate::admin::fields;
use crate::admin::messages::PageRequest;
use crate::admin::messages::batches::{EffectsFilter, InstanceId, StartBody, StartForEffects, StartForSagas};
use crate::admin::messages::sagas::InstancesQuery;
use crate::admin::restart::from_step;
use crate::admin::sagas::Sagas;
use cloudlysis_core::CollectTree;
use cloudlysis_core::batch::select::Selection;
use cloudlysis_core::batch::{
    Action, ActionName, BatchId, BatchKey, PAYLOAD_BYTES_MAX, PER_SECOND_DEFAULT, PER_SECOND_MAX,
};
use cloudlysis_core::effect::queries::{EffectFilter, Stage};
use cloudlysis_core::json::{self, check_payload_depth};
use cloudlysis_core::operator::Reason;
use cloudlysis_core::saga::queries::InstanceFilter;
use cloudlysis_core::wire::id::{CommandId, EntityId, TenantId, derive_hex};
use cloudlysis_process::admin_error::{AdminError, Kind};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::sync::Arc;

/// Most ids in one request.
const IDS_MAX: usize = 10_000;

#[derive(Clone, PartialEq, Debug)]
pub struct StartRequest {
    pub(super) key: BatchKey,
    pub(super) selection: Selection,
    pub(super) action: Action,
    pub(super) reason: Reason,
    pub(super) dry_run: bool,
    pub(super) per_second: NonZeroU32,
    pub(super) hash: String,
}

/// The field of a body that selects the items.
enum Chosen<'b, F, I> {
    Filter(&'b F),
    Ids(&'b [I]),
    All,
    Batch(&'b str),
}

impl Batches {
    /// The key of the batch that a request starts. Without an idempotency key, it is a new one.
    ///
    /// # Errors
    /// When the idempotency key is invalid.
    pub fn new_key(&self, tenant: TenantId, idempotency_key: Option<&str>) -> Result<BatchKey, AdminError> {
        let generated = uuid::Uuid::now_v7().to_string();
        let idempotency_key = fields::idempotency_key(idempotency_key.unwrap_or(&generated))?;
        Ok(BatchKey { tenant, id: BatchId::derive(self.kind, &idempotency_key) })
    }

    /// # Errors
    /// When a field is invalid.
    pub fn request_for_sagas(
        &self,
        key: BatchKey,
        action: ActionName,
        body: &StartForSagas,
        sagas: &Sagas,
    ) -> Result<StartRequest, AdminError> {
        let app = Arc::clone(&sagas.application.borrow().app);
        let needs_open = action != ActionName::Restart;
        let matching = |filter: InstanceFilter| Selection::Instances {
            filter: Box::new(InstanceFilter { open: filter.open || needs_open, ..filter }),
            natives: app.natives.clone(),
            // A cancel of all old instances must not end the erasure of personal data.
            only_by_name: app.retentions.clone(),
        };

        let all = InstanceFilter { tenant: Some(key.tenant.clone()), ..InstanceFilter::default() };
        let selection = match body.chosen()? {
            Chosen::Filter(query) => matching(instance_filter(sagas, query, &key.tenant)?),
            Chosen::All => matching(all),
            Chosen::Ids(ids) => {
                Selection::InstanceIds(parse_ids(ids, |InstanceId { saga, correlation }| {
                    Ok((
                        fields::name("saga", saga)?,
                        fields::parsed("correlation", EntityId::parse(correlation))?,
                    ))
                })?)
            }
            Chosen::Batch(id) => Selection::Batch(self.key(key.tenant.clone(), "batch", id)?, action),
        };
        body.request(key, action, selection)
    }

    /// # Errors
    /// When a field is invalid.
    pub fn request_for_effects(
        &self,
        key: BatchKey,
        action: ActionName,
        body: &StartForEffects,
    ) -> Result<StartRequest, AdminError> {
        let all = EffectFilter { tenant: Some(key.tenant.clone()), ..EffectFilter::default() };
        let selection = match body.chosen()? {
            Chosen::Filter(filter) => Selection::Effects(effect_filter(filter, all)?),
            Chosen::All => Selection::Effects(all),
            Chosen::Ids(ids) => {
                Selection::EffectIds(parse_ids(ids, |id| fields::parsed("ids", CommandId::parse(id)))?)
            }
            Chosen::Batch(id) => Selection::Batch(self.key(key.tenant.clone(), "batch", id)?, action),
        };
        body.request(key, action, selection)
    }
}

fn empty_filter() -> AdminError {
    AdminError::invalid("filter", "it is empty: use `all` to select everything")
}

fn instance_filter(
    sagas: &Sagas,
    query: &InstancesQuery,
    tenant: &TenantId,
) -> Result<InstanceFilter, AdminError> {
    let (mut filter, page) = sagas.parse_query(query.clone(), Some(tenant.clone()))?;
    if page != PageRequest::default() {
        return Err(AdminError::invalid("filter", "a batch has no pages: leave out `after` and `limit`"));
    }

    // Only a filter by cause needs the causes of the instances.
    filter.moment = filter.moment.filter(|_| filter.cause.is_some());
    let selects_all =
        InstanceFilter { tenant: None, order: None, versions: Default::default(), ..filter.clone() }
            == InstanceFilter::default();
    if selects_all { Err(empty_filter()) } else { Ok(filter) }
}

fn effect_filter(
    EffectsFilter { effect, stage }: &EffectsFilter,
    all: EffectFilter,
) -> Result<EffectFilter, AdminError> {
    if *stage == Some(Stage::Settled) {
        return Err(AdminError::invalid("stage", "a settled effect cannot be changed"));
    }
    if effect.is_none() && stage.is_none() {
        return Err(empty_filter());
    }

    let effect = effect.as_deref().map(|name| fields::name("effect", name)).transpose()?;
    Ok(EffectFilter { effect, stage: *stage, ..all })
}

/// An id that is given twice counts once.
fn parse_ids<I, T: Ord>(
    ids: &[I],
    parse: impl Fn(&I) -> Result<T, AdminError>,
) -> Result<BTreeSet<T>, AdminError> {
    if !(1..=IDS_MAX).contains(&ids.len()) {
        return Err(AdminError::invalid("ids", format!("expected 1 to {IDS_MAX} ids")));
    }
    ids.iter().map(parse).try_collect_tree()
}

impl<F: Serialize, I: Serialize> StartBody<F, I> {
    fn chosen(&self) -> Result<Chosen<'_, F, I>, AdminError> {
        match (&self.filter, &self.ids, self.all, &self.batch) {
            (Some(filter), None, false, None) => Ok(Chosen::Filter(filter)),
            (None, Some(ids), false, None) => Ok(Chosen::Ids(ids)),
            (None, None, true, None) => Ok(Chosen::All),
            (None, None, false, Some(batch)) => Ok(Chosen::Batch(batch)),
            _ => {
                let detail = "select the items with exactly one of `filter`, `ids`, `all` and `batch`";
                Err(AdminError::new(Kind::Invalid, "invalid_body", detail))
            }
        }
    }

    fn request(
        &self,
        key: BatchKey,
        action: ActionName,
        selection: Selection,
    ) -> Result<StartRequest, AdminError> {
        let default_reason = if self.dry_run { "dry run" } else { "" };
        let reason = fields::reason(self.reason.as_deref().unwrap_or(default_reason))?;

        let default_rate = if self.dry_run { PER_SECOND_MAX } else { PER_SECOND_DEFAULT };
        let per_second = NonZeroU32::new(self.per_second.unwrap_or(default_rate))
            .filter(|rate| rate.get() <= PER_SECOND_MAX)
            .ok_or_else(|| AdminError::invalid("per_second", format!("expected 1 to {PER_SECOND_MAX}")))?;

        let hash = derive_hex(&[action.as_str(), &json!(self).to_string()]);
        let action = self.action(action)?;
        Ok(StartRequest { key, selection, action, reason, dry_run: self.dry_run, per_second, hash })
    }

    fn action(&self, name: ActionName) -> Result<Action, AdminError> {
        let arguments: [(&str, bool, &[ActionName]); 6] = [
            ("signal", self.signal.is_some(), &[ActionName::Signal]),
            ("payload", self.payload.is_some(), &[ActionName::Signal, ActionName::Settle]),
            ("outcome", self.outcome.is_some(), &[ActionName::Settle]),
            ("may_repeat", self.may_repeat, &[ActionName::Retry]),
            ("from", self.from.is_some(), &[ActionName::Restart]),
            ("despite", !self.despite.is_empty(), &[ActionName::Restart]),
        ];
        let foreign = arguments.iter().find(|(_, is_given, actions)| *is_given && !actions.contains(&name));
        if let Some((field, ..)) = foreign {
            return Err(AdminError::invalid(field, format!("`{}` has no such argument", name.as_str())));
        }

        Ok(match name {
            ActionName::Pause => Action::Pause,
            ActionName::Resume => Action::Resume,
            ActionName::Cancel => Action::Cancel,
            ActionName::Kill => Action::Kill,
            ActionName::Migrate => Action::Migrate,
            ActionName::RetryStuck => Action::RetryStuck,
            ActionName::Restart => {
                from_step(self.from.as_deref(), &self.despite)?.map_or(Action::Restart, Action::RestartFrom)
            }
            ActionName::Signal => Action::Signal {
                signal: fields::name("signal", self.signal.as_deref().unwrap_or_default())?,
                payload: self.payload_or(Value::Null)?,
            },
            ActionName::Retry => Action::Retry { may_repeat: self.may_repeat },
            ActionName::Settle => Action::Settle {
                outcome: fields::outcome(self.outcome.as_deref())?,
                payload: self.payload_or(json!({}))?,
            },
        })
    }

    fn payload_or(&self, default: Value) -> Result<Value, AdminError> {
        let payload = self.payload.clone().unwrap_or(default);
        let text = json::encode(&payload);
        if text.len() > PAYLOAD_BYTES_MAX {
            return Err(AdminError::too_large("payload", text.len(), PAYLOAD_BYTES_MAX));
        }
        fields::parsed("payload", check_payload_depth(&text))?;
        Ok(payload)
    }
}
