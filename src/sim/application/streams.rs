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
}

pub(super) async fn check(run: &Rc<Run>) {
    run.must("XGROUP CREATE events group 0 MKSTREAM").await;
    let turns = run.drive(4, step).await;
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
    Turn {
        payload,
        added: added.ended(),
        delivered,
        acknowledged,
    }
}
