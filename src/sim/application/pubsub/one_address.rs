//! Runs of pub/sub behind one address: one partition of strong keys, and a load balancer that sends all clients to the
//! seat. Besides the usual checks, it limits what the fault of each node may do to those clients.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use tokio::task::{JoinHandle, spawn_local};

use super::check::{DEADLINE_MS, Form, Sent};
use super::{BURST_MS, Clients, Incident};
use crate::config::Durability;
use crate::env::clock::simulated_ms;
use crate::env::net::simulated::{Delay, Host};
use crate::env::rng::Sampler;
use crate::node::clients::one_address::check_seat;
use crate::sim::BALANCER_WAIT_MS;
use crate::sim::application::{Run, Variant};
use crate::sim::direct::Outcome;
use crate::sim::machine::Shape;
use crate::sim::plan::{Fault, LARGE_CACHE_BYTES};

const TRIALS: usize = 4;

/// The longest request during the fault of a node without clients.
const HOLD_MAX_MS: u64 = 500;

/// Requests succeed again this soon after a fault of the seat.
const FAILOVER_MAX_MS: u64 = 3_000;

/// How a node fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// Its process is killed.
    Kill,
    /// Its machine loses power.
    PowerLoss,
    /// Its process is paused.
    Stall,
    /// It reaches no other node.
    Cut,
    /// It stops gracefully.
    Restart,
}

/// What happens to a cluster behind one address. The numbers are the milliseconds until the node returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trial {
    /// The seat fails.
    Seat(Failure, u64),
    /// A node without clients fails.
    Idle(Failure, u64),
    /// Such a node is cut off, gets its first PUBLISH and loses power.
    LonePublisher(u64),
    /// The same, but it is cut off only from the seat.
    HiddenPublisher(u64),
}

impl Trial {
    fn draw(random: &mut Sampler) -> Self {
        use Failure::{Cut, Kill, PowerLoss, Restart, Stall};
        let short_ms = 100 + random.below(2_900) as u64;
        let lasts_ms = short_ms * if random.below(2) == 0 { 1 } else { 7 };
        let failures = [Kill, PowerLoss, Stall, Cut, Restart];
        let failure = failures.get(random.below(failures.len()));
        let failure = *failure.expect("the index is in range");
        match random.below(8) {
            0 => Self::LonePublisher(lasts_ms),
            1 => Self::HiddenPublisher(lasts_ms),
            2..5 => Self::Seat(failure, lasts_ms),
            _ => Self::Idle(failure, lasts_ms),
        }
    }

    fn incident(self, node: Host, seat: Host) -> Incident {
        let (faults, lasts_ms) = match self {
            Self::Seat(failure, lasts_ms) | Self::Idle(failure, lasts_ms) => {
                let fault = match failure {
                    Failure::Kill => Fault::Kill(node),
                    Failure::PowerLoss => Fault::PowerLoss(node, lasts_ms),
                    Failure::Stall => Fault::Stop(node),
                    Failure::Cut => Fault::Split(vec![node]),
                    Failure::Restart => return Incident::Restart(node, lasts_ms),
                };
                (vec![fault], lasts_ms)
            }
            Self::LonePublisher(lasts_ms) => (
                vec![Fault::Split(vec![node]), Fault::PowerLoss(node, 1)],
                lasts_ms,
            ),
            Self::HiddenPublisher(lasts_ms) => (
                vec![Fault::OneWay(node, seat), Fault::PowerLoss(node, 1)],
                lasts_ms,
            ),
        };
        Incident::Faults(faults, lasts_ms)
    }
}

pub(super) fn simulate(seed: u64, variant: Variant) -> Outcome {
    let mut random = Sampler::seeded(seed ^ 0x5ea7);
    let machines = 3 + u8::from(random.below(4) == 0);
    let trials = (0..TRIALS).map(|_| Trial::draw(&mut random)).collect();
    play_one_address(seed, machines, trials, variant)
}

/// Takes publishers and subscribers behind one address through these trials.
pub fn play_one_address(seed: u64, machines: u8, trials: Vec<Trial>, variant: Variant) -> Outcome {
    let mut random = Sampler::seeded(seed);
    let shape = Shape {
        machines,
        spares: 0,
        durability: Durability::Always,
        sloppy: true,
        partitions: 1,
        cache_bytes: LARGE_CACHE_BYTES,
    };
    let delay = Delay {
        least_ms: 1,
        more_ms: random.below(3) as u64,
    };
    let body = async move |run: Rc<Run>| {
        run.skew_clocks();
        run.form().await;
        // The prefix between the two spaces is empty.
        run.set_policy(variant, "POLICY SET  STRONG").await;
        run.must("CONFIG SET notify-keyspace-events E$ client.when_cut_off close")
            .await;
        run.cluster.wait_ms(1_000).await;
        let balancer = Rc::new(Balancer {
            clients: Clients::new(&run),
            slowest_ms: Cell::new(0),
            last_failure_ms: Cell::new(None),
        });
        let subscribers = [&Form::SUBSCRIPTIONS[..1], &Form::SUBSCRIPTIONS[..]]
            .map(|commands| spawn_local(Rc::clone(&balancer).subscribe(commands)));
        for trial in trials {
            balancer.go_through(trial).await;
        }
        subscribers.iter().for_each(JoinHandle::abort);
    };
    Run::simulate(seed, random, shape, delay, variant.bug(), false, body)
}

/// The clients, with what `deploy/haproxy.cfg` does for them.
struct Balancer {
    clients: Rc<Clients>,
    slowest_ms: Cell<u64>,
    /// When the last request began that was not acknowledged. The simulated network has no half-close, so a client
    /// learns of a failure up to 2 s later than a real one.
    last_failure_ms: Cell<Option<u64>>,
}

impl Balancer {
    fn is_silent(&self, node: Host) -> bool {
        let cluster = &self.clients.run.cluster;
        cluster.at(node, |it| it.stopped || it.is_powered_off) == Some(true)
    }

    /// The nodes that pass `/readyz?seat`.
    fn seats(&self) -> Vec<Host> {
        let cluster = &self.clients.run.cluster;
        let passes = |host: &Host| {
            let node = cluster.at(*host, |it| it.node()).flatten();
            !self.is_silent(*host) && node.is_some_and(|it| check_seat(&it).is_ok())
        };
        (0..cluster.count).filter(passes).collect()
    }

    /// Holds a new connection until one node is the seat.
    async fn seat(&self) -> Host {
        let (run, began_ms) = (&self.clients.run, simulated_ms());
        loop {
            if let [seat] = *self.seats() {
                let is_in_time = simulated_ms() <= began_ms + FAILOVER_MAX_MS;
                run.require(is_in_time, "a cluster soon has a seat again", began_ms);
                return seat;
            }
            run.cluster.wait_ms(10).await;
        }
    }

    /// Returns once the balancer closes the connections of a node.
    async fn gives_up(&self, node: Host) {
        let mut silent_since_ms = None;
        loop {
            self.clients.run.cluster.wait_ms(50).await;
            if !self.is_silent(node) {
                silent_since_ms = None;
            } else if simulated_ms()
                >= *silent_since_ms.get_or_insert(simulated_ms()) + BALANCER_WAIT_MS
            {
                return;
            }
        }
    }

    async fn subscribe(self: Rc<Self>, commands: &'static [&'static str]) {
        let clients = &self.clients;
        loop {
            let node = self.seat().await;
            tokio::select! {
                biased;
                _ = clients.listen(node, commands) => {}
                () = self.gives_up(node) => clients.history.borrow().close(commands),
            }
            let limit_ms = *clients.run.pick(&[20, 20, 600]);
            let pause_ms = 5 + clients.run.below(limit_ms) as u64;
            clients.run.cluster.wait_ms(pause_ms).await;
        }
    }

    async fn publish(self: Rc<Self>) {
        let (clients, run) = (&self.clients, &self.clients.run);
        while clients.is_publishing.get() {
            let (node, began_ms) = (self.seat().await, simulated_ms());
            let acknowledged = clients.history.borrow().sent.len();
            tokio::select! {
                biased;
                () = clients.send(node) => {}
                () = self.gives_up(node) => {}
            }
            let now_ms = simulated_ms();
            let took_ms = now_ms - began_ms;
            let messages = clients.history.borrow().sent.len() - acknowledged;
            match messages {
                0 => self.last_failure_ms.set(Some(began_ms)),
                1 => self.slowest_ms.set(self.slowest_ms.get().max(took_ms)),
                // The time of a pipeline is that of several requests.
                _ => {}
            }
            let next_ms = now_ms + run.below(300) as u64;
            while (clients.burst_until_ms.get()..next_ms).contains(&simulated_ms()) {
                run.cluster.wait_ms(10).await;
            }
        }
    }

    /// Sends one message through a node that the balancer has not chosen.
    async fn publish_beside(self: Rc<Self>, node: Host) {
        let run = &self.clients.run;
        let text = "stray".to_owned() + &simulated_ms().to_string();
        run.cluster.wait_ms(5).await;
        let (sent_ms, command) = (simulated_ms(), format!("PUBLISH news {text}"));
        let is_acknowledged = tokio::select! {
            biased;
            response = run.send(node, &command) => response.is_ok(),
            () = self.gives_up(node) => false,
        };
        if is_acknowledged {
            self.clients.history.borrow_mut().sent.push(Sent {
                node,
                form: Form::Plain,
                text,
                sent_ms,
                acknowledged_ms: simulated_ms(),
            });
        }
    }

    /// Records each node that becomes the only seat.
    async fn watch_seat(self: Rc<Self>, seats: Rc<RefCell<Vec<Host>>>) {
        loop {
            let seat = self.seat().await;
            if seats.borrow().last() != Some(&seat) {
                self.clients.run.log(&format!("node {seat} is the seat"));
                seats.borrow_mut().push(seat);
            }
            self.clients.run.cluster.wait_ms(20).await;
        }
    }

    async fn go_through(self: &Rc<Self>, trial: Trial) {
        let (clients, run) = (&self.clients, &self.clients.run);
        let (cluster, seat) = (&run.cluster, self.seat().await);
        let others: Vec<Host> = (0..cluster.count).filter(|it| *it != seat).collect();
        let node = match trial {
            Trial::Seat(..) => seat,
            _ => *run.pick(&others),
        };
        let (incident, seats) = (trial.incident(node, seat), Rc::default());
        let mut helpers = vec![spawn_local(Rc::clone(self).watch_seat(Rc::clone(&seats)))];
        clients.is_publishing.set(true);
        let publisher = spawn_local(Rc::clone(self).publish());
        cluster.wait_ms(5 * BURST_MS).await;
        clients.burst().await;
        let began_ms = simulated_ms();
        run.log(&format!("{trial:?}: {incident:?}"));
        if matches!(trial, Trial::LonePublisher(_) | Trial::HiddenPublisher(_)) {
            helpers.push(spawn_local(Rc::clone(self).publish_beside(node)));
        }
        clients.inflict(&incident).await;
        let is_back = async || {
            let is_back = cluster.is_connected() && cluster.is_ready(node);
            cluster.warm_up(node);
            is_back.then_some(()).ok_or_else(String::new)
        };
        run.eventually("a healed cluster reconnects", is_back).await;
        cluster.wait_ms(2_000).await;
        clients.is_publishing.set(false);
        publisher.await.expect("a client does not panic");
        cluster.wait_ms(DEADLINE_MS).await;
        helpers.iter().for_each(JoinHandle::abort);
        self.check(trial, &incident, began_ms, &seats.borrow());
    }

    fn check(&self, trial: Trial, incident: &Incident, began_ms: u64, seats: &[Host]) {
        let (run, mut history) = (&self.clients.run, self.clients.history.borrow_mut());
        let (slowest_ms, failed_ms) = (self.slowest_ms.take(), self.last_failure_ms.take());
        let closes = history.check_connections(run, incident, began_ms);
        let open: Vec<Host> = history.open_nodes().collect();
        run.log(&format!(
            "closed at {closes:?}; last failure at {failed_ms:?}; slowest request {slowest_ms} ms"
        ));
        let is_together = open.len() == 2 && open.iter().all(|it| seats.last() == Some(it));
        run.require(is_together, "clients follow the seat", (open, seats));
        let is_of_seat = matches!(trial, Trial::Seat(..));
        run.require(
            seats.len() <= 1 + usize::from(is_of_seat),
            "a healthy seat keeps its partition",
            seats,
        );
        let closes_max = usize::from(is_of_seat || matches!(trial, Trial::HiddenPublisher(_)));
        for commands in [1, Form::SUBSCRIPTIONS.len()] {
            let own = closes.iter().filter(|((_, it), _)| it.len() == commands);
            let times_ms: Vec<_> = own.flat_map(|(_, times_ms)| times_ms).collect();
            run.require(
                times_ms.len() <= closes_max,
                "no subscriber is closed without need",
                times_ms,
            );
        }
        if is_of_seat {
            let has_ended = failed_ms.is_none_or(|it| it <= began_ms + FAILOVER_MAX_MS);
            run.require(
                has_ended,
                "requests succeed again soon after a fault of the seat",
                failed_ms,
            );
        } else {
            run.require(
                failed_ms.is_none() && slowest_ms <= HOLD_MAX_MS,
                "a node without clients fails unnoticed",
                (failed_ms, slowest_ms),
            );
        }
    }
}
