//! The server that is imported.

use anyhow::{Context as _, bail, ensure};

use super::cluster::{Cluster, Link};
use super::indexes::{self, Listing};
use super::journal::Position;
use super::load::Loader;
use super::replica::{Refused, Replica, Start};
use super::shards::{Shards, ensure_settled};
use super::translate::Translator;
use super::{ImportArgs, Report, scan};
use crate::cli::admin::Access;
use crate::cli::admin::documents::has_json;
use crate::cli::admin::old_server::Profile;
use crate::cli::admin::progress::note;
use crate::cli::admin::url::Url;
use crate::cli::client::{Client, TlsArgs};
use crate::resp::Value;

/// A Redis or Valkey server, or another cluster.
pub(super) struct Source {
    address: String,
    access: Access,
    /// The connection for INFO.
    client: Option<Client>,
    /// `None`: only the server at `address` is copied.
    shards: Option<Shards>,
    /// Why other shards are left out, although the operator has not asked for that.
    why_one_shard: Option<&'static str>,
    /// Another dynamo cluster. Each of its nodes exports all keys, but its INFO counts only its own.
    is_dynamo: bool,
    pub(super) has_json: bool,
    has_search: bool,
}

impl Source {
    pub(super) fn new(url: &str, args: &ImportArgs, target: &Cluster<'_>) -> anyhow::Result<Self> {
        let url = Url::parse(url)?;
        let tls = TlsArgs {
            cacert: args.source_cacert.clone(),
            cert: args.source_cert.clone(),
            key: args.source_key.clone(),
            sni: args.source_sni.clone(),
            insecure: args.source_insecure,
            ..TlsArgs::default()
        };
        let access = Access::for_source(&url, tls)?;
        let mut source = Self {
            address: url.address,
            access,
            client: None,
            shards: None,
            why_one_shard: None,
            is_dynamo: false,
            has_json: false,
            has_search: false,
        };
        let mut client = source.connect()?;
        let status = client.call(&["RING", "STATUS"])?;
        ensure!(
            target.id.is_none() || status.field("cluster") != target.id.as_ref(),
            "the source is the cluster itself"
        );
        if url.database.is_some_and(|database| database != 0) {
            note("the database in the URL is ignored: all databases are copied");
        }
        for difference in Profile::read(&mut client)?.missing_from(&target.profile, "cluster") {
            note(&format!(
                "an import copies no users or settings: {difference}"
            ));
        }
        source.has_json = has_json(&mut client)?;
        source.has_search = indexes::may_exist(&mut client)?;
        // Every user may send HELLO, but Redis has it only since 6.0.
        let hello = client.call(&["HELLO", "3"])?;
        let says =
            |field: &str, value: &str| hello.field(field).is_some_and(|it| it.plain() == value);
        source.is_dynamo = status.field("cluster").is_some() || says("server", "dynamo");
        ensure!(
            !(source.is_dynamo && args.scan),
            "a dynamo cluster is copied without --scan"
        );
        if !target.capacity.limits.is_empty() {
            source.warn_unless_it_fits(target);
        }
        let is_sharded = says("mode", "cluster")
            || source
                .info("cluster", "cluster_enabled")
                .is_ok_and(|it| it == 1);
        if is_sharded && !source.is_dynamo && !args.one_shard {
            if matches!(client.call(&["CLUSTER", "SLOTS"])?, Value::Error(_)) {
                source.why_one_shard = Some(
                    "the source refuses CLUSTER SLOTS, so only the keys of its own slots are copied; give the user \
                     +cluster|slots +cluster|nodes, or add --one-shard",
                );
            } else {
                let shards = Shards::of(&mut client, &source.address)?;
                source.why_one_shard = (args.follow && shards.primaries().len() > 1).then_some(
                    "--follow copies only one node, with the keys of its own slots; stop the writers and import \
                     without --follow, or add --one-shard",
                );
                source.shards = Some(shards);
            }
        }
        Ok(source)
    }

    /// A managed server may not tell its size.
    fn warn_unless_it_fits(&mut self, target: &Cluster<'_>) {
        if self.is_dynamo {
            if let Ok(bytes) = self.info("dynamo", "stored_bytes") {
                target.capacity.warn_unless_it_holds(bytes, 1);
            }
        } else if let Ok(bytes) = self.info("memory", "used_memory_dataset") {
            target.warn_unless_it_holds(bytes);
        }
    }

    pub(super) fn report_missing_shards(&self, report: &mut Report) {
        if let Some(why) = self.why_one_shard {
            report.skip("the other shards of the Redis Cluster", why);
        }
    }

    fn connect(&self) -> anyhow::Result<Client> {
        self.connect_to(&self.address)
    }

    fn connect_to(&self, address: &str) -> anyhow::Result<Client> {
        let failed = || format!("cannot connect to the source {address}");
        self.access.connect(address).with_context(failed)
    }

    /// Copies the server, or each shard of its cluster.
    pub(super) fn copy(&self, must_scan: bool, loader: &mut Loader<'_, '_>) -> anyhow::Result<()> {
        let Some(shards) = &self.shards else {
            self.report_missing_shards(loader.report());
            return self.copy_server(&self.address, must_scan, loader);
        };
        let primaries = shards.primaries();
        ensure!(
            !primaries.is_empty(),
            "the source is a Redis Cluster without slots"
        );
        self.ensure_unchanged(shards)?;
        for (index, address) in primaries.iter().enumerate() {
            note(&format!(
                "copying shard {} of {}: {address}",
                index + 1,
                primaries.len()
            ));
            let copied = self.copy_server(address, must_scan, loader);
            copied.with_context(|| format!("the shard {address}"))?;
        }
        if let count @ 1.. = shards.slots_without_primary() {
            loader.report().skip(
                &format!("{count} slots"),
                "the source has no primary for them",
            );
        }
        self.ensure_unchanged(shards)
    }

    /// Fails unless every primary answers, and no slot has moved or is moving.
    fn ensure_unchanged(&self, shards: &Shards) -> anyhow::Result<()> {
        for address in shards.primaries() {
            ensure_settled(&mut self.connect_to(address)?)
                .with_context(|| format!("the shard {address}"))?;
        }
        ensure!(
            Shards::of(&mut self.connect()?, &self.address)? == *shards,
            "slots of the source have moved, so keys may be missing; run the import again"
        );
        Ok(())
    }

    fn copy_server(
        &self,
        address: &str,
        must_scan: bool,
        loader: &mut Loader<'_, '_>,
    ) -> anyhow::Result<()> {
        loader.is_from_server = true;
        self.copy_keys(address, must_scan, loader)?;
        if loader.has_unread_documents() {
            loader.fetch_documents(|it| scan::copy_documents(self.connect_to(address)?, it));
        }
        Ok(())
    }

    /// Copies all JSON documents of the server that the URL names.
    pub(super) fn copy_documents(&self, loader: &mut Loader<'_, '_>) {
        loader.fetch_documents(|it| scan::copy_documents(self.connect()?, it));
    }

    /// Copies the definitions of the search indexes. Every shard of a Redis Cluster has all of them.
    pub(super) fn copy_indexes(
        &self,
        cluster: &Cluster<'_>,
        translator: &mut Translator,
    ) -> anyhow::Result<()> {
        // A dynamo cluster keeps its definitions while its search commands are off.
        if !self.has_search && !self.is_dynamo {
            return Ok(());
        }
        let (listing, link) = (Listing::read(self.connect()), &mut Link::new(cluster, 0));
        listing.copy(link, translator.has_saved_indexes, &mut translator.report)
    }

    fn copy_keys(
        &self,
        address: &str,
        must_scan: bool,
        loader: &mut Loader<'_, '_>,
    ) -> anyhow::Result<()> {
        if !must_scan {
            let mut replica = Replica::request_snapshot(self.connect_to(address)?)?;
            let Err(error) =
                replica.read_snapshot(|snapshot, length| loader.snapshot(snapshot, length))
            else {
                return Ok(());
            };
            match error.downcast_ref::<Refused>().filter(|_| !self.is_dynamo) {
                Some(refused) if refused.is_forbidden() => note(&refused.to_string()),
                Some(refused) => bail!("{refused}; if it never allows SYNC, add --scan"),
                None => return Err(error),
            }
        }
        note(
            "copying with SCAN and DUMP, which can miss the writes that the source takes meanwhile",
        );
        scan::copy(self.connect_to(address)?, loader)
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
        info_number(&reply, field).with_context(|| format!("INFO has no {field}"))
    }
}

/// A numeric field of a reply to INFO.
pub(in crate::cli::admin) fn info_number(reply: &Value, field: &str) -> Option<u64> {
    String::from_utf8_lossy(reply.as_bulk()?)
        .lines()
        .find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.parse().ok())
}
