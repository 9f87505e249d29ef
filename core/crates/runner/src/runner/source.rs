//! Which streams a runner reads: all of them, or those for one half of the work.
//!
//! ```text
//!              AGGREGATE_EVENTS  WORKFLOW_EVENTS  WORKFLOW_COMMANDS
//! combined            ●                ●                 ●
//! sagas               ●                ●                 ○ published
//! effects                              ○ published       ●
//! ```
//!
//! The two halves can be two processes, each with its own store. Then all messages between them pass the NATS server.
//! Only a combined runner can dispatch an effect inside its commit, so only there it is configurable.

use crate::saga::Dispatch;
use cloudlysis_machine::wire::stream::{ConsumerRole, PlatformStream};

/// Which half of the work a runner does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    Combined(Dispatch),
    /// Only sagas. Their effects are messages for another runner.
    Sagas,
    /// Only effects. The results are messages for other runners.
    Effects,
}

impl Mode {
    #[must_use]
    pub const fn sources(self) -> &'static [Source] {
        match self {
            Self::Combined(_) => &Source::ALL,
            Self::Sagas => &[Source::Events, Source::Results],
            Self::Effects => &[Source::Commands],
        }
    }

    /// Whether it calls the services of effects.
    #[must_use]
    pub const fn runs_effects(self) -> bool {
        match self {
            Self::Combined(_) | Self::Effects => true,
            Self::Sagas => false,
        }
    }

    /// How its sagas dispatch effects.
    #[must_use]
    pub const fn dispatch(self) -> Dispatch {
        match self {
            Self::Combined(dispatch) => dispatch,
            Self::Sagas | Self::Effects => Dispatch::Broker,
        }
    }
}

/// A stream that a runner reads.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Source {
    /// The events of aggregates.
    Events,
    /// Other messages for sagas, such as the results of effects, and signals.
    Results,
    /// The effects that sagas request, from `WORKFLOW_COMMANDS`. Commands for aggregates do not come from here.
    Commands,
}

impl Source {
    pub const ALL: [Self; 3] = [Self::Events, Self::Results, Self::Commands];

    /// The stream that it reads.
    #[must_use]
    pub const fn stream(self) -> PlatformStream {
        match self {
            Self::Events => PlatformStream::AggregateEvents,
            Self::Results => PlatformStream::WorkflowEvents,
            Self::Commands => PlatformStream::WorkflowCommands,
        }
    }

    pub(crate) fn of_stream(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|source| source.stream().name() == name)
    }

    pub(crate) const fn role(self) -> ConsumerRole {
        match self {
            Self::Events => ConsumerRole::SagaEvents,
            Self::Results => ConsumerRole::SagaResults,
            Self::Commands => ConsumerRole::EffectCommands,
        }
    }
}
