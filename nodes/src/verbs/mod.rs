//! The verbs of the program `cloudlysis`.

mod access;
mod aggregate;
mod audit;
mod backup;
mod batch;
mod bench;
mod bench_cost;
mod bench_nodes;
mod bench_saga;
mod checksum;
mod clock;
mod command;
mod completions;
mod deploy;
mod dev;
mod dlq;
mod doctor;
mod effect;
mod erase;
mod erasure;
mod error;
mod event;
mod export;
mod generate;
mod graph;
mod health;
mod import;
mod installation;
mod member;
mod move_views;
mod new;
mod node_verbs;
mod openapi;
mod output;
mod partition;
mod query;
mod redrive;
mod request;
mod response;
mod saga;
mod saga_history;
mod saga_list;
mod saga_why;
mod schedule;
mod schema;
mod serve;
mod services;
mod setup;
mod simulate;
mod store;
mod stream;
mod tenant;
mod test;
mod validate;
mod view;

pub use error::VerbError;

use crate::cli::{AccessVerb, Cli, Serve, Verb, overrides_of_environment};
use error::exit;
use futures_util::future::LocalBoxFuture;
use output::{print, print_error, progress};
use std::process::ExitCode;

/// Runs a verb, prints its error, and returns the exit code.
pub async fn run(cli: Cli) -> ExitCode {
    let spans = cloudlysis_process::telemetry::start(cli.log_format, service_name(&cli.verb).as_deref());
    let result = dispatch(cli.verb).await;
    spans.end().await;

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let is_already_printed = matches!(error, VerbError::Denied | VerbError::Reported);
            if !is_already_printed {
                print_error(&error);
            }
            ExitCode::from(error.exit_code())
        }
    }
}

async fn dispatch(verb: Verb) -> Result<(), VerbError> {
    match verb {
        Verb::New(arguments) => new::run(&arguments).map_err(VerbError::from),
        Verb::Dev(arguments) => boxed(|| dev::run(arguments)).await,
        Verb::Clock(verb) => boxed(|| clock::run(verb)).await,
        Verb::Lsp { .. } => cloudlysis_lsp::run(overrides_of_environment())
            .map_err(|source| VerbError::System { what: "the language server", source }),
        Verb::Validate(arguments) => boxed(|| validate::run(&arguments)).await,
        Verb::Test(arguments) => boxed(|| test::run(&arguments)).await,
        Verb::Simulate(arguments) => simulate::run(&arguments).map_err(VerbError::from),
        Verb::Generate(arguments) => generate::run(&arguments),
        Verb::Openapi(arguments) => openapi::run(&arguments),
        Verb::Graph(arguments) => graph::run(&arguments),
        Verb::Schema(arguments) => {
            schema::run(&arguments);
            Ok(())
        }
        Verb::Access(AccessVerb::Check(arguments)) => access::check(&arguments),
        Verb::Key(verb) => access::key(verb),
        Verb::Setup(arguments) => setup::run(&arguments),
        Verb::Serve(node) => boxed(|| serve::run(*node)).await,
        Verb::Plan(arguments) => boxed(|| deploy::plan(arguments)).await,
        Verb::Deploy(arguments) => boxed(|| deploy::deploy(arguments)).await,
        Verb::Rollback(arguments) => boxed(|| deploy::rollback(arguments)).await,
        Verb::Versions { node, limit } => boxed(|| deploy::versions::list(&node, limit.get())).await,
        Verb::Command(arguments) if arguments.import.from.is_some() => boxed(|| import::run(arguments)).await,
        Verb::Command(arguments) => boxed(|| command::run(arguments)).await,
        Verb::Query(arguments) => boxed(|| query::run(arguments)).await,
        Verb::Event(verb) => boxed(|| event::run(verb)).await,
        Verb::Saga(verb) => boxed(|| saga::run(verb)).await,
        Verb::Schedule(verb) => boxed(|| schedule::run(verb)).await,
        Verb::Effect(verb) => boxed(|| effect::run(verb)).await,
        Verb::Batch(verb) => boxed(|| batch::run(*verb)).await,
        Verb::View(verb) => boxed(|| view::run(verb)).await,
        Verb::Aggregate(verb) => boxed(|| aggregate::run(verb)).await,
        Verb::Erasure(verb) => boxed(|| erasure::run(verb)).await,
        Verb::Tenant(verb) => boxed(|| tenant::run(verb)).await,
        Verb::Dlq(verb) => boxed(|| dlq::run(verb)).await,
        Verb::Node(verb) => boxed(|| node_verbs::run(verb)).await,
        Verb::Member(verb) => boxed(|| member::run(verb)).await,
        Verb::Partition(verb) => boxed(|| partition::run(verb)).await,
        Verb::Stream(verb) => boxed(|| stream::run(verb)).await,
        Verb::Store(verb) => store::run(&verb),
        Verb::Audit(verb) => boxed(|| audit::run(verb)).await,
        Verb::Doctor(arguments) => boxed(|| doctor::run(arguments)).await,
        Verb::Health(arguments) => boxed(|| health::run(&arguments)).await,
        Verb::Backup(arguments) => boxed(|| backup::run(arguments)).await,
        Verb::Restore(arguments) => boxed(|| backup::restore::run(arguments)).await,
        Verb::Man { to } => completions::man_pages(&to),
        Verb::Bench(verb) => boxed(|| bench::run(verb)).await,
        Verb::Completions(arguments) => completions::run(&arguments),
    }
}

/// Creates the future of a verb on the heap. Otherwise [`dispatch`] would contain the code and the state of all
/// verbs.
#[inline(never)]
fn boxed<'f, F>(start: impl FnOnce() -> F) -> LocalBoxFuture<'f, Result<(), VerbError>>
where
    F: Future<Output = Result<(), VerbError>> + 'f,
{
    Box::pin(start())
}

/// The service name in trace spans; `None` for verbs without spans.
fn service_name(verb: &Verb) -> Option<String> {
    let node = match verb {
        Verb::Dev(_) => "dev",
        Verb::Serve(serve) => match **serve {
            Serve::All(_) => "all",
            Serve::Aggregate(_) => "aggregate",
            Serve::Projection(_) => "projection",
            Serve::Sink(_) => "sink",
            Serve::Runner(_) => "runner",
            Serve::Gateway(_) => "gateway",
            Serve::Broker(_) => return None,
        },
        Verb::Validate(_)
        | Verb::Clock(_)
        | Verb::Lsp { .. }
        | Verb::Access(_)
        | Verb::Key(_)
        | Verb::Setup(_)
        | Verb::Plan(_)
        | Verb::Deploy(_)
        | Verb::Rollback(_)
        | Verb::Versions { .. }
        | Verb::Command(_)
        | Verb::Query(_)
        | Verb::Event(_)
        | Verb::Erasure(_)
        | Verb::Test(_)
        | Verb::Simulate(_)
        | Verb::Openapi(_)
        | Verb::Generate(_)
        | Verb::New(_)
        | Verb::Graph(_)
        | Verb::Schema(_)
        | Verb::Saga(_)
        | Verb::Schedule(_)
        | Verb::Effect(_)
        | Verb::Batch(_)
        | Verb::Aggregate(_)
        | Verb::View(_)
        | Verb::Tenant(_)
        | Verb::Dlq(_)
        | Verb::Node(_)
        | Verb::Member(_)
        | Verb::Partition(_)
        | Verb::Stream(_)
        | Verb::Store(_)
        | Verb::Audit(_)
        | Verb::Doctor(_)
        | Verb::Health(_)
        | Verb::Backup(_)
        | Verb::Restore(_)
        | Verb::Man { .. }
        | Verb::Bench(_)
        | Verb::Completions(_) => return None,
    };
    Some(format!("cloudlysis-{node}"))
}
