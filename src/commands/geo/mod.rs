//! Geospatial commands, on sorted sets whose scores encode coordinates.

mod places;
mod radius;
mod search;
mod table;
mod table_radius;

pub(super) use table::COMMANDS;
pub(super) use table_radius::COMMANDS as RADIUS;

#[cfg(test)]
mod tests;
