//! LATENCY: slow events (`node/status/latency.rs`), and the distribution of each command's duration.

use std::fmt::Write as _;

use crate::commands::{Context, Flow, Outcome, Registry, help};
use crate::node::status::latency::Series;
use crate::resp::Argv;

/// The height of a graph in lines.
const HEIGHT: u64 = 4;

/// The width of a graph: one column for each of the latest samples.
const WIDTH: usize = 80;

fn named(context: &Context<'_>, argv: Argv<'_>) -> Option<Series> {
    let event = std::str::from_utf8(argv.get(2)?).ok()?;
    context.node.latency.all().remove(event)
}

pub(super) fn latency_latest(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let (events, reply) = (context.node.latency.all(), &mut context.reply);
    reply.array(events.len());
    for (event, series) in events {
        let last = series.samples.back();
        let (at_seconds, millis) = last.map_or((0, 0), |last| (last.at_seconds, last.millis));
        reply.array(4);
        reply.bulk(event.as_bytes());
        for number in [at_seconds, millis, series.longest_ms] {
            reply.integer(number as i64);
        }
    }
    Ok(Flow::Done)
}

pub(super) fn latency_history(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let samples = named(context, argv).unwrap_or_default().samples;
    context.reply.array(samples.len());
    for sample in samples {
        context.reply.array(2);
        context.reply.integer(sample.at_seconds as i64);
        context.reply.integer(sample.millis as i64);
    }
    Ok(Flow::Done)
}

pub(super) fn latency_reset(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let named = argv.from(2);
    let is_meant = |event: &str| named.is_empty() || named.iter().any(|it| it == event.as_bytes());
    let count = context.node.latency.reset(is_meant);
    context.reply.integer(count as i64);
    Ok(Flow::Done)
}

pub(super) fn latency_graph(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let event = String::from_utf8_lossy(argv.get(2).unwrap_or_default());
    let Some(series) = named(context, argv) else {
        return Err(format!("ERR No samples available for event '{event}'").into());
    };
    let last = series.samples.iter().rev().take(WIDTH).rev();
    let millis: Vec<u64> = last.map(|sample| sample.millis).collect();
    let high = millis.iter().copied().max().unwrap_or_default();
    let low = millis.iter().copied().min().unwrap_or_default();
    let mut text = format!(
        "{event} - high {high} ms, low {low} ms (all time high {} ms)\n{}\n",
        series.longest_ms,
        "-".repeat(WIDTH)
    );
    for line in (0..HEIGHT).rev() {
        let reaches = |millis: &u64| {
            if millis * HEIGHT > high * line {
                '#'
            } else {
                ' '
            }
        };
        text.extend(millis.iter().map(reaches));
        text.push('\n');
    }
    context.reply.verbatim("txt", text.as_bytes());
    Ok(Flow::Done)
}

pub(super) fn latency_doctor(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let events = context.node.latency.all();
    let mut text = String::new();
    for (event, series) in &events {
        let count = series.samples.len() as u64;
        let sum: u64 = series.samples.iter().map(|sample| sample.millis).sum();
        let _ = writeln!(
            text,
            "{event}: {count} latency spikes (average {} ms). Worst all time event {} ms.",
            sum / count.max(1),
            series.longest_ms
        );
    }
    let threshold = context.node.config.load().slowlog.latency_threshold_ms;
    text.push_str(match (events.is_empty(), threshold) {
        (false, _) => "SLOWLOG GET lists the slow commands; RING DOCTOR reports other problems.\n",
        (true, 0) => {
            "Latency monitoring is off: CONFIG SET latency-monitor-threshold <milliseconds>.\n"
        }
        (true, _) => "No latency spike was observed.\n",
    });
    context.reply.verbatim("txt", text.as_bytes());
    Ok(Flow::Done)
}

/// Replies with histograms of command durations, in power-of-two buckets of microseconds.
pub(super) fn latency_histogram(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let registry = Registry::get();
    let wanted: Vec<String> = argv
        .from(2)
        .iter()
        .map(|name| String::from_utf8_lossy(name).to_lowercase())
        .collect();
    let mut rows = Vec::new();
    for command in registry.all() {
        let listed = wanted.is_empty()
            || wanted
                .iter()
                .any(|name| *name == command.full_name || command.container == Some(name.as_str()));
        if !listed {
            continue;
        }
        let stats = context.node.stats.of_command(command.number.into());
        let (calls, buckets) = (stats.calls.get(), stats.buckets.map(|bucket| bucket.get()));
        if calls == 0 {
            continue;
        }
        rows.push((&command.full_name, calls, buckets));
    }
    context.reply.map(rows.len());
    for (name, calls, buckets) in rows {
        let reply = &mut context.reply;
        reply.bulk(name.as_bytes());
        reply.map(2);
        reply.bulk(b"calls");
        reply.integer(calls as i64);
        reply.bulk(b"histogram_usec");
        let mut sum = 0;
        let filled: Vec<(u64, u64)> = buckets
            .iter()
            .enumerate()
            .filter(|(_, count)| **count > 0)
            .map(|(bucket, count)| {
                sum += count;
                (1u64 << bucket, sum)
            })
            .collect();
        reply.map(filled.len());
        for (upper, cumulated) in filled {
            reply.integer(upper as i64);
            reply.integer(cumulated as i64);
        }
    }
    Ok(Flow::Done)
}

pub(super) fn latency_help(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    help(context, "latency")
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::Bench;
    use crate::resp::OwnedArgv;

    fn took(bench: &Bench, millis: u64) {
        let words = OwnedArgv::from_words([b"KEYS".as_slice(), b"*"]);
        let micros = millis * 1_000;
        bench
            .node
            .note_slow(&bench.session, words.argv(), "command", micros);
    }

    #[test]
    fn reaching_the_threshold_records_a_latency_event() {
        let mut bench = Bench::new();
        took(&bench, 500);
        bench.check(&[
            ("LATENCY LATEST", "[]"),
            ("CONFIG SET latency-monitor-threshold 100", "+OK"),
        ]);
        took(&bench, 400);
        took(&bench, 150);
        bench.pass(2_000);
        took(&bench, 100);
        bench.pass(1_000);
        took(&bench, 99);
        bench.check(&[
            ("LATENCY LATEST", "[[command, :1700000002, :100, :400]]"),
            (
                "LATENCY HISTORY command",
                "[[:1700000000, :400], [:1700000002, :100]]",
            ),
            ("LATENCY HISTORY other", "[]"),
        ]);
        let graph = bench.run("LATENCY GRAPH command");
        assert!(
            graph.starts_with("command - high 400 ms, low 100 ms"),
            "{graph}"
        );
        assert!(graph.ends_with("# \n# \n# \n##\n"), "{graph}");
        let doctor = bench.run("LATENCY DOCTOR");
        assert!(doctor.starts_with("command: 2 latency spikes (average 250 ms)"));
        bench.check(&[
            ("LATENCY RESET other", ":0"),
            ("LATENCY RESET", ":1"),
            ("LATENCY LATEST", "[]"),
        ]);
    }
}
