//! The arguments of `cloudlysis effect`.

use super::{NodeArguments, ReasonArgument};
use clap::{Args, Subcommand, ValueEnum};
use cloudlysis_core::wire::envelope::EffectOutcome;

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Stage {
    /// It is not settled: the service is called, or will be called.
    Open,
    /// It is parked.
    Parked,
    /// It succeeded or failed.
    Settled,
}

#[derive(Debug, Subcommand)]
pub enum Effect {
    /// List effects.
    Ls {
        #[command(flatten)]
        node: NodeArguments,
        /// List only effects with this name.
        #[arg(long)]
        effect: Option<String>,
        /// List only effects in this stage.
        #[arg(long, value_enum)]
        stage: Option<Stage>,
    },
    /// Show an effect.
    Show {
        #[command(flatten)]
        node: NodeArguments,
        /// Command id of the effect.
        id: String,
    },
    /// Retry parked effects.
    ///
    /// The idempotency key stays the same; attempts and time limits start again. The command prints a warning if the service
    /// may have forgotten the key, or if no saga waits for the effect any more.
    Retry {
        #[command(flatten)]
        node: NodeArguments,
        #[command(flatten)]
        which: RetriedEffects,
        /// Also retry effects with `delivery: at_most_once` that may already have been carried out, and those after a read in a recovery.
        #[arg(long)]
        may_repeat: bool,
        #[command(flatten)]
        because: ReasonArgument,
    },
    /// Give an effect the definition of the active version.
    ///
    /// A call in doubt and a job keep the definition with which they began. Afterwards the service can get another request under
    /// the same idempotency key.
    Migrate {
        #[command(flatten)]
        node: NodeArguments,
        /// Command id of the effect.
        id: String,
        /// Migrate although the current definition reads the payload of an earlier version in another way.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        because: ReasonArgument,
    },
    /// Set the outcome of an effect that is not settled.
    ///
    /// This is not possible while a call of the effect is in flight.
    Settle {
        #[command(flatten)]
        node: NodeArguments,
        /// Command id of the effect.
        id: String,
        /// Outcome of the effect.
        #[arg(value_enum)]
        outcome: Outcome,
        /// Result that the saga receives instead of a response of the service, as JSON; by default, `{}`.
        #[arg(long)]
        payload: Option<String>,
        #[command(flatten)]
        because: ReasonArgument,
    },
}

#[derive(Debug, Args)]
pub struct RetriedEffects {
    /// Command ids of the effects.
    #[arg(required_unless_present = "parked", conflicts_with = "parked")]
    pub ids: Vec<String>,
    /// Retry all parked effects.
    ///
    /// Without --tenant, the effects of all tenants are included.
    #[arg(long)]
    pub parked: bool,
    /// With --parked: retry only effects with this name.
    #[arg(long, requires = "parked")]
    pub effect: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Outcome {
    /// It was carried out.
    Succeeded,
    /// It was not carried out, and will not be.
    Failed,
}

impl From<Outcome> for EffectOutcome {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Succeeded => Self::Succeeded,
            Outcome::Failed => Self::Failed,
        }
    }
}
