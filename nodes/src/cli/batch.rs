//! The arguments of `cloudlysis batch`.

use super::saga_filter::one_of;
use super::{NodeArguments, Outcome, SagaFilterArguments};
use clap::{Args, Subcommand, ValueEnum};
use cloudlysis_core::batch::{BatchId, ItemOutcome};

const OUTCOMES: [&str; 4] = ["done", "unchanged", "skipped", "refused"];

#[derive(Debug, Subcommand)]
pub enum Batch {
    /// Migrate instances to the current manifest of their saga.
    Migrate(InstanceBatch),
    /// Let stuck instances react again to their failure, by the current manifest, as `saga retry` does.
    RetryStuck(InstanceBatch),
    /// Cancel instances and compensate their steps.
    Cancel(InstanceBatch),
    /// End instances without compensation.
    Kill(InstanceBatch),
    /// Restart finished instances with their first event, or from a step.
    Restart {
        #[command(flatten)]
        step: RestartStep,
        #[command(flatten)]
        batch: InstanceBatch,
    },
    /// Pause instances.
    Pause(InstanceBatch),
    /// Resume paused instances, or those that a recovery holds.
    Resume(InstanceBatch),
    /// Send a signal to instances.
    Signal {
        /// Name of the signal: `hurry` for `signal.hurry` in the manifest.
        signal: String,
        /// Payload of the signal, as JSON.
        #[arg(long)]
        payload: Option<String>,
        #[command(flatten)]
        batch: InstanceBatch,
    },
    /// Retry effects now: parked ones, and those that wait for their next attempt.
    ///
    /// An open circuit breaker lets a call through at once.
    Retry {
        /// Also retry effects with `delivery: at_most_once` that may already have been carried out, and those after a read in a recovery.
        #[arg(long)]
        may_repeat: bool,
        #[command(flatten)]
        batch: EffectBatch,
    },
    /// Set the outcome of effects that are not settled.
    Settle {
        /// Outcome of the effects.
        #[arg(value_enum)]
        outcome: Outcome,
        /// Result that each saga receives instead of a response of the service, as JSON; by default, `{}`.
        #[arg(long)]
        payload: Option<String>,
        #[command(flatten)]
        batch: EffectBatch,
    },
    /// List batches.
    Ls {
        #[command(flatten)]
        node: NodeArguments,
    },
    /// Show the progress of a batch, and examples of items that were not changed.
    Show {
        #[command(flatten)]
        batch: NamedBatch,
        /// Wait until the batch has ended. The exit code is 1 if it was stopped, or if items were refused.
        #[arg(long)]
        wait: bool,
    },
    /// List the items of a batch, with their results.
    Items {
        #[command(flatten)]
        batch: NamedBatch,
        /// List only items with this outcome.
        #[arg(long, value_parser = one_of::<ItemOutcome>(OUTCOMES))]
        outcome: Option<ItemOutcome>,
    },
    /// Stop a batch.
    ///
    /// The items that it has processed stay changed.
    Stop {
        #[command(flatten)]
        batch: NamedBatch,
        /// Reason for the operation; it is stored and logged.
        #[arg(long)]
        reason: Option<String>,
    },
}

#[derive(Debug, Args)]
pub struct NamedBatch {
    #[command(flatten)]
    pub node: NodeArguments,
    /// Id of the batch.
    #[arg(value_parser = BatchId::parse)]
    pub id: BatchId,
}

/// The options of all commands that start a batch.
#[derive(Debug, Args)]
pub struct BatchOptions {
    #[command(flatten)]
    pub node: NodeArguments,
    /// Select everything, without a filter.
    #[arg(long)]
    pub all: bool,
    /// Select the items of an earlier batch, such as a dry run.
    #[arg(long, value_name = "ID")]
    pub from_batch: Option<String>,
    /// Start a batch for each tenant that has matching items.
    #[arg(long, conflicts_with_all = ["tenant", "ids"])]
    pub all_tenants: bool,
    /// Reason for the operation; it is stored and logged. Required without --dry-run.
    #[arg(long, required_unless_present = "dry_run")]
    pub reason: Option<String>,
    /// Show what would happen to the items, and change none.
    #[arg(long)]
    pub dry_run: bool,
    /// Most items in a second; by default, 500. A dry run is faster.
    #[arg(long, value_name = "N")]
    pub per_second: Option<u32>,
    /// Do not wait for the end of the batch.
    #[arg(long)]
    pub detach: bool,
    /// Idempotency key: commands with the same key start one batch.
    #[arg(long)]
    pub key: Option<String>,
}

#[derive(Debug, Args)]
pub struct InstanceBatch {
    /// Ids of instances of the saga in --saga, instead of a filter.
    #[arg(requires = "saga")]
    pub ids: Vec<String>,
    #[command(flatten)]
    pub filter: SagaFilterArguments,
    #[command(flatten)]
    pub options: BatchOptions,
}

#[derive(Debug, Args)]
pub struct EffectBatch {
    /// Command ids of effects, instead of a filter.
    #[arg(conflicts_with_all = ["effect", "stage"])]
    pub ids: Vec<String>,
    /// Only effects with this name.
    #[arg(long)]
    pub effect: Option<String>,
    /// Only effects in this stage.
    #[arg(long, value_enum)]
    pub stage: Option<UnsettledStage>,
    #[command(flatten)]
    pub options: BatchOptions,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum UnsettledStage {
    /// The service is called, or will be called.
    Open,
    /// It is parked.
    Parked,
}

/// Where a restart begins.
#[derive(Debug, Default, Args)]
pub struct RestartStep {
    /// Keep the earlier results, and restart from the last request of this step. `think:30` is its 30th request.
    #[arg(long, value_name = "STEP")]
    pub from: Option<String>,
    /// Restart although these may be done twice or left out. `--dry-run` lists the names.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', requires = "from")]
    pub despite: Vec<String>,
}
