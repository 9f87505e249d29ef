//! The arguments of `cloudlysis serve`, and their conversion to settings of a node.
//!
//! A flag has the name of its setting. `--set` changes settings that have no flag.

use super::{ApplicationArguments, BrokerArguments};
use clap::{Args, Subcommand};
use cloudlysis_core::wire::id::Name;
use cloudlysis_process::settings::layers::environment;
use cloudlysis_process::settings::{Key, SettingSources};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum Serve {
    /// Run all nodes in one process: on one machine, or on several with the same --broker.
    All(AllFlags),
    /// Run an aggregate node: it receives commands and stores events.
    Aggregate(AggregateFlags),
    /// Run a projection node: it updates views and serves queries.
    Projection(ProjectionFlags),
    /// Run a runner node: it executes sagas, schedules and effects.
    Runner(RunnerFlags),
    /// Run a gateway: it forwards HTTP and gRPC requests to the other nodes.
    Gateway(GatewayFlags),
    /// Run a sink: it keeps tables in PostgreSQL equal to views.
    Sink(SinkFlags),
    /// Run a broker: a NATS server with JetStream.
    Broker(BrokerArguments),
}

/// The options of all nodes.
#[derive(Debug, Args)]
pub struct NodeFlags {
    #[command(flatten)]
    pub application: ApplicationArguments,
    /// Start without a folder, and run the deployed versions of the application with this name.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["app_dir", "vars"], value_parser = Name::parse)]
    pub app: Option<Name>,
    /// File with settings (.toml, .yaml or .json).
    ///
    /// By default, a variable such as RUNNER_CONFIG contains the name of the file.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Change a setting; can be repeated.
    ///
    /// docs/reference/settings.md lists all settings.
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = super::parse_var)]
    pub set: Vec<(String, String)>,
    /// Print all settings with their values and origins, and exit.
    #[arg(long)]
    pub dump_config: bool,
    /// Print the settings as JSON.
    #[arg(long, requires = "dump_config")]
    pub json: bool,
    /// Address on which the node listens.
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Option<String>,
    /// File with the admin token. Nodes require it, and a gateway sends it to them.
    #[arg(long, value_name = "FILE")]
    pub admin_token_file: Option<String>,
}

/// The options of all nodes that have a partition.
#[derive(Debug, Args)]
pub struct PartitionFlags {
    #[command(flatten)]
    pub node: NodeFlags,
    /// Address of the NATS server; JetStream must be enabled.
    #[arg(long, value_name = "URL")]
    pub broker: Option<String>,
    /// File with the JWT and the seed for the NATS server.
    #[arg(long, value_name = "FILE")]
    pub broker_credentials: Option<String>,
    /// File with the CA certificates that verify the NATS server; by default, those of the system.
    #[arg(long, value_name = "FILE")]
    pub broker_ca_file: Option<String>,
    /// File with the client certificate for the NATS server.
    #[arg(long, value_name = "FILE")]
    pub broker_cert_file: Option<String>,
    /// File with the private key of the client certificate.
    #[arg(long, value_name = "FILE")]
    pub broker_key_file: Option<String>,
    /// Begin with the TLS handshake, for a NATS server with `handshake_first`.
    #[arg(long)]
    pub broker_tls_first: bool,
    /// Prefix of inbox subjects, if the NATS server restricts them.
    #[arg(long, value_name = "SUBJECT")]
    pub broker_inbox_prefix: Option<String>,
    /// Data directory of the node.
    #[arg(long, value_name = "FOLDER")]
    pub data: Option<String>,
    /// Create missing streams.
    #[arg(long)]
    pub bootstrap: bool,
    /// Number of replicas of each stream that --bootstrap creates; by default 3 on a cluster, and otherwise 1.
    #[arg(long, value_name = "NUMBER")]
    pub replicas: Option<String>,
    /// Maximum size of the stream of events that --bootstrap creates, in GiB.
    ///
    /// The NATS server reserves this space.
    #[arg(long, value_name = "GIB")]
    pub events_gib: Option<String>,
    /// Maximum size of each workflow stream that --bootstrap creates, in GiB.
    ///
    /// The NATS server reserves this space.
    #[arg(long, value_name = "GIB")]
    pub workflow_gib: Option<String>,
}

#[derive(Debug, Args)]
#[command(
    mut_arg("broker", |flag| flag.help("Addresses of the NATS servers, separated by commas; by default, one runs in this process")),
    mut_arg("listen", |flag| flag.help("Address on which the process listens [default: 127.0.0.1:8080]")),
    mut_arg("bootstrap", |flag| flag.hide(true))
)]
pub struct AllFlags {
    #[command(flatten)]
    pub partition: PartitionFlags,
    /// Grants file: who has which roles for which tenants.
    #[arg(long, value_name = "FILE")]
    pub access: Option<String>,
    /// Directory with one file for each secret of effects and webhooks [default: /run/secrets].
    #[arg(long, value_name = "DIR")]
    pub secrets_dir: Option<String>,
    /// Folder for a backup every day. The newest seven are kept.
    #[arg(long, value_name = "FOLDER")]
    pub backup_to: Option<String>,
    /// With --broker: split the tenants by hash, until there are this many partitions.
    #[arg(long, value_name = "NUMBER")]
    pub partitions: Option<String>,
    /// Size limit in GiB with which the stream of a journal is created.
    #[arg(long, value_name = "GIB")]
    pub journal_gib: Option<String>,
    /// Take over consumers that belong to another data directory.
    #[arg(long)]
    pub adopt: bool,
    /// Accept commands and queries without credentials, also from other machines.
    #[arg(long)]
    pub allow_unauthenticated: bool,
}

#[derive(Debug, Args)]
pub struct AggregateFlags {
    #[command(flatten)]
    pub partition: PartitionFlags,
    /// Accept commands and queries without credentials, also from other machines.
    #[arg(long)]
    pub allow_unauthenticated: bool,
}

#[derive(Debug, Args)]
pub struct ProjectionFlags {
    /// Name of this node, if its partition has several projection nodes.
    #[arg(long, value_name = "NAME")]
    pub replica: Option<String>,
    /// Choose a name for this node, and keep it in the data directory. Then all replicas can have the same flags.
    #[arg(long, conflicts_with = "replica")]
    pub auto_replica: bool,
    #[command(flatten)]
    pub reader: ReaderFlags,
    /// Accept commands and queries without credentials, also from other machines.
    #[arg(long)]
    pub allow_unauthenticated: bool,
}

#[derive(Debug, Args)]
pub struct SinkFlags {
    /// A view that gets a table; can be repeated. By default, the table has the name of the view.
    #[arg(long = "view", value_name = "VIEW[=TABLE]")]
    pub views: Vec<String>,
    /// File with the URL of the database, such as `postgres://user:password@host/database`.
    ///
    /// The variable SINK_POSTGRES__URL can contain the URL instead.
    #[arg(long, value_name = "FILE")]
    pub postgres_url_file: Option<String>,
    /// File with the CA certificates that verify PostgreSQL; by default, those of the system.
    #[arg(long, value_name = "FILE")]
    pub postgres_ca_file: Option<String>,
    /// Schema of the tables [default: public].
    #[arg(long, value_name = "NAME")]
    pub postgres_schema: Option<String>,
    /// Name of this node, if its partition has several sinks [default: postgres].
    #[arg(long, value_name = "NAME")]
    pub replica: Option<String>,
    /// Choose a name for this node, and keep it in the data directory.
    #[arg(long, conflicts_with = "replica")]
    pub auto_replica: bool,
    #[command(flatten)]
    pub reader: ReaderFlags,
}

/// The options of all nodes that consume streams.
#[derive(Debug, Args)]
pub struct ReaderFlags {
    #[command(flatten)]
    pub of_partition: PartitionFlags,
    /// Take over consumers that belong to another data directory.
    #[arg(long)]
    pub adopt: bool,
    /// Number of the node's partition.
    #[arg(long, value_name = "NUMBER")]
    pub partition: Option<String>,
    /// Source of the tenants' partitions: `all`, `bucket`, or a list such as `acme=0,globex=1`.
    ///
    /// `all`: all tenants are in partition 0. `bucket`: `tenant place` has stored the partitions in the bucket
    /// TENANT_PLACEMENT. A projection node also takes `hash:2/4`, for the second quarter of the tenants.
    #[arg(long, value_name = "PLACEMENT")]
    pub placement: Option<String>,
}

#[derive(Debug, Args)]
pub struct RunnerFlags {
    #[command(flatten)]
    pub reader: ReaderFlags,
    /// Address of the gateway that receives the commands of sagas; several are separated by commas.
    #[arg(long, value_name = "URL")]
    pub gateway: Option<String>,
    /// File with the runner's API key for the gateway.
    #[arg(long, value_name = "FILE")]
    pub gateway_key_file: Option<String>,
    /// What the runner executes: `saga`, `effect` or `combined` (both).
    #[arg(long, value_name = "MODE")]
    pub mode: Option<String>,
    /// How effects are dispatched: `commit` (inside the runner's commit) or `broker` (as messages).
    #[arg(long, value_name = "DISPATCH")]
    pub dispatch: Option<String>,
    /// Earlier name of --dispatch.
    #[arg(long, value_name = "DISPATCH", conflicts_with = "dispatch")]
    pub hand_over: Option<String>,
    /// Where the journal is kept: `local`, or `stream`, so that a standby can take over.
    #[arg(long, value_name = "PLACE")]
    pub journal: Option<String>,
    /// Size limit in GiB with which the stream of the journal is created.
    #[arg(long, value_name = "GIB")]
    pub journal_gib: Option<String>,
    /// With --journal stream: split the tenants by hash, until there are this many partitions.
    #[arg(long, value_name = "NUMBER")]
    pub partitions: Option<String>,
    /// Directory with one file for each secret.
    ///
    /// A secret without a file is read from the variable CLOUDLYSIS_SECRETS__NAME.
    #[arg(long, value_name = "DIR")]
    pub secrets_dir: Option<String>,
    /// Accept signals without credentials, also from other machines.
    #[arg(long)]
    pub allow_unauthenticated: bool,
}

#[derive(Debug, Args)]
pub struct GatewayFlags {
    /// The directory with the keys of webhooks, one file for each [default: /run/secrets].
    #[arg(long, value_name = "DIR")]
    pub secrets_dir: Option<String>,
    #[command(flatten)]
    pub node: NodeFlags,
    /// Grants file: who has which roles for which tenants.
    #[arg(long, value_name = "FILE")]
    pub access: Option<String>,
    /// `enforce` (default), or `report`: log what the rules deny, but carry it out.
    #[arg(long, value_name = "MODE")]
    pub access_mode: Option<String>,
    /// Address of the aggregate node; several are separated by commas.
    #[arg(long, value_name = "URL")]
    pub aggregate: Option<String>,
    /// Address of the projection node; with several partitions, all their addresses, separated by commas.
    #[arg(long, value_name = "URL")]
    pub projection: Option<String>,
    /// Address of the runner; with several partitions, all their addresses, separated by commas.
    #[arg(long, value_name = "URL")]
    pub runner: Option<String>,
    /// Accept commands and queries without credentials, also from other machines.
    #[arg(long)]
    pub allow_unauthenticated: bool,
}

/// The name and value of a setting; `None` if its flag is absent.
type Pair = Option<(String, String)>;

fn text(key: Key, value: Option<&String>) -> Pair {
    value.map(|value| (key.name().to_owned(), value.clone()))
}

fn switch(key: Key, on: bool) -> Pair {
    on.then(|| (key.name().to_owned(), true.to_string()))
}

/// The flags of one kind of node.
pub trait Flags {
    fn node(&self) -> &NodeFlags;

    /// The settings that have their own flags.
    fn pairs(&self) -> Vec<Pair>;

    /// All sources of settings: the file, the environment and the flags.
    fn sources(&self) -> SettingSources {
        let node = self.node();

        // The last value applies, so a setting's own flag overrides `--set`.
        let flags = node.set.iter().cloned().chain(self.pairs().into_iter().flatten());
        SettingSources { file: node.config.clone(), env: environment(), flags: flags.collect() }
    }
}

impl Flags for NodeFlags {
    fn node(&self) -> &NodeFlags {
        self
    }

    fn pairs(&self) -> Vec<Pair> {
        vec![
            text(Key::Listen, self.listen.as_ref()),
            text(Key::AdminTokenFile, self.admin_token_file.as_ref()),
        ]
    }
}

impl Flags for PartitionFlags {
    fn node(&self) -> &NodeFlags {
        &self.node
    }

    fn pairs(&self) -> Vec<Pair> {
        let pairs = [
            text(Key::Broker, self.broker.as_ref()),
            text(Key::BrokerCredentials, self.broker_credentials.as_ref()),
            text(Key::BrokerCaFile, self.broker_ca_file.as_ref()),
            text(Key::BrokerCertFile, self.broker_cert_file.as_ref()),
            text(Key::BrokerKeyFile, self.broker_key_file.as_ref()),
            switch(Key::BrokerTlsFirst, self.broker_tls_first),
            text(Key::BrokerInboxPrefix, self.broker_inbox_prefix.as_ref()),
            text(Key::Data, self.data.as_ref()),
            switch(Key::Bootstrap, self.bootstrap),
            text(Key::Replicas, self.replicas.as_ref()),
            text(Key::EventsGib, self.events_gib.as_ref()),
            text(Key::WorkflowGib, self.workflow_gib.as_ref()),
        ];
        self.node.pairs().into_iter().chain(pairs).collect()
    }
}

impl Flags for ReaderFlags {
    fn node(&self) -> &NodeFlags {
        self.of_partition.node()
    }

    fn pairs(&self) -> Vec<Pair> {
        let pairs = [
            switch(Key::Adopt, self.adopt),
            text(Key::Partition, self.partition.as_ref()),
            text(Key::Placement, self.placement.as_ref()),
        ];
        self.of_partition.pairs().into_iter().chain(pairs).collect()
    }
}

impl Flags for AllFlags {
    fn node(&self) -> &NodeFlags {
        self.partition.node()
    }

    fn pairs(&self) -> Vec<Pair> {
        let pairs = [
            text(Key::AccessFile, self.access.as_ref()),
            text(Key::SecretsDir, self.secrets_dir.as_ref()),
            text(Key::BackupTo, self.backup_to.as_ref()),
            text(Key::Partitions, self.partitions.as_ref()),
            text(Key::JournalGib, self.journal_gib.as_ref()),
            switch(Key::Adopt, self.adopt),
            switch(Key::AllowUnauthenticated, self.allow_unauthenticated),
        ];
        self.partition.pairs().into_iter().chain(pairs).collect()
    }
}

impl Flags for AggregateFlags {
    fn node(&self) -> &NodeFlags {
        self.partition.node()
    }

    fn pairs(&self) -> Vec<Pair> {
        let allow_unauthenticated = switch(Key::AllowUnauthenticated, self.allow_unauthenticated);
        self.partition.pairs().into_iter().chain([allow_unauthenticated]).collect()
    }
}

impl Flags for ProjectionFlags {
    fn node(&self) -> &NodeFlags {
        self.reader.node()
    }

    fn pairs(&self) -> Vec<Pair> {
        let allow_unauthenticated = switch(Key::AllowUnauthenticated, self.allow_unauthenticated);
        self.reader
            .pairs()
            .into_iter()
            .chain([
                allow_unauthenticated,
                text(Key::Replica, self.replica.as_ref()),
                switch(Key::AutoReplica, self.auto_replica),
            ])
            .collect()
    }
}

impl Flags for SinkFlags {
    fn node(&self) -> &NodeFlags {
        self.reader.node()
    }

    fn pairs(&self) -> Vec<Pair> {
        let views = (!self.views.is_empty()).then(|| self.views.join(","));
        let pairs = [
            text(Key::PostgresViews, views.as_ref()),
            text(Key::PostgresUrlFile, self.postgres_url_file.as_ref()),
            text(Key::PostgresCaFile, self.postgres_ca_file.as_ref()),
            text(Key::PostgresSchema, self.postgres_schema.as_ref()),
            text(Key::Replica, self.replica.as_ref()),
            switch(Key::AutoReplica, self.auto_replica),
        ];
        self.reader.pairs().into_iter().chain(pairs).collect()
    }
}

impl Flags for RunnerFlags {
    fn node(&self) -> &NodeFlags {
        self.reader.node()
    }

    fn pairs(&self) -> Vec<Pair> {
        let pairs = [
            text(Key::Gateway, self.gateway.as_ref()),
            text(Key::GatewayKeyFile, self.gateway_key_file.as_ref()),
            text(Key::Mode, self.mode.as_ref()),
            text(Key::Dispatch, self.dispatch.as_ref().or(self.hand_over.as_ref())),
            text(Key::Journal, self.journal.as_ref()),
            text(Key::JournalGib, self.journal_gib.as_ref()),
            text(Key::Partitions, self.partitions.as_ref()),
            text(Key::SecretsDir, self.secrets_dir.as_ref()),
            switch(Key::AllowUnauthenticated, self.allow_unauthenticated),
        ];
        self.reader.pairs().into_iter().chain(pairs).collect()
    }
}

impl Flags for GatewayFlags {
    fn node(&self) -> &NodeFlags {
        &self.node
    }

    fn pairs(&self) -> Vec<Pair> {
        let pairs = [
            text(Key::AccessFile, self.access.as_ref()),
            text(Key::AccessMode, self.access_mode.as_ref()),
            text(Key::Aggregate, self.aggregate.as_ref()),
            text(Key::Projection, self.projection.as_ref()),
            text(Key::Runner, self.runner.as_ref()),
            text(Key::SecretsDir, self.secrets_dir.as_ref()),
            switch(Key::AllowUnauthenticated, self.allow_unauthenticated),
        ];
        self.node.pairs().into_iter().chain(pairs).collect()
    }
}
