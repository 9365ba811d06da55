//! Sorted sets through the dispatcher, as Redis 7.2 answers.

mod apart;
mod combine;
mod members;
mod range;
