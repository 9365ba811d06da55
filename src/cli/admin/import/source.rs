//! The server that is imported.

use anyhow::{Context as _, ensure};

use super::ImportArgs;
use super::cluster::Cluster;
use super::journal::Position;
use super::replica::{Replica, Start};
use crate::cli::admin::Access;
use crate::cli::admin::progress::note;
use crate::cli::admin::url::Url;
use crate::cli::client::{Client, TlsArgs};
use crate::resp::Value;

/// Keeps the password out of the list of processes.
const PASSWORD_VARIABLE: &str = "SOURCE_REDISCLI_AUTH";

/// A Redis or Valkey server, or another cluster.
pub(super) struct Source {
    address: String,
    access: Access,
    /// The connection for INFO.
    client: Option<Client>,
}

impl Source {
    pub(super) fn new(url: &str, args: &ImportArgs, target: &Cluster<'_>) -> anyhow::Result<Self> {
        let url = Url::parse(url)?;
        let tls = TlsArgs {
            tls: url.is_tls,
            cacert: args.source_cacert.clone(),
            cert: args.source_cert.clone(),
            key: args.source_key.clone(),
            sni: args.source_sni.clone(),
            insecure: args.source_insecure,
            ..TlsArgs::default()
        };
        let mut access = Access::over(tls.connector()?);
        access.user = url.user;
        access.password = url
            .password
            .or_else(|| std::env::var(PASSWORD_VARIABLE).ok());
        let mut source = Self {
            address: url.address,
            access,
            client: None,
        };
        let client = source.connect()?;
        let status = source.client.insert(client).call(&["RING", "STATUS"])?;
        ensure!(
            target.id.is_none() || status.field("cluster") != target.id.as_ref(),
            "the source is the cluster itself"
        );
        if url.database.is_some_and(|database| database != 0) {
            note("the database in the URL is ignored: all databases are copied");
        }
        if source
            .info("cluster", "cluster_enabled")
            .is_ok_and(|it| it == 1)
        {
            note(
                "the source is a node of a Redis Cluster: only the keys of its own slots are copied",
            );
        }
        Ok(source)
    }

    fn connect(&self) -> anyhow::Result<Client> {
        let failed = || format!("cannot connect to the source {}", self.address);
        self.access.connect(&self.address).with_context(failed)
    }

    pub(super) fn snapshot(&self) -> anyhow::Result<Replica> {
        Replica::request_snapshot(self.connect()?)
    }

    pub(super) fn changes(&self, after: Option<&Position>) -> anyhow::Result<(Replica, Start)> {
        let after = after.map(|position| (position.id.as_str(), position.offset));
        Replica::request_changes(self.connect()?, after)
    }

    /// The offset of the server's latest change.
    pub(super) fn offset(&mut self) -> anyhow::Result<u64> {
        let offset = self.info("replication", "master_repl_offset");
        offset.context("cannot read the source's replication offset")
    }

    fn info(&mut self, section: &str, field: &str) -> anyhow::Result<u64> {
        let ask = |mut client: Client| -> anyhow::Result<_> {
            Ok((client.ask(&["INFO", section])?, client))
        };
        // The last connection may have broken since.
        let (reply, client) = match self.client.take().map(ask) {
            Some(Ok(answered)) => answered,
            _ => ask(self.connect()?)?,
        };
        self.client = Some(client);
        let text = match &reply {
            Value::Bulk(text) => String::from_utf8_lossy(text),
            _ => "".into(),
        };
        let mut values = text
            .lines()
            .filter_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        let value = values.next().and_then(|value| value.parse().ok());
        value.with_context(|| format!("INFO has no {field}"))
    }
}
