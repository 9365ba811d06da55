//! Injects faults into machines and the network, and ends them.

use super::machine::Machine;
use super::plan::Fault;
use super::script::Cluster;
use super::world::Machines;
use crate::env::net::simulated::{Delay, Host, with};
use crate::store::disk::simulated::Survival;

impl Cluster {
    /// Injects a fault. Returns false if its target is no member.
    pub fn strike(&self, fault: &Fault) -> bool {
        strike(&self.machines, fault)
    }

    /// Ends a fault.
    pub fn end_fault(&self, fault: &Fault) {
        end_fault(&self.machines, fault);
    }
}

/// Injects a fault. Returns false if its target has not joined yet or has left.
pub(super) fn strike(machines: &Machines, fault: &Fault) -> bool {
    let mut machines = machines.borrow_mut();
    let is_found = finds(&machines, fault);
    let count = machines.len() as Host;
    let mut at = |host: Host, act: &mut dyn FnMut(&mut Machine)| {
        if let Some(machine) = machines.get_mut(usize::from(host)) {
            act(machine);
        }
    };
    match fault {
        Fault::Kill(host) => at(*host, &mut Machine::kill),
        Fault::PowerLoss(host, seed) => at(*host, &mut |machine| {
            machine.lose_power(Survival::Torn(*seed));
        }),
        Fault::Stop(host) => at(*host, &mut |machine| machine.stopped = machine.is_running()),
        Fault::Split(side) => {
            for (one, other) in across(side, count) {
                with(|network| {
                    network.cut(one, other);
                    network.cut(other, one);
                });
            }
        }
        Fault::OneWay(from, to) => with(|network| network.cut(*from, *to)),
        Fault::Slow(one, other, ms) => {
            let delay = Some(Delay {
                least_ms: *ms,
                more_ms: *ms,
            });
            with(|network| {
                network.set_delay(*one, *other, delay);
                network.set_delay(*other, *one, delay);
            });
        }
        Fault::Reset(one, other) => {
            let wakers = with(|network| network.reset(*one, *other));
            wakers.into_iter().for_each(std::task::Waker::wake);
        }
        Fault::Clock(host, ahead) => at(*host, &mut |machine| machine.set_clock(*ahead)),
        Fault::BrokenLog(host) => at(*host, &mut |machine| machine.break_log()),
        Fault::OldCopy(host) => at(*host, &mut Machine::back_up),
        Fault::Wipe(host) => at(*host, &mut |machine| {
            machine.kill();
            machine.wipe();
        }),
        Fault::Network(fault) => fault.begin(&mut machines),
    }
    is_found
}

/// Whether the fault hits members of the cluster.
fn finds(machines: &[Machine], fault: &Fault) -> bool {
    let is_member = |host: &Host| {
        let machine = machines.get(usize::from(*host));
        machine.is_some_and(Machine::belongs)
    };
    match fault {
        Fault::Split(side) => side.iter().any(is_member),
        Fault::Network(fault) => is_member(&fault.node),
        Fault::OneWay(one, other) | Fault::Slow(one, other, _) | Fault::Reset(one, other) => {
            is_member(one) && is_member(other)
        }
        Fault::Kill(host)
        | Fault::PowerLoss(host, _)
        | Fault::Stop(host)
        | Fault::Clock(host, _)
        | Fault::BrokenLog(host)
        | Fault::OldCopy(host)
        | Fault::Wipe(host) => is_member(host),
    }
}

/// Ends a fault.
pub(super) fn end_fault(machines: &Machines, fault: &Fault) {
    let mut machines = machines.borrow_mut();
    let count = machines.len() as Host;
    let mut at = |host: Host, act: &mut dyn FnMut(&mut Machine)| {
        if let Some(machine) = machines.get_mut(usize::from(host)) {
            act(machine);
        }
    };
    match fault {
        Fault::Kill(host) | Fault::PowerLoss(host, _) | Fault::Wipe(host) => {
            at(*host, &mut Machine::restart);
        }
        Fault::Stop(host) => at(*host, &mut Machine::resume),
        Fault::Split(side) => {
            for (one, other) in across(side, count) {
                with(|network| {
                    network.heal(one, other);
                    network.heal(other, one);
                });
            }
        }
        Fault::OneWay(from, to) => with(|network| network.heal(*from, *to)),
        Fault::Slow(one, other, _) => with(|network| {
            network.set_delay(*one, *other, None);
            network.set_delay(*other, *one, None);
        }),
        Fault::Reset(..) | Fault::Clock(..) => {}
        Fault::Network(fault) => fault.end(count),
        Fault::BrokenLog(host) => at(*host, &mut |machine| {
            machine.kill();
            machine.restart();
        }),
        Fault::OldCopy(host) => at(*host, &mut |machine| {
            machine.put_back();
            machine.restart();
        }),
    }
}

/// Pairs of machines on different sides.
fn across(side: &[Host], count: Host) -> Vec<(Host, Host)> {
    let others = (0..count).filter(|host| !side.contains(host));
    let pairs = others.flat_map(|other| side.iter().map(move |one| (*one, other)));
    pairs.collect()
}
