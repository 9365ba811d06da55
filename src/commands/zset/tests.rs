//! Sorted sets through the dispatcher, as Redis 7.2 answers.

mod combine;
mod concurrent;
mod members;
mod range;
