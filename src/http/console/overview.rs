//! The data of the overview: the doctor's verdict, the nodes, the traffic, recent events and the policies.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use serde::Serialize;

use super::client::{Client, unexpected};
use super::failure::{Failure, Part};
use super::text::Text;
use super::traffic::{self, History, Traffic};
use crate::commands::ring::report::codec::{Field as _, pairs};
use crate::commands::ring::report::{
    Diagnosis, Finding, Settings, Status, Unanswered, add_unanswered,
};
use crate::resp::Value;
use crate::types::ColdSort as _;

#[derive(Debug, Serialize)]
pub(super) struct Overview {
    pub(super) verdict: Verdict,
    pub(super) doctor: Diagnosis,
    pub(super) status: Status,
    /// Why each node is not ready, by name. It is filled only while a member is unreachable.
    pub(super) not_ready: BTreeMap<String, String>,
    pub(super) traffic: Part<Traffic>,
    pub(super) unanswered: Vec<Unanswered>,
    /// What this node has seen, the newest first.
    pub(super) events: Vec<Event>,
    pub(super) policies: Part<Vec<Policy>>,
}

#[derive(Debug, Serialize)]
pub(super) struct Event {
    pub(super) age_ms: u64,
    pub(super) what: String,
}

/// A row of POLICY LIST.
#[derive(Debug, Serialize)]
pub(super) struct Policy {
    pub(super) prefix: Text,
    pub(super) settings: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verdict {
    Healthy,
    /// `dynamo admin doctor` exits with 2 for this and for `Critical`.
    Degraded,
    Critical,
}

pub(super) async fn report(
    client: &mut Client,
    history: &Mutex<History>,
) -> Result<Overview, Failure> {
    let status: Status = client.ask("RING STATUS", &[]).await?;
    let mut not_ready = BTreeMap::new();
    // Each reply lists all nodes, so a healthy cluster is spared them. The doctor's call reports who does not answer.
    if status.reachable < status.members {
        for (node, status) in client.ask_all::<Status>("RING STATUS", &[]).await?.answered {
            not_ready.extend((status.ready != "yes").then_some((node, status.ready)));
        }
    }
    let found = client.ask_all::<Vec<Finding>>("RING DOCTOR", &[]).await?;
    let mut doctor = Diagnosis::default();
    for (node, findings) in found.noting(&mut doctor.not_asked) {
        doctor.add(node, findings);
    }
    if let Ok(settings) = client.ask_all::<Settings>("RING SETTINGS", &[]).await {
        doctor.compare(&settings.answered);
    }
    let traffic = Part::from(traffic::report(client, history).await);
    let mut unanswered = doctor.not_asked.clone();
    if let Some(traffic) = traffic.ready() {
        add_unanswered(&mut unanswered, traffic.unanswered.clone());
    }
    let verdict = if doctor.is_critical() {
        Verdict::Critical
    } else if doctor.is_degraded() {
        Verdict::Degraded
    } else {
        Verdict::Healthy
    };
    // Events tell no more than repeated calls of RING STATUS, which this user may run.
    let (stats, now_ms) = (&client.node.stats, client.node.mono_ms());
    let mut events = stats.events.lock().list(now_ms);
    // The audit log names users, addresses and prefixes, as ACL LOG does.
    if client.may_run("ACL LOG") {
        events.extend(stats.audit.recent(now_ms));
        events.cold_sort_by_key(|(age_ms, _)| *age_ms);
    }
    let events: Vec<Event> = events
        .into_iter()
        .map(|(age_ms, what)| Event { age_ms, what })
        .collect();
    let policies = Part::from(policies(client).await);
    Ok(Overview {
        verdict,
        doctor,
        status,
        not_ready,
        traffic,
        unanswered,
        events,
        policies,
    })
}

async fn policies(client: &mut Client) -> Result<Vec<Policy>, Failure> {
    let reply = client.call("POLICY LIST", &[]).await?;
    read_policies(&reply).ok_or_else(|| unexpected("POLICY LIST"))
}

fn read_policies(reply: &Value) -> Option<Vec<Policy>> {
    let mut policies = Vec::new();
    for (prefix, policy) in pairs(reply)? {
        let mut settings = BTreeMap::new();
        for (name, value) in pairs(policy)? {
            let number = i64::read(value).map(|it| it.to_string());
            settings.insert(String::read(name)?, number.or_else(|| String::read(value))?);
        }
        let prefix = Text::of_key(prefix.as_bulk()?);
        policies.push(Policy { prefix, settings });
    }
    Some(policies)
}
