//! `dynamo admin mirror`: copies a running cluster into another cluster or into Redis, and follows its changes.
//! `docs/internals/mirror.md` has the design.
//!
//! - `endpoint`: connects to either side, through any of its nodes.
//! - `feed`: the names of the keys that change, or a gap.
//! - `pass`: lists all keys of both sides, at the start and after a gap.
//! - `keys`: makes a key of the target equal to that of the source. `content` compares them.
//! - `definitions`: the same for libraries, policies, indexes and users.
//! - `agreement`: decides when a pass is due, and when both sides agree.

mod agreement;
mod content;
mod definitions;
mod endpoint;
mod feed;
mod keys;
mod pass;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use self::agreement::Agreement;
use self::definitions::Definitions;
use self::endpoint::{Endpoint, Refused, used_databases};
use self::feed::Feed;
use self::keys::{Copier, Tally};
use self::pass::Pass;
use super::Access;
use super::capacity::Capacity;
use super::import::info_number;
use super::old_server::Profile;
use super::progress::{Progress, note, summary};
use super::switch::watch_signals;
use super::url::Url;
use crate::cli::client::{Client, TlsArgs};
use crate::cli::init::folder::{AUTHORITY, Folder};
use crate::resp::{ErrorCode, Value};

/// The pause while there is nothing to do, and that before a new connection.
const POLL: Duration = Duration::from_millis(50);
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);

/// How often the mirror looks for what the feed does not report: definitions, and the first key of a database.
const SURVEY_MS: u64 = 5_000;

/// Copy this cluster into another cluster or into Redis, and follow its changes.
///
/// To switch over, stop the writers and press Ctrl-C. The command ends once both sides agree. Whatever it cannot carry
/// is named on standard error, and makes the exit code 2. Nothing else may write to the target while it runs.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Examples:
  dynamo admin mirror bigger
  dynamo admin mirror redis://:PASSWORD@new-host:6379
  dynamo admin mirror --overwrite --target-cacert ca.crt rediss://new-host:6379")]
pub(in crate::cli) struct MirrorArgs {
    /// The target: a folder of `dynamo init`, or `redis[s]://[[USER:]PASSWORD@]HOST[:PORT]`. The password can also be
    /// in `TARGET_REDISCLI_AUTH`.
    #[arg(value_name = "DIR|URL")]
    target: String,
    /// Accept a target that has keys, as after an interruption. Those that this cluster lacks are deleted.
    #[arg(long)]
    overwrite: bool,
    /// The CA certificates to trust for a `rediss://` target. By default, those of the system.
    #[arg(long, value_name = "FILE")]
    target_cacert: Option<PathBuf>,
    /// A file with the client certificate for the target, and its private key.
    #[arg(long, value_name = "FILE")]
    target_cert: Option<PathBuf>,
}

impl MirrorArgs {
    /// The login and the addresses of the target.
    fn target(&self) -> anyhow::Result<(Access, Vec<String>)> {
        let mut tls = TlsArgs {
            cacert: self.target_cacert.clone(),
            cert: self.target_cert.clone(),
            ..TlsArgs::default()
        };
        let (user, password, addresses) = if self.target.contains("://") {
            let url = Url::parse(&self.target)?;
            ensure!(
                url.database.is_none_or(|it| it == 0),
                "each key keeps its database, so the URL cannot name one"
            );
            tls.tls = url.is_tls;
            let password = url
                .password
                .or_else(|| std::env::var("TARGET_REDISCLI_AUTH").ok());
            (url.user, password, vec![url.address])
        } else {
            // The text may be an address with a password, so the error does not quote it.
            let path = Path::new(&self.target);
            ensure!(
                path.is_dir(),
                "the target must be a folder of `dynamo init`, or redis://HOST:PORT"
            );
            let folder = Folder::read(path)?;
            tls.cacert = tls
                .cacert
                .or_else(|| folder.has(AUTHORITY).then(|| path.join(AUTHORITY)));
            let login = folder.login()?;
            (login.user, Some(login.password), folder.addresses()?)
        };
        let tls = tls.connector()?;
        Ok((
            Access {
                user,
                password,
                tls,
            },
            addresses,
        ))
    }
}

/// Returns the figures, and whether the target lacks anything.
pub(super) fn mirror(
    access: &Access,
    address: &str,
    args: &MirrorArgs,
) -> anyhow::Result<(Value, bool)> {
    let (target_access, addresses) = args.target()?;
    let source = Endpoint::discover("source", access, vec![address.to_owned()])?;
    let target = Endpoint::discover("target", &target_access, addresses)?;
    ensure!(
        source.is_dynamo(),
        "{address} is not a dynamo node; `dynamo admin import` copies a Redis"
    );
    ensure!(
        source.cluster != target.cluster,
        "the target is the cluster itself"
    );
    super::cluster_time::adopt(&mut access.connect_first(address)?)?;
    let mut mirror = Mirror {
        definitions: Definitions::new(target.is_dynamo()),
        source,
        target,
        databases: BTreeSet::from([0]),
        agreement: Agreement::default(),
        pass: None,
        tally: Tally::default(),
        progress: Progress::start(),
        announced: "",
        last_error: String::new(),
    };
    let capacity = mirror.prepare(args.overwrite)?;
    let is_finishing =
        watch_signals("aborted: the target may differ; to continue, add --overwrite")?;
    let followed = mirror.run(&is_finishing);
    followed.inspect_err(|error| capacity.explain_refusal(error, mirror.tally.copied))?;
    let loss = capacity.loss(&target_access, mirror.target.address());
    let skipped = mirror.skipped();
    note(match &loss.explanation {
        Some(explanation) => explanation,
        None if skipped > 0 => "finished, but the target lacks what was skipped",
        None => "finished: the target has every write of the source",
    });
    let figures = summary(&[
        ("copied", mirror.tally.copied),
        ("deleted", mirror.tally.deleted),
        ("skipped", skipped),
        ("evicted", loss.evicted),
        ("passes", mirror.agreement.passes),
        ("elapsed_ms", mirror.progress.elapsed_ms()),
    ]);
    Ok((figures, skipped > 0 || loss.explanation.is_some()))
}

struct Mirror<'a> {
    source: Endpoint<'a>,
    target: Endpoint<'a>,
    /// Those in which either side has had keys. The feed does not say in which of them a key has changed.
    databases: BTreeSet<u64>,
    definitions: Definitions,
    agreement: Agreement,
    pass: Option<Pass>,
    tally: Tally,
    progress: Progress,
    /// The last message on the state, and the last error. Neither is repeated.
    announced: &'static str,
    last_error: String,
}

impl Mirror<'_> {
    /// Checks the target, and names the settings that it lacks.
    fn prepare(&mut self, may_overwrite: bool) -> anyhow::Result<Capacity> {
        let (source, target) = (&mut self.source.connect()?, &mut self.target.connect()?);
        let used = used_databases(target, 0..self.target.databases).context("the target")?;
        ensure!(
            may_overwrite || used.is_empty(),
            "the target has keys; add --overwrite to replace them, and to delete those that this cluster lacks"
        );
        self.databases.extend(used);
        // A strong policy can take a while to become active.
        while let Err(error) = self.survey(source, target) {
            ensure!(ErrorCode::of(error.to_string()).is_transient(), error);
            self.progress.show(|| format!("waiting: {error}"));
            sleep(RECONNECT_PAUSE);
        }
        for difference in Profile::read(source)?.missing_from(&Profile::read(target)?, "target") {
            note(&format!("not copied: {difference}"));
        }
        let capacity = Capacity::read(target, self.target.access)?;
        if let Some(bytes) = info_number(&source.call(&["INFO", "dynamo"])?, "stored_bytes") {
            capacity.warn_unless_it_holds(bytes, 1);
        }
        Ok(capacity)
    }

    fn skipped(&self) -> u64 {
        (self.tally.skipped() + self.definitions.skipped()) as u64
    }

    /// Follows the source through failures of either side.
    fn run(&mut self, is_finishing: &AtomicBool) -> anyhow::Result<()> {
        loop {
            match self.follow(is_finishing) {
                Err(error) if !error.is::<Refused>() => {
                    let text = format!("reconnecting: {error:#}");
                    if text != self.last_error {
                        note(&text);
                    }
                    (self.last_error, self.announced) = (text, "");
                    self.definitions.note_reconnection();
                    // A side may have restarted with other keys, so no earlier pass proves anything.
                    self.agreement.note_write(self.progress.elapsed_ms());
                    self.source.try_next_node();
                    self.target.try_next_node();
                    sleep(RECONNECT_PAUSE);
                }
                done => return done,
            }
        }
    }

    /// Runs until a connection fails, or until the operator has asked to finish and both sides agree.
    fn follow(&mut self, is_finishing: &AtomicBool) -> anyhow::Result<()> {
        // The feed opens first, so that it reports every change that a read has missed.
        let mut feed = Feed::open(self.source.connect()?)?;
        self.agreement.note_gap();
        let copier = &mut Copier::connect(&mut self.source, &mut self.target)?;
        let mut surveyed_ms = 0;
        loop {
            let now_ms = self.progress.elapsed_ms();
            let is_last = is_finishing.load(Ordering::Relaxed);
            if is_last {
                self.agreement.note_stop(now_ms);
            }
            let may_finish = is_last && self.agreement.is_reached(now_ms);
            if may_finish || now_ms >= surveyed_ms + SURVEY_MS {
                self.survey(&mut copier.source, &mut copier.target)?;
                surveyed_ms = now_ms;
            }
            let changes = feed.take(may_finish)?;
            if changes.has_gap {
                self.agreement.note_gap();
            }
            self.copy(copier, &changes.keys)?;
            if may_finish && self.agreement.is_reached(now_ms) {
                return Ok(());
            }
            self.show(now_ms, is_last);
            if self.pass.is_none() && changes.keys.is_empty() {
                sleep(POLL);
            }
        }
    }

    /// Copies the changed keys, and the next page of a pass.
    fn copy(&mut self, copier: &mut Copier, changed: &[Vec<u8>]) -> anyhow::Result<()> {
        for database in &self.databases {
            copier.copy(*database, changed, &mut self.tally)?;
            copier.find_siblings(*database, changed, &mut self.tally)?;
        }
        if self.agreement.begin_pass(self.progress.elapsed_ms()) {
            self.pass = Some(Pass::new(&self.databases));
        }
        if let Some(pass) = &mut self.pass
            && !pass.step(copier, &mut self.tally)?
        {
            self.pass = None;
            self.agreement.end_pass();
        }
        if std::mem::take(&mut self.tally.has_seen_write) {
            self.agreement.note_write(self.progress.elapsed_ms());
        }
        Ok(())
    }

    fn survey(&mut self, source: &mut Client, target: &mut Client) -> anyhow::Result<()> {
        let unused = (0..self.source.databases).filter(|it| !self.databases.contains(it));
        for database in used_databases(source, unused)? {
            self.databases.insert(database);
            self.agreement.note_gap();
            self.agreement.note_write(self.progress.elapsed_ms());
        }
        let last = self.databases.last().copied().unwrap_or(0);
        for side in [&self.source, &self.target] {
            ensure!(
                last < side.databases,
                Refused(format!(
                    "database {last} has keys, and the {} has only {} databases",
                    side.role, side.databases
                ))
            );
        }
        self.definitions.copy(source, target)
    }

    /// Shows the state after a round that has copied all changes up to `began_ms`.
    fn show(&mut self, began_ms: u64, is_finishing: bool) {
        let agrees = self.agreement.is_reached(began_ms);
        let message = if agrees && self.skipped() > 0 {
            "following: both sides agree, except in what was skipped"
        } else if agrees {
            "following: both sides agree"
        } else if self.agreement.is_following() {
            "following: to switch over, stop the writes to the source and press Ctrl-C"
        } else if self.agreement.passes == 0 {
            "copying all keys"
        } else {
            "comparing all keys again, after a gap in the feed; while a member is down, you can switch over now"
        };
        if std::mem::replace(&mut self.announced, message) != message && !is_finishing {
            note(message);
        }
        let lag_ms = self.progress.elapsed_ms() - began_ms;
        let Tally {
            copied, deleted, ..
        } = self.tally;
        self.progress.show(|| match &self.pass {
            Some(pass) => format!(
                "{} keys compared, {copied} copied, {deleted} deleted",
                pass.compared
            ),
            None => format!("lag {lag_ms} ms, {copied} keys copied, {deleted} deleted"),
        });
    }
}
