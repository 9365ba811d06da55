//! The data of the overview: the doctor's verdict, the nodes and the traffic.

use parking_lot::Mutex;
use serde::Serialize;

use super::client::Client;
use super::failure::{Failure, Part};
use super::traffic::{self, History, Traffic};
use crate::commands::ring::report::{
    Diagnosis, Finding, Settings, Status, Unanswered, add_unanswered,
};

#[derive(Debug, Serialize)]
pub(super) struct Overview {
    pub(super) verdict: Verdict,
    pub(super) doctor: Diagnosis,
    pub(super) status: Status,
    pub(super) traffic: Part<Traffic>,
    pub(super) unanswered: Vec<Unanswered>,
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
    let status = client.ask("RING STATUS", &[]).await?;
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
    Ok(Overview {
        verdict,
        doctor,
        status,
        traffic,
        unanswered,
    })
}
