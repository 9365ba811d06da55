//! The command line.

mod admin;
mod check;
mod client;
mod demo;
mod serve;
mod show;
mod signals;
mod test_build;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};

use crate::env::log;

/// A replicated, highly available key-value store that speaks the Redis protocol.
#[derive(Debug, Parser)]
#[command(name = "dynamo", version)]
struct Cli {
    #[command(subcommand)]
    verb: Option<Verb>,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run a node. This is the default command.
    Server(ServerArgs),
    /// Validate a configuration file, a stopped node's data, or a backup.
    Check(CheckArgs),
    /// Run a temporary local cluster, with a prompt that cuts links and kills nodes.
    Demo(DemoArgs),
    /// Inspect or change a running cluster. Exit code: 0 healthy, 1 error, 2 degraded.
    Admin(AdminArgs),
}

/// Flags of `dynamo server`.
#[derive(Clone, Debug, Default, Args)]
pub struct ServerArgs {
    /// Path of the configuration file (dynamo.toml).
    #[arg(long)]
    config: Option<PathBuf>,
    /// The client port.
    #[arg(long)]
    port: Option<u16>,
    /// Directory for the commit log and the LSM tree.
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Join the cluster of this node. Give its peer port (by default, its client port + 10000).
    #[arg(long, value_name = "HOST:PORT")]
    seed: Vec<String>,
    /// Create a cluster if the data directory is empty and no seed has one. Use it on the first node only.
    #[arg(long)]
    found: bool,
    /// Override a setting. May be repeated.
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    set: Vec<String>,
    /// Allow RING CUT to cut this node's links, for demonstrations and tests.
    #[arg(long, hide = true)]
    allow_faults: bool,
}

/// Flags of `dynamo check`.
#[derive(Clone, Debug, Args)]
pub struct CheckArgs {
    /// Path of the configuration file (dynamo.toml).
    #[arg(long)]
    config: Option<PathBuf>,
    /// The data directory of a stopped node.
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// The directory of a backup.
    #[arg(long)]
    backup: Option<PathBuf>,
    /// Set damaged data aside and keep the rest.
    #[arg(long, requires = "data_dir")]
    accept_loss: bool,
}

/// Flags of `dynamo demo`.
#[derive(Clone, Debug, Args)]
pub struct DemoArgs {
    /// Number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=16))]
    nodes: u16,
    /// The first node's client port; the others use the following ports. Peer ports are 10000 higher.
    #[arg(long, default_value_t = 7001, value_parser = clap::value_parser!(u16).range(1..=50_000))]
    port: u16,
    /// Use the memory engine. A killed node restarts empty.
    #[arg(long)]
    memory: bool,
    /// Use TLS for clients and between the nodes, with certificates made for this run.
    #[arg(long)]
    tls: bool,
    /// Commands to run instead of a prompt: a file with one per line, or text separated by `;`.
    #[arg(long, value_name = "SCRIPT")]
    exec: Option<String>,
}

/// Flags of `dynamo admin`.
#[derive(Clone, Debug, Args)]
pub struct AdminArgs {
    /// The node's client address, or a URL: `redis[s]://[[USER:]PASSWORD@]HOST[:PORT][/DATABASE]`.
    #[arg(
        long,
        short = 'u',
        value_name = "HOST:PORT",
        default_value = "127.0.0.1:6379"
    )]
    addr: String,
    /// The user to authenticate as. Without it, the default user.
    #[arg(long)]
    user: Option<String>,
    /// The password. Defaults to that of the URL, and then to the environment variable `REDISCLI_AUTH`.
    #[arg(long, short = 'a', visible_alias = "pass")]
    password: Option<String>,
    #[command(flatten)]
    tls: client::TlsArgs,
    /// Print JSON. Put this before the verb, like all other options.
    #[arg(long)]
    json: bool,
    /// Inspect: `status`, `doctor`, `transfers`, `hints`, `aae`, `map`, `owners KEY`, `explain KEY`.
    /// Change: `stage`, `plan`, `commit HASH`, `clear`, `drain NODE`, `undrain NODE`, `lost NODE`, `repair`.
    /// Back up: `backup DIR [node]`, `restore DIR [anew]`. Or send any Redis command: `info`, `config get 'storage.*'`.
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    verb: Vec<String>,
}

/// What verbs that answer and end say besides: that a disk does not answer, or what was set aside.
const TOLD: &str = "warn";

/// Does what the command line says.
pub fn run() -> anyhow::Result<ExitCode> {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(told) => {
            // Nobody may be reading.
            let _ = told.print();
            // Not clap's own code, which is that of an answer that tells of trouble.
            let is_wrong = told.use_stderr();
            return Ok(ExitCode::from(u8::from(is_wrong)));
        }
    };
    match cli.verb {
        None => serve::serve(&cli.server)?,
        Some(Verb::Server(args)) => serve::serve(&serve::merged(cli.server, args))?,
        Some(Verb::Check(args)) => {
            log::start(TOLD);
            check::check(&args)?;
        }
        Some(Verb::Demo(args)) => return demo::demo(&args),
        Some(Verb::Admin(args)) => {
            log::start(TOLD);
            return admin::admin(&args);
        }
    }
    Ok(ExitCode::SUCCESS)
}
