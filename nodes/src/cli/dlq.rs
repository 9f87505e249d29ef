//! The arguments of `cloudlysis dlq`.

use super::{NodeArguments, ReasonArgument};
use clap::{Args, Subcommand, ValueEnum};
use std::path::PathBuf;

/// A kind of node that stores dead letters.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum DlqNode {
    /// Dead letters of sagas and effects.
    Runner,
    /// Dead letters of views.
    Projection,
}

impl DlqNode {
    /// The name in URL paths.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Runner => "runner",
            Self::Projection => "projection",
        }
    }
}

#[derive(Debug, Subcommand)]
pub enum Dlq {
    /// List blocked keys.
    ///
    /// The first message of a blocked key could not be applied. Later messages of the key are stored behind it.
    Ls {
        #[command(flatten)]
        node: NodeArguments,
        /// List only dead letters of this kind of node.
        #[arg(long, value_enum)]
        of: Option<DlqNode>,
        /// List only keys of this group, as `dlq groups` prints it.
        #[arg(long)]
        group: Option<String>,
    },
    /// List groups of dead letters with the same cause, for all tenants.
    Groups {
        #[command(flatten)]
        node: NodeArguments,
        /// List only dead letters of this kind of node.
        #[arg(long, value_enum)]
        of: Option<DlqNode>,
    },
    /// Show the messages of a blocked key.
    Show {
        #[command(flatten)]
        node: NodeArguments,
        /// List only dead letters of this kind of node.
        #[arg(long, value_enum)]
        of: Option<DlqNode>,
        /// Blocked key, as `dlq ls` prints it.
        key: String,
    },
    /// Select blocked keys, to replay or discard their messages together.
    ///
    /// Keys that are blocked later are not added to the selection.
    Select {
        #[command(flatten)]
        node: NodeArguments,
        /// Kind of node with the dead letters; by default, the one with the given key, or the runner.
        #[arg(long, value_enum)]
        of: Option<DlqNode>,
        #[command(flatten)]
        keys: KeyArguments,
        #[command(flatten)]
        because: ReasonArgument,
    },
    /// List selections and their progress.
    Selections {
        #[command(flatten)]
        node: NodeArguments,
        /// Kind of node with the dead letters; by default, the one with the given key, or the runner.
        #[arg(long, value_enum)]
        of: Option<DlqNode>,
    },
    /// Replay dead letters in order.
    ///
    /// If a message cannot be applied, its key stays blocked, with all its messages.
    #[command(override_usage = "cloudlysis dlq replay <SELECTION> [OPTIONS]\n       \
                                cloudlysis dlq replay <--group ID|--key KEY|--all> --reason <REASON> [OPTIONS]")]
    Replay {
        #[command(flatten)]
        node: NodeArguments,
        /// Kind of node with the dead letters; by default, the one with the given key, or the runner.
        #[arg(long, value_enum)]
        of: Option<DlqNode>,
        #[command(flatten)]
        what: SelectionArguments,
        /// Maximum number of messages in one second, from 1 to 1000.
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
        per_second: u32,
        /// First migrate the saga instances to the current manifest.
        ///
        /// Use it after you have corrected a program of the saga.
        #[arg(long)]
        migrate: bool,
    },
    /// Discard dead letters.
    ///
    /// A view then lacks a discarded event, but its queries no longer say that it is incomplete.
    ///
    /// If a discarded message is the refusal of a compensation step, the step counts as done by hand. The response lists the
    /// first of these steps.
    #[command(override_usage = "cloudlysis dlq discard <SELECTION> [OPTIONS]\n       \
                                cloudlysis dlq discard <--group ID|--key KEY|--all> --reason <REASON> [OPTIONS]")]
    Discard {
        #[command(flatten)]
        node: NodeArguments,
        /// Kind of node with the dead letters; by default, the one with the given key, or the runner.
        #[arg(long, value_enum)]
        of: Option<DlqNode>,
        #[command(flatten)]
        what: SelectionArguments,
    },
    /// Discard all dead letters of a node.
    ///
    /// Without --tenant, the dead letters of all tenants are discarded. Without --yes, they are only listed.
    Purge {
        #[command(flatten)]
        node: NodeArguments,
        /// Kind of node with the dead letters; by default, the one with the given key, or the runner.
        #[arg(long, value_enum)]
        of: Option<DlqNode>,
        /// Confirm that the dead letters are discarded; it cannot be undone.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        because: ReasonArgument,
    },
    /// End a selection.
    ///
    /// Its keys that were not processed yet stay blocked, and can be selected again.
    Unselect {
        #[command(flatten)]
        node: NodeArguments,
        /// Kind of node with the dead letters; by default, the one with the given key, or the runner.
        #[arg(long, value_enum)]
        of: Option<DlqNode>,
        /// Id of the selection.
        selection: String,
    },
    /// Discard the first message of a blocked key.
    ///
    /// The later messages can be replayed afterwards.
    Skip {
        #[command(flatten)]
        node: NodeArguments,
        /// Kind of node with the dead letters; by default, the one with the given key, or the runner.
        #[arg(long, value_enum)]
        of: Option<DlqNode>,
        /// Blocked key, as `dlq ls` prints it.
        key: String,
        /// Position of the message, as `dlq show` prints it.
        ///
        /// It makes the command safe to repeat: only this message is discarded.
        #[arg(long)]
        position: u64,
        #[command(flatten)]
        because: ReasonArgument,
    },
    /// Replace the body of a dead letter.
    Edit {
        #[command(flatten)]
        node: NodeArguments,
        /// Kind of node with the dead letters; by default, the one with the given key, or the runner.
        #[arg(long, value_enum)]
        of: Option<DlqNode>,
        /// Blocked key, as `dlq ls` prints it.
        key: String,
        /// Position of the message, as `dlq show` prints it.
        #[arg(long)]
        position: u64,
        /// File with the new body; `-` is standard input.
        #[arg(long)]
        payload: PathBuf,
        #[command(flatten)]
        because: ReasonArgument,
    },
}

/// The selected blocked keys.
#[derive(Clone, Debug, Args)]
#[group(multiple = false)]
pub struct KeyArguments {
    /// Select the keys of this group, as `dlq groups` prints it.
    #[arg(long)]
    pub group: Option<String>,
    /// Select this key.
    #[arg(long)]
    pub key: Option<String>,
    /// Select all keys.
    #[arg(long)]
    pub all: bool,
}

/// An existing selection, or the blocked keys for a new one.
#[derive(Clone, Debug, Args)]
pub struct SelectionArguments {
    /// Id of a selection; without it, --group, --key or --all creates one.
    #[arg(conflicts_with_all = ["group", "key", "all", "reason"], required_unless_present_any = ["group", "key", "all"])]
    pub selection: Option<String>,
    #[command(flatten)]
    pub keys: KeyArguments,
    /// Reason for the operation; it is stored with the new selection and logged.
    #[arg(long, required_unless_present = "selection")]
    pub reason: Option<String>,
    /// Do not wait for the end; `dlq selections` prints the progress.
    #[arg(long)]
    pub detach: bool,
}
