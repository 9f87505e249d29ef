//! Operations on effects: list, show and audit the ledger, retry or settle an effect, and find commands in the stream that
//! the ledger does not contain.
//!
//! Queries read committed rows from snapshots, without the machine. Requests that change an effect go to the machine
//! ([`operator`](cloudlysis_process::operator)).

mod exchange;

pub use exchange::{Exchange, Requester, ShownRequest};

use super::fields;
use super::rows::{self, PAGE, PageRequest};
use crate::runner::Application;
use cloudlysis_core::dead_letters::Page;
use cloudlysis_core::effect::audit::{self, Counts, Doubtful};
use cloudlysis_core::effect::keys;
use cloudlysis_core::effect::operate::{EffectAfterCommand, Operation, Verb};
use cloudlysis_core::effect::queries::{self, EffectFilter, ListedEffect, Stage};
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::wire::envelope::JobCancellation;
use cloudlysis_core::wire::id::{CommandId, Name, TenantId};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::wire::subject::Route;
use cloudlysis_core::{Halt, ReadTxn, Table, saga};
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient};
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_process::admin_error::{AdminError, Kind, tenant_hint};
use cloudlysis_process::operator::OperatorClient;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// The maximum number of rows in one page of an audit.
const ROWS_MAX: usize = 10_000;
/// The maximum number of unknown commands that are listed. All of them are counted.
const LISTED_MAX: usize = 100;

/// Performs operations on the effects of a runner.
#[derive(Clone, Debug)]
pub struct Effects {
    /// The application that the runner executes.
    pub application: watch::Receiver<Application>,
    pub snapshots: Snapshots,
    /// Reads the stream of commands.
    pub broker: JetStreamClient,
    /// The tenants of this partition. The effects of other tenants are in other ledgers.
    pub tenants: watch::Receiver<Tenants>,
    pub operator: OperatorClient,
}

/// Identifies an effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Key {
    pub tenant: TenantId,
    pub command_id: CommandId,
}

impl Key {
    /// # Errors
    /// When the command id is invalid.
    pub fn parse(tenant: TenantId, command_id: &str) -> Result<Self, AdminError> {
        Ok(Self { tenant, command_id: fields::parsed("command_id", CommandId::parse(command_id))? })
    }
}

/// The audit of a page of the ledger.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditPage<D = Doubtful> {
    /// The verdicts on this page, by effect.
    pub counts: BTreeMap<Name, Counts>,
    /// Effects that an operator should check.
    pub doubtful: Vec<D>,
    /// The start of the next page.
    pub next: Option<String>,
}

/// Commands in the stream that the ledger does not contain. They are not delivered yet, or lost.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UnknownCommands {
    /// The number of commands for effects in the stream.
    pub stored: usize,
    /// The number of these commands that the ledger does not contain.
    pub unknown: usize,
    /// The subjects of the first unknown commands.
    pub subjects: Vec<String>,
}

/// An effect in a list.
#[derive(Clone, PartialEq, Debug)]
pub struct ListItem {
    pub listed: ListedEffect,
    /// For an effect that needs attention: why no saga needs it any more, if none does.
    pub abandoned: Option<&'static str>,
}

impl Effects {
    /// Audits a page of the ledger, for one tenant or for all.
    ///
    /// # Errors
    /// When the rows cannot be read.
    pub fn audit_ledger(&self, tenant: Option<&TenantId>, after: &str) -> Result<AuditPage, AdminError> {
        let audit::Page { counts, doubtful, next } =
            rows::read(&self.snapshots, |txn| audit::audit(txn, tenant, after.as_bytes(), ROWS_MAX))?;
        Ok(AuditPage { counts, doubtful, next: rows::next(next) })
    }

    /// A page of the effects in the ledger.
    ///
    /// # Errors
    /// When the rows cannot be read.
    pub fn list(
        &self,
        filter: &EffectFilter,
        newest_first: bool,
        page: &PageRequest,
    ) -> Result<Page<ListItem>, AdminError> {
        let limit = page.effective_limit(PAGE);
        let list = if newest_first { queries::list_newest } else { queries::list };
        let (items, next) = rows::read(&self.snapshots, |txn| {
            let queries::Page { effects, next } = list(txn, filter, page.after.as_bytes(), limit)?;
            let list_item = |listed: ListedEffect| {
                let ListedEffect { tenant, command_id, row } = &listed;
                let abandoned = match row.phase.stage() {
                    Stage::NeedsAttention => saga::abandoned(txn, tenant, command_id, row)?,
                    Stage::Open | Stage::Settled => None,
                };
                Ok(ListItem { listed, abandoned })
            };
            Ok((effects.into_iter().map(list_item).collect::<Result<_, Halt>>()?, next))
        })?;
        Ok(Page { items, next: rows::next(next) })
    }

    /// # Errors
    /// When the ledger does not contain the effect, or cannot be read.
    pub fn show(&self, Key { tenant, command_id }: Key) -> Result<ListedEffect, AdminError> {
        match rows::read(&self.snapshots, |txn| queries::show(txn, &tenant, &command_id))? {
            Some(row) => Ok(ListedEffect { tenant, command_id, row }),
            None => {
                let detail = format!("the ledger has no effect `{command_id}` {}", tenant_hint(&tenant));
                Err(AdminError::new(Kind::NotFound, "unknown_effect", detail))
            }
        }
    }

    /// The idempotency key, the request and the response of an effect.
    ///
    /// # Errors
    /// When the rows cannot be read.
    pub async fn exchange(&self, effect: ListedEffect) -> Result<Exchange, AdminError> {
        let app = Arc::clone(&self.application.borrow().app);
        rows::read_in_thread(&self.snapshots, move |txn| Exchange::of(txn, &app, &effect)).await
    }

    /// Performs an operation on an effect.
    ///
    /// # Errors
    /// When the operation is not done, or its outcome is unknown.
    pub async fn change_effect(&self, key: Key, verb: Verb) -> Result<EffectAfterCommand, AdminError> {
        let Key { tenant, command_id } = key;
        Ok(self.operator.ask_effect(Operation { tenant, command_id, verb }).await?)
    }

    /// Finds commands in the stream that the ledger does not contain, for one tenant or for all.
    ///
    /// # Errors
    /// When the broker does not answer, or the rows cannot be read.
    pub async fn find_unknown_commands(
        &self,
        tenant: Option<&TenantId>,
    ) -> Result<UnknownCommands, AdminError> {
        let mut result = UnknownCommands { stored: 0, unknown: 0, subjects: Vec::new() };
        let mut offset = 0;
        loop {
            let info = self.stream_info(offset).await?;
            let subjects = info["state"]["subjects"].as_object().cloned().unwrap_or_default();
            self.compare_with_ledger(subjects.keys(), tenant, &mut result)?;

            offset += subjects.len();
            let total =
                info["total"].as_u64().and_then(|total| usize::try_from(total).ok()).unwrap_or(offset);
            if subjects.is_empty() || offset >= total {
                return Ok(result);
            }
        }
    }

    /// The state of the stream of commands, with one page of the subjects of effects.
    async fn stream_info(&self, offset: usize) -> Result<Value, AdminError> {
        let request = json!({ "subjects_filter": "tenant.*.effect.>", "offset": offset });
        let endpoint = format!("STREAM.INFO.{}", self.broker.stream(PlatformStream::WorkflowCommands));
        match self.broker.api(&endpoint, &request).await {
            ApiResponse::Ok(info) => Ok(info),
            ApiResponse::Error(error) => Err(AdminError::unreadable(error.description)),
            ApiResponse::NoResponse => Err(AdminError::unreadable("the broker does not respond")),
        }
    }

    /// Adds the commands with these subjects to the result, if they belong to this partition and to the tenant.
    fn compare_with_ledger<'s>(
        &self,
        subjects: impl Iterator<Item = &'s String>,
        tenant: Option<&TenantId>,
        result: &mut UnknownCommands,
    ) -> Result<(), AdminError> {
        let tenants_here = self.tenants.borrow().clone();
        rows::read(&self.snapshots, |txn: &dyn ReadTxn| {
            for subject in subjects {
                let Some(Route::Effect { tenant: owner, command, .. }) = Route::parse(subject) else {
                    continue;
                };
                let is_wanted = tenant.is_none_or(|tenant| *tenant == owner) && tenants_here.has(&owner);
                if !is_wanted || JobCancellation::has_id(&command) {
                    continue;
                }

                result.stored += 1;
                if txn.get(Table::Effect, &keys::effect(&owner, &command))?.is_none() {
                    result.unknown += 1;
                    if result.subjects.len() < LISTED_MAX {
                        result.subjects.push(subject.clone());
                    }
                }
            }
            Ok(())
        })
    }
}
