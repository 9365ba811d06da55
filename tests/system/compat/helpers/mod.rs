//! The sibling helpers of `clients/`. The same cases run on each language's installed package.

mod cart;
mod cluster;
mod driver;
mod faults;
mod proxy;
mod rules;
