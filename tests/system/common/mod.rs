//! Helpers to start and query real server processes.

pub(crate) mod admission;
pub(crate) mod mount;
pub(crate) mod needs;
pub(crate) mod ports;
pub(crate) mod relay;
pub(crate) mod report;
pub(crate) mod server;
pub(crate) mod wire;
pub(crate) mod writers;
