//! Operations on one side of a simulated connection: write, read, poll and close.

use std::io;
use std::task::Context;

use super::{Network, Packet};

impl Network {
    pub(super) fn send(&mut self, id: u64, side: usize, parcel: Packet) -> io::Result<()> {
        let connection = self
            .connections
            .get_mut(&id)
            .ok_or(io::ErrorKind::BrokenPipe)?;
        if connection.reset[side] {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        connection.directions[side].flight.push_back(parcel);
        self.schedule(id, side);
        Ok(())
    }

    pub(super) fn read(&mut self, id: u64, side: usize, most: usize) -> io::Result<Vec<u8>> {
        let connection = self
            .connections
            .get_mut(&id)
            .ok_or(io::ErrorKind::NotConnected)?;
        let direction = &mut connection.directions[1 - side];
        if !direction.arrived.is_empty() {
            let rest = direction
                .arrived
                .split_off(most.min(direction.arrived.len()));
            self.received_bytes += direction.arrived.len() as u64;
            return Ok(std::mem::replace(&mut direction.arrived, rest));
        }
        if connection.reset[side] {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        if direction.closed {
            return Ok(Vec::new());
        }
        Err(io::ErrorKind::WouldBlock.into())
    }

    pub(super) fn has_ended(&self, id: u64, side: usize) -> bool {
        let connection = self.connections.get(&id);
        connection.is_none_or(|one| one.reset[side] || one.directions[1 - side].closed)
    }

    pub(super) fn is_readable(&mut self, id: u64, side: usize, context: &Context<'_>) -> bool {
        let Some(connection) = self.connections.get_mut(&id) else {
            return true;
        };
        let reset = connection.reset[side];
        let direction = &mut connection.directions[1 - side];
        if reset || direction.closed || !direction.arrived.is_empty() {
            return true;
        }
        if !direction
            .wakers
            .iter()
            .any(|waker| waker.will_wake(context.waker()))
        {
            direction.wakers.push(context.waker().clone());
        }
        false
    }

    pub(super) fn close(&mut self, id: u64, side: usize) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        if !std::mem::replace(&mut connection.open[side], false) {
            return;
        }
        if connection.open == [false, false] {
            self.connections.remove(&id);
            return;
        }
        // As in TCP, closing with unread data resets the connection.
        let unread = !connection.directions[1 - side].arrived.is_empty();
        let parcel = if unread {
            Packet::Reset
        } else {
            Packet::Closed
        };
        // This fails after a reset, when there is no peer to notify.
        let _ = self.send(id, side, parcel);
    }
}
