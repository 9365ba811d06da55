//! A steady load for scripts, and the availability and latency that its clients saw.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use super::link::Link;
use super::reply::Reply;
use crate::env::clock::{simulated_ms, sleep};
use crate::env::net::simulated::Host;
use crate::env::{rng, task};

/// Enough keys to reach every partition.
const KEYS: u64 = 512;

/// When clients send.
#[derive(Clone, Copy, Debug)]
pub enum Pace {
    /// Each node gets a request at this interval in milliseconds, however many are unanswered.
    Every(u64),
    /// Each node has this many clients. A client sends its next request when it has a reply.
    Clients(usize),
}

#[derive(Clone, Debug)]
struct Sample {
    is_write: bool,
    /// Since the load began.
    began_ms: u64,
    took_ms: u64,
    error: Option<String>,
}

/// Requests and their outcomes. Times count from the start of the load.
#[derive(Clone, Debug, Default)]
pub struct Samples(Vec<Sample>);

/// Sends SETs and GETs of random keys, half of each, to these nodes for `ms`, and waits for all replies.
pub async fn load(nodes: &[Host], pace: Pace, ms: u64) -> Samples {
    let start_ms = simulated_ms();
    let samples = Rc::new(RefCell::new(Vec::new()));
    let mut tasks = Vec::new();
    match pace {
        Pace::Every(interval_ms) => {
            let pools: Vec<Rc<RefCell<Vec<Link>>>> = nodes.iter().map(|_| Rc::default()).collect();
            while simulated_ms() < start_ms + ms {
                for (node, pool) in nodes.iter().zip(&pools) {
                    let (pool, samples) = (Rc::clone(pool), Rc::clone(&samples));
                    let mut link = pool.borrow_mut().pop().unwrap_or_else(|| Link::to(*node));
                    tasks.push(task::local("request", async move {
                        let sample = request(&mut link, start_ms).await;
                        samples.borrow_mut().push(sample);
                        pool.borrow_mut().push(link);
                    }));
                }
                sleep(Duration::from_millis(interval_ms)).await;
            }
        }
        Pace::Clients(count) => {
            for node in nodes.iter().flat_map(|node| vec![*node; count]) {
                let samples = Rc::clone(&samples);
                tasks.push(task::local("client", async move {
                    let mut link = Link::to(node);
                    while simulated_ms() < start_ms + ms {
                        let sample = request(&mut link, start_ms).await;
                        samples.borrow_mut().push(sample);
                    }
                }));
            }
        }
    }
    for task in tasks {
        task.await.expect("a client does not panic");
    }
    Samples(samples.take())
}

async fn request(link: &mut Link, start_ms: u64) -> Sample {
    let (began_ms, is_write) = (simulated_ms(), rng::random_u64().is_multiple_of(2));
    let key = format!("load:{}", rng::random_u64() % KEYS);
    let words = if is_write {
        vec!["SET".to_owned(), key, began_ms.to_string()]
    } else {
        vec!["GET".to_owned(), key]
    };
    let error = match link.ask(&[words]).await.as_deref() {
        Ok([Reply::Error(text)]) => Some(text.clone()),
        Ok(_) => None,
        Err(silence) => Some(format!("{silence:?}")),
    };
    Sample {
        is_write,
        began_ms: began_ms - start_ms,
        took_ms: simulated_ms() - began_ms,
        error,
    }
}

impl Samples {
    fn filter(&self, keep: impl Fn(&Sample) -> bool) -> Self {
        Self(self.0.iter().filter(|one| keep(one)).cloned().collect())
    }

    /// The requests that began in this time.
    #[must_use]
    pub fn during(&self, ms: Range<u64>) -> Self {
        self.filter(|one| ms.contains(&one.began_ms))
    }

    /// The SETs.
    #[must_use]
    pub fn writes(&self) -> Self {
        self.filter(|one| one.is_write)
    }

    /// The GETs.
    #[must_use]
    pub fn reads(&self) -> Self {
        self.filter(|one| !one.is_write)
    }

    /// The number of requests that succeeded.
    pub fn successes(&self) -> usize {
        self.0.len() - self.failures()
    }

    /// The number of requests that failed.
    pub fn failures(&self) -> usize {
        self.0.iter().filter(|one| one.error.is_some()).count()
    }

    /// The share of requests that succeeded, in percent.
    pub fn availability(&self) -> f64 {
        100.0 * self.successes() as f64 / self.0.len() as f64
    }

    /// The latency of this percentile, failures included.
    pub fn latency_ms(&self, percentile: usize) -> u64 {
        let mut all: Vec<u64> = self.0.iter().map(|one| one.took_ms).collect();
        all.sort_unstable();
        let place = all.len().saturating_sub(1) * percentile / 100;
        all.get(place).copied().unwrap_or(0)
    }

    /// When the last failed request began, and when the last error arrived.
    pub fn last_failure_ms(&self) -> Option<(u64, u64)> {
        let failed = || self.0.iter().filter(|one| one.error.is_some());
        let began = failed().map(|one| one.began_ms).max();
        began.zip(failed().map(|one| one.began_ms + one.took_ms).max())
    }
}

impl fmt::Display for Samples {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, part) in [("SET", self.writes()), ("GET", self.reads())] {
            let [p50, p99, max] = [50, 99, 100].map(|percentile| part.latency_ms(percentile));
            let (share, count) = (part.availability(), part.0.len());
            write!(
                out,
                "\n  {name}: {share:.2} % of {count}, p50 {p50} ms, p99 {p99} ms, max {max} ms"
            )?;
        }
        let mut errors: BTreeMap<&str, usize> = BTreeMap::new();
        for error in self.0.iter().filter_map(|one| one.error.as_deref()) {
            *errors.entry(error).or_default() += 1;
        }
        errors
            .iter()
            .try_for_each(|(error, count)| write!(out, "\n  {count} x {error}"))
    }
}
