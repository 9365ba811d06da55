//! Checks that need no serial order, and so hold in every run: who hears a published message, the bounds of a count of
//! subscribers, and those of TIME.

use std::collections::{BTreeMap, BTreeSet};

use super::exceptions::Rules;
use super::history::{Ending, Exchange};
use super::message::{Count, Message, Subject, Subscription, Topic};
use super::request::{Call, Form};

pub(super) fn check(rules: &Rules<'_>, subscriptions: &[Subscription]) -> Result<(), String> {
    let mut sent_ms = BTreeMap::new();
    for exchange in rules.history {
        for (call, reply) in exchange.calls() {
            sent_ms.extend(Message::published_by(call).map(|it| (it, exchange.from_ms)));
            let Some(reply) = reply else { continue };
            // A part of an EXEC that a flush divides can fail alone.
            if reply.is_error("") && !matches!(Ending::of(vec![reply.clone()]), Ending::Reply(_)) {
                continue;
            }
            if let Some(count) = Count::shown_by(call, reply) {
                check_audience(rules, subscriptions, exchange, call, &count)
                    .map_err(|it| format!("{it}: {exchange}"))?;
            }
            let is_current = |ms| (exchange.from_ms..=exchange.to_ms).contains(&ms);
            if call.is_time()
                && rules.features.has_true_clocks()
                && !reply.time_ms().is_some_and(is_current)
            {
                return Err(format!("the time is wrong: {exchange}"));
            }
        }
    }
    for (number, subscription) in subscriptions.iter().enumerate() {
        if subscription.is_broken && rules.features.is_healthy() {
            return Err(format!(
                "subscription {number} is closed at {} ms",
                subscription.ends_ms.end
            ));
        }
        let mut earlier = BTreeSet::new();
        for heard in &subscription.heard {
            let message = &heard.message;
            let is_sent = sent_ms.get(message).is_some_and(|ms| *ms < heard.at_ms)
                && Topic::of(message.subject).contains(&subscription.topic);
            if matches!(message.subject, Subject::Channel | Subject::ShardChannel)
                && !(is_sent && earlier.insert(message))
            {
                return Err(format!(
                    "subscription {number} hears a surplus {message} at {} ms",
                    heard.at_ms
                ));
            }
        }
    }
    Ok(())
}

fn check_audience(
    rules: &Rules<'_>,
    subscriptions: &[Subscription],
    exchange: &Exchange,
    call: &Call,
    count: &Count,
) -> Result<(), String> {
    let (message, mut least, mut most) = (Message::published_by(call), 0, 0);
    let counts_all_nodes = rules.features.is_healthy()
        && (exchange.request.form == Form::Alone || call.command.spec.name == "publish");
    for (number, it) in subscriptions.iter().enumerate() {
        if !count.topics.contains(&it.topic) || exchange.to_ms <= it.begins_ms.start {
            continue;
        }
        let delay_ms = rules.message_delay_ms(exchange, it.node);
        let stays = |ms| {
            !it.is_broken
                && it.begins_ms.end <= exchange.from_ms
                && exchange.to_ms + ms <= it.ends_ms.start
        };
        let missed = message
            .as_ref()
            .filter(|sent| !it.heard.iter().any(|it| it.message == **sent));
        if let Some(message) = missed.filter(|_| stays(delay_ms)) {
            return Err(format!("subscription {number} misses {message}"));
        }
        let is_gone = it.ends_ms.end <= exchange.from_ms || delay_ms == 0 && missed.is_some();
        least += usize::from(stays(0) && (delay_ms == 0 || counts_all_nodes));
        // A node may not know yet that a connection is broken.
        most += usize::from(it.is_broken || !is_gone);
    }
    if count.number.is_some_and(|it| (least..=most).contains(&it)) {
        return Ok(());
    }
    Err(format!(
        "{least} to {most} subscribers are counted as {:?}",
        count.number
    ))
}
