//! Sample keys for the demo to rebalance and repair. They are written in batches and verified at the end.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};

use super::{Demo, print_line};
use crate::cli::client::request;
use crate::resp::Value;

/// Commands per pipelined batch.
const BATCH: u64 = 200;

const TRIES: usize = 50;
const PAUSE: Duration = Duration::from_millis(200);

fn key(number: u64) -> String {
    format!("fill:{number}")
}

fn value(number: u64) -> String {
    format!("value {number}")
}

impl Demo {
    /// Writes the given number of keys. Fails if a write is rejected.
    pub(super) fn fill(&mut self, rest: &str) -> anyhow::Result<()> {
        let count: u64 = rest.parse().context("expected a number of keys")?;
        let from = self.filled;
        let words = |number| vec!["SET".to_owned(), key(number), value(number)];
        self.each(1, from..from + count, words, |_, answer| match answer {
            Value::Simple(_) => Ok(()),
            other => bail!("{}", other.plain()),
        })?;
        self.filled = from + count;
        Ok(print_line(&format!("{count} keys"))?)
    }

    /// Checks that node `number` can read all the keys.
    pub(super) fn check_filled(&mut self, number: usize) -> anyhow::Result<()> {
        let words = |number| vec!["GET".to_owned(), key(number)];
        self.each(number, 0..self.filled, words, |place, answer| {
            let found = answer.plain();
            ensure!(
                found == value(place),
                "lost on node {number}: {} is {found}",
                key(place)
            );
            Ok(())
        })
    }

    fn each(
        &mut self,
        node: usize,
        all: std::ops::Range<u64>,
        words: impl Fn(u64) -> Vec<String>,
        take: impl Fn(u64, &Value) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut from = all.start;
        while from < all.end {
            let batch = from..all.end.min(from + BATCH);
            let requests = batch.clone().map(|number| request(&words(number)));
            let answers = self.answered(node, &requests.collect::<Vec<_>>())?;
            from = batch.end;
            for (number, answer) in batch.zip(&answers) {
                take(number, answer)?;
            }
        }
        Ok(())
    }

    /// Sends a batch and returns its replies. Retries while any is an error, as can happen on a busy machine.
    fn answered(&mut self, node: usize, requests: &[Vec<u8>]) -> anyhow::Result<Vec<Value>> {
        let client = self.nodes.client(node)?;
        let mut answers = Vec::new();
        for _ in 0..TRIES {
            client.send(&requests.concat())?;
            answers.clear();
            for _ in requests {
                answers.push(client.receive()?);
            }
            if !answers
                .iter()
                .any(|answer| matches!(answer, Value::Error(_)))
            {
                break;
            }
            sleep(PAUSE);
        }
        Ok(answers)
    }
}
