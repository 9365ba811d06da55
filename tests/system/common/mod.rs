//! What tests with a real process share: starting one, and talking to it.

pub(crate) mod admission;
pub(crate) mod mount;
pub(crate) mod needs;
pub(crate) mod ports;
pub(crate) mod report;
pub(crate) mod server;
pub(crate) mod wire;
pub(crate) mod writers;
