//! The files through which programs log in to a new cluster: the variables of the shipped backup service, the
//! operator's script, and the application's URL.

use std::fmt::Write as _;

use anyhow::{Context as _, ensure};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::address::Address;
use super::plan::Login;
use crate::cli::admin::check_location;

/// The variables that a backup to S3 reads.
const AWS_VARIABLES: [&str; 10] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_REGION",
    "AWS_DEFAULT_REGION",
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_S3",
    "AWS_S3_FORCE_PATH_STYLE",
    "AWS_CA_BUNDLE",
    "AWS_MAX_ATTEMPTS",
];

/// Quotes a value so that both a shell and systemd's `EnvironmentFile` read it back.
fn quoted(value: &str) -> String {
    let mut out = String::from('"');
    for character in value.chars() {
        if "\"\\`$".contains(character) {
            out.push('\\');
        }
        out.push(character);
    }
    out + "\""
}

/// The flag of `dynamo admin` that names the user, with a space before it.
fn user_flag(login: &Login) -> String {
    login
        .user
        .map_or_else(String::new, |user| format!(" --user {user}"))
}

/// Where the backups go.
#[derive(Debug)]
pub(super) struct BackupJob {
    /// `None`: the service's own directory on each machine.
    location: Option<String>,
    aws: Vec<(&'static str, String)>,
}

impl BackupJob {
    pub(super) fn new(location: Option<&str>) -> anyhow::Result<Self> {
        let mut aws = Vec::new();
        if let Some(location) = location {
            if check_location(location).context("--backup")? {
                let values = AWS_VARIABLES.iter();
                aws.extend(values.filter_map(|name| Some((*name, std::env::var(name).ok()?))));
            } else {
                ensure!(
                    location.starts_with('/'),
                    "--backup must be s3://BUCKET/PATH, or an absolute path on the machines"
                );
            }
        }
        let location = location.map(str::to_owned);
        Ok(Self { location, aws })
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let has = |wanted: &str| self.aws.iter().any(|(name, _)| *name == wanted);
        let notes = [
            (
                self.location.is_none(),
                "The backups stay on the cluster's machines. --backup s3://BUCKET/PATH sends them off-site.",
            ),
            (
                has("AWS_SESSION_TOKEN"),
                "The backups stop when AWS_SESSION_TOKEN expires. Put lasting credentials into each backup.env.",
            ),
            (
                has("AWS_CA_BUNDLE"),
                "Copy the file that AWS_CA_BUNDLE names to each machine.",
            ),
        ];
        let notes = notes.into_iter().filter(|(applies, _)| *applies);
        notes.map(|(_, note)| note.to_owned()).collect()
    }

    /// The `backup.env` of the node at `address`.
    pub(super) fn variables(&self, address: &Address, login: &Login) -> String {
        let mut out =
            String::from("# The variables of dynamo-backup.service. See docs/backup.md.\n");
        let options = format!("--addr {address}{}", user_flag(login));
        let location = self.location.iter().map(|it| ("LOCATION", it));
        let aws = self.aws.iter().map(|(name, value)| (*name, value));
        let login = [("OPTIONS", &options), ("REDISCLI_AUTH", &login.password)];
        for (name, value) in location.chain(aws).chain(login) {
            // Writing to a string does not fail.
            let _ = writeln!(out, "{name}={}", quoted(value));
        }
        out
    }
}

/// A script that runs `dynamo admin` on the first node that answers.
pub(super) fn admin_script(machines: &[Address], login: &Login) -> String {
    let addresses: Vec<String> = machines.iter().map(|it| format!("'{it}'")).collect();
    let (addresses, user) = (addresses.join(" "), user_flag(login));
    let password = quoted(&login.password);
    format!(
        "#!/bin/sh\n\
         # Runs `dynamo admin` on the first node that answers, as in `admin status`.\n\
         export REDISCLI_AUTH={password}\n\
         for node in {addresses}; do\n    \
             dynamo admin --addr \"$node\"{user} ping >/dev/null 2>&1 && break\n\
         done\n\
         exec dynamo admin --addr \"$node\"{user} \"$@\"\n"
    )
}

/// The URL of the balancer, for the default user.
pub(super) fn url(listen: &Address, password: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    let password = utf8_percent_encode(password, RESERVED);
    format!("redis://:{password}@{}\n", listen.for_local_client())
}
