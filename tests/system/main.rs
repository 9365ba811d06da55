//! Tests that run the real program, with real sockets, disks and clients.
//!
//! They are one binary, so that the shared code compiles once and tests that mostly wait run side by side.

#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "tests of processes use real time and threads, and fail by panicking"
)]

mod cluster;
mod common;
mod compat;
mod crash;
mod demo;
mod documents;
mod hostile;
mod models;
mod peer_port;
mod redis_rs;
mod release;
mod startup;
