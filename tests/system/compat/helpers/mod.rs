//! The sibling helpers of `clients/`. The same cases run on each language's installed package.

mod driver;
mod faults;
mod proxy;
mod rules;
