//! `dynamo admin stage`. A node replaces an unreachable member only through a plan, because that declares it lost. For
//! `replace DEAD NEW now`, this module reviews and commits the plan, if the dead member is the cluster's only problem.

use anyhow::{Context as _, bail, ensure};

use super::progress::note;
use crate::cli::client::Client;
use crate::commands::ring::report::{Field as _, Plan, Status};
use crate::node::control::admin_queue::NEEDS_REVIEW;
use crate::resp::Value;

/// The old and the new node, if the change is `replace OLD NEW now`.
pub(super) fn immediate_replacement(change: &[String]) -> Option<[&str; 2]> {
    let [verb, old, new, now] = change else {
        return None;
    };
    (verb.eq_ignore_ascii_case("replace") && now.eq_ignore_ascii_case("now")).then_some([old, new])
}

pub(super) fn replace(client: &mut Client, [old, new]: [&str; 2]) -> anyhow::Result<Value> {
    let refusal = match client.call(&["RING", "STAGE", "REPLACE", old, new, "NOW"])? {
        Value::Error(text) if text.contains(NEEDS_REVIEW) => text,
        Value::Error(text) => bail!("{text}"),
        done => return Ok(done),
    };
    let status = Status::read(&client.ask(&["RING", "STATUS"])?).context(refusal.clone())?;
    ensure!(status.staged == 0, "{refusal} (other changes are staged)");
    ensure!(
        status.reachable + 1 >= status.members
            && status.partitions_without_seat == 0
            && status.partitions_lacking_data == 0,
        "{refusal} (other copies are missing too)"
    );
    client.ask(&["RING", "STAGE", "REPLACE", old, new])?;
    commit(client).context("the replacement is only staged; see `dynamo admin plan`")
}

fn commit(client: &mut Client) -> anyhow::Result<Value> {
    let plan = Plan::read(&client.ask(&["RING", "PLAN"])?).context("unexpected reply")?;
    ensure!(plan.staged.len() == 1, "the plan has other changes too");
    for warning in &plan.warnings {
        note(warning);
    }
    client.ask(&["RING", "COMMIT", &plan.hash])
}
