//! Tests of membership: merge laws, formats, the machines' effects, and clusters on a simulated
//! network.

mod bootstrap;
mod codec;
mod convergence;
mod detector;
mod gathering;
mod gossip;
mod laws;
mod lifecycle;
mod network;
mod values;
