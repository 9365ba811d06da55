//! Producers append to a stream, some in transactions, and a group consumes it. `docs/types.md` has the rules.

use std::rc::Rc;

use super::{Ended, Response, Run};
use crate::env::net::simulated::Host;

/// The ID and the payload of an entry. Two sides of a network partition can choose the same ID.
type Entry = (String, String);

/// What one client did in one turn.
struct Turn {
    payload: String,
    added: Ended,
    delivered: Vec<Entry>,
    acknowledged: Vec<Entry>,
    task: Option<Task>,
}

/// One turn on a second stream, a work queue from which finished entries are removed.
struct Task {
    /// The ID from an acknowledged XADD.
    added: Option<String>,
    /// The IDs that the client has tried to acknowledge.
    finished: Vec<String>,
}

pub(super) async fn check(run: &Rc<Run>) {
    run.must("XGROUP CREATE events group 0 MKSTREAM").await;
    run.must("XGROUP CREATE tasks group 0 MKSTREAM").await;
    let turns = run.drive(4, step).await;
    check_tasks(run, &turns).await;
    let stored = entries(&run.must("XRANGE events - +").await);
    run.must("XREADGROUP GROUP group last STREAMS events >")
        .await;
    let pending = run.must("XPENDING events group - + 100000").await.items();
    let delivered: Vec<&Entry> = turns.iter().flat_map(|it| &it.delivered).collect();
    for turn in &turns {
        let copies = stored.iter().filter(|it| it.1 == turn.payload).count();
        let allowed = usize::from(turn.added == Ended::Acknowledged)
            ..=usize::from(turn.added != Ended::Refused);
        run.require(
            allowed.contains(&copies),
            "an XADD ends as its reply says",
            (&turn.payload, turn.added, copies),
        );
        for (id, _) in &turn.acknowledged {
            let is_shared = stored.iter().filter(|it| it.0 == *id).count() > 1;
            run.require(
                is_shared || !pending.contains(id),
                "an acknowledged entry is not pending",
                id,
            );
        }
    }
    for entry @ (id, _) in &stored {
        let deliveries = delivered.iter().filter(|it| it.0 == *id).count();
        run.require(
            deliveries > 0 || pending.contains(id),
            "a group delivers every entry",
            entry,
        );
        run.require(
            !run.is_healthy || deliveries <= 1,
            "a group delivers an entry once",
            entry,
        );
    }
}

fn entries(response: &Response) -> Vec<Entry> {
    let items = response.items();
    let entries = items.windows(3).filter_map(|window| match window {
        [id, field, payload] if field == "payload" => Some((id.clone(), payload.clone())),
        _ => None,
    });
    entries.collect()
}

async fn step(run: &Run, node: Host) -> Turn {
    let payload = run.next_id().to_string();
    let add = format!("XADD events * payload {payload}");
    let added = if run.below(2) == 0 {
        run.send(node, &add).await
    } else {
        run.exec(node, &[add, format!("SET event:{payload} 1")])
            .await
    };
    let read = format!("XREADGROUP GROUP group consumer{node} COUNT 2 STREAMS events >");
    let (delivered, mut acknowledged) = (entries(&run.send(node, &read).await), Vec::new());
    for entry in &delivered {
        if run
            .send(node, &format!("XACK events group {}", entry.0))
            .await
            .text()
            == "1"
        {
            acknowledged.push(entry.clone());
        }
    }
    let task = if run.below(3) == 0 {
        Some(work(run, node, &payload).await)
    } else {
        None
    };
    Turn {
        payload,
        added: added.ended(),
        delivered,
        acknowledged,
        task,
    }
}

async fn work(run: &Run, node: Host, payload: &str) -> Task {
    let add =
        format!("XADD tasks IDMP producer{node} {payload} ACKED MAXLEN 0 * payload {payload}");
    let (first, retry) = (run.send(node, &add).await, run.send(node, &add).await);
    run.require(
        !run.is_healthy || first.text() == retry.text(),
        "a repeated message is added once",
        payload,
    );
    let read = format!("XREADGROUP GROUP group consumer{node} COUNT 2 CLAIM 60000 STREAMS tasks >");
    let mut finished = Vec::new();
    for (id, _) in entries(&run.send(node, &read).await) {
        if run.below(3) == 0 {
            run.send(node, &format!("XNACK tasks group FAIL IDS 1 {id}"))
                .await;
            continue;
        }
        let finish = if run.below(2) == 0 {
            format!("XACK tasks group {id}")
        } else {
            format!("XACKDEL tasks group ACKED IDS 1 {id}")
        };
        run.send(node, &finish).await;
        finished.push(id);
    }
    Task {
        added: (retry.ended() == Ended::Acknowledged).then(|| retry.text()),
        finished,
    }
}

async fn check_tasks(run: &Rc<Run>, turns: &[Turn]) {
    let stored = entries(&run.must("XRANGE tasks - +").await);
    let tasks = || turns.iter().filter_map(|turn| turn.task.as_ref());
    for id in tasks().filter_map(|task| task.added.as_ref()) {
        run.require(
            stored.iter().any(|it| it.0 == *id) || tasks().any(|task| task.finished.contains(id)),
            "ACKED removes only finished entries",
            id,
        );
    }
}
