//! The requests and answers about effects.

pub use crate::admin::effects::{AuditPage, Exchange, UnknownCommands};

use super::{Rfc3339, page};
use cloudlysis_core::effect::job::JobStatus;
use cloudlysis_core::effect::queries::Stage;
use cloudlysis_core::effect::{FailedAttempt, OperatorAction};
use cloudlysis_core::wire::envelope::{EffectOutcome, SagaRef};
use cloudlysis_core::wire::id::{CommandId, Name, TenantId};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::borrow::Cow;

/// Which page of the audit is requested.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditQuery {
    #[serde(default)]
    pub after: String,
}

/// Which effects are listed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EffectsQuery {
    #[serde(default)]
    pub effect: Option<String>,
    #[serde(default)]
    pub stage: Option<Stage>,
    /// The newest effects of each tenant come first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub newest_first: bool,
    #[serde(default)]
    pub after: String,
    #[serde(default)]
    pub limit: Option<usize>,
}

page! {
    /// A page of effects.
    EffectsPage, effects: ListedEffect
}

/// The state of an effect.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct EffectState {
    pub tenant_id: TenantId,
    pub command_id: CommandId,
    pub effect: Name,
    pub stage: Stage,
    /// Present if it is settled.
    pub outcome: Option<EffectOutcome>,
    /// Why it needs manual action, if it does.
    pub reason: Option<String>,
    pub attempts: u32,
    /// Attempts without a response: the service may have carried them out.
    pub ambiguous: u32,
    /// It failed, and its saga was told that it may have been carried out nevertheless.
    #[serde(default)]
    pub in_doubt: bool,
    /// When it was requested.
    pub since: Rfc3339,
    /// How the last attempt ended; absent if it succeeded.
    pub last: Option<String>,
    /// The first and the last attempts that did not succeed. Only for one effect, not in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<FailedAttempt>,
    /// The work item that waits for the result.
    pub saga: Option<SagaRef>,
    /// The last operation of an operator.
    pub intervention: Option<Intervention>,
    /// Present if it is an open job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobStatus>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Intervention {
    pub verb: OperatorAction,
    pub at: Rfc3339,
    pub reason: String,
}

/// An effect in a list.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ListedEffect {
    #[serde(flatten)]
    pub effect: EffectState,
    /// For an effect that needs manual action: why no saga needs it any more, if none does.
    pub abandoned: Option<Cow<'static, str>>,
    /// It is parked, and a retry needs `may_repeat`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_may_repeat: bool,
}

/// An effect, and its call if it is not settled.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ShownEffect {
    #[serde(flatten)]
    pub effect: EffectState,
    #[serde(flatten)]
    pub call: Option<Call>,
}

/// One effect, with what it sends and what it has received.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct EffectDetails {
    #[serde(flatten)]
    pub shown: ShownEffect,
    #[serde(flatten)]
    pub exchange: Exchange,
}

/// What the service is called with.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Call {
    pub payload: Value,
    pub correlation_id: String,
    /// The last progress that a worker has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Value>,
}

/// An operation on an effect. Which fields are used depends on the verb in the path.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OperationBody {
    #[serde(default)]
    pub reason: String,
    /// For `retry`: also if the effect may have been carried out, and the manifest says at most once.
    #[serde(default)]
    pub may_repeat: bool,
    /// For `migrate`: also if the current definition reads the payload of an earlier version in another way.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// For `settle`: an [`outcome_name`].
    #[serde(default)]
    pub outcome: Option<String>,
    /// For `settle`: the result for the saga, instead of a response of the service.
    #[serde(default)]
    pub payload: Option<Value>,
}

/// The text of an outcome in an [`OperationBody`].
#[must_use]
pub const fn outcome_name(outcome: EffectOutcome) -> &'static str {
    match outcome {
        EffectOutcome::Succeeded => "succeeded",
        EffectOutcome::Failed => "failed",
    }
}

/// The response to [`OperationBody`]: the new state of the effect.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangedEffect {
    pub effect: Name,
    pub stage: Stage,
    /// Present if it is settled.
    pub outcome: Option<EffectOutcome>,
    /// False if the effect was already in the requested state.
    pub changed: bool,
    /// A warning for the operator.
    pub warning: Option<String>,
}
