//! A job queue of pipelined scripts over untagged keys, some of them undeclared. A job runs at least once. In a healthy
//! cluster it runs exactly once, and the jobs of a pipeline keep their order.
//!
//! Some jobs go through a plain list instead. A blocking pop loses one only if its own outcome is unknown.

use std::rc::Rc;

use super::{Ended, Response, Run, eval};
use crate::env::net::simulated::Host;

const ADD: &str = "redis.call('HSET', 'job:' .. ARGV[1], 'data', ARGV[1]) return redis.call('RPUSH', KEYS[1], ARGV[1])";

const TAKE: &str = "local id = redis.call('LPOP', KEYS[1]) if not id then return false end \
    redis.call('HINCRBY', 'job:' .. id, 'runs', 1) redis.call('RPUSH', KEYS[2], id) return id";

/// What one pipeline did.
struct Pipeline {
    added: Vec<(String, Ended)>,
    taken: Vec<String>,
    /// The job that it has added to the plain list, if that was acknowledged.
    pushed: Option<String>,
    popped: Option<Response>,
}

pub(super) async fn check(run: &Rc<Run>) {
    let pipelines = run.drive(4, step).await;
    check_pops(run, &pipelines).await;
    let done = run.must("LRANGE done 0 -1").await.items();
    let waiting = run.must("LRANGE waiting 0 -1").await.items();
    let count = |list: &[String], id: &String| list.iter().filter(|it| *it == id).count();
    let taken: Vec<String> = pipelines.iter().flat_map(|it| it.taken.clone()).collect();
    for Pipeline { added, .. } in &pipelines {
        for (id, ended) in added {
            let (runs, waits) = (count(&done, id), count(&waiting, id));
            let job = run.must(&format!("HMGET job:{id} data runs")).await.items();
            let (exists, details) = (runs + waits > 0, (id, ended, runs, waits, &job));
            let impossible = if exists {
                Ended::Refused
            } else {
                Ended::Acknowledged
            };
            run.require(
                *ended != impossible && count(&taken, id) <= runs,
                "a job ends as its replies say",
                details,
            );
            let fields = [
                exists.then(|| id.clone()),
                (runs > 0).then(|| runs.to_string()),
            ];
            run.require(
                job.iter().eq(fields.iter().flatten()) && waits <= 1,
                "a script's writes happen together, once",
                details,
            );
            run.require(
                !run.is_healthy || runs + waits <= 1,
                "a job runs once",
                details,
            );
        }
        let place = |(id, _): &(String, Ended)| done.iter().chain(&waiting).position(|it| it == id);
        let is_ordered = added.iter().filter_map(place).is_sorted();
        run.require(
            !run.is_healthy || is_ordered,
            "pipelined scripts keep their order",
            added,
        );
    }
}

async fn check_pops(run: &Run, pipelines: &[Pipeline]) {
    let pops = || pipelines.iter().filter_map(|it| it.popped.as_ref());
    let mut found = run.must("LRANGE plain 0 -1").await.items();
    found.extend(pops().filter_map(|it| it.items().pop()));
    let pushed: Vec<&String> = pipelines
        .iter()
        .filter_map(|it| it.pushed.as_ref())
        .collect();
    let lost = pushed
        .iter()
        .copied()
        .filter(|id| !found.contains(id))
        .count();
    let unknown = pops().filter(|it| it.ended() == Ended::Unknown).count();
    run.require(
        lost <= unknown,
        "a blocking pop loses no job",
        (unknown, &pushed, &found),
    );
    run.require(
        !run.is_healthy || found.len() == pushed.len(),
        "a job is popped once",
        (&pushed, &found),
    );
}

async fn step(run: &Run, node: Host) -> Pipeline {
    let (mut pushed, mut popped) = (None, None);
    if run.below(3) == 0 {
        let id = run.next_id().to_string();
        let is_pushed = run.send(node, &format!("RPUSH plain {id}")).await.is_ok();
        pushed = is_pushed.then_some(id);
        popped = Some(run.send(node, "BRPOP plain 0.05").await);
    }
    let ids: Vec<String> = (0..run.below(3))
        .map(|_| run.next_id().to_string())
        .collect();
    let adds = ids.iter().map(|id| eval(ADD, &format!("1 waiting {id}")));
    let takes = (0..run.below(3)).map(|_| eval(TAKE, "2 waiting done"));
    let mut responses = run
        .pipeline(node, &adds.chain(takes).collect::<Vec<_>>())
        .await;
    let taken = responses.split_off(ids.len());
    Pipeline {
        pushed,
        popped,
        added: ids
            .into_iter()
            .zip(responses.iter().map(Response::ended))
            .collect(),
        taken: taken.iter().flat_map(Response::items).collect(),
    }
}
