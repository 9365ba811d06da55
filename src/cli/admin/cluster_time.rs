//! Makes this process run by the cluster's time, because that decides which keys have expired and when a backup was
//! taken. Only the signatures of S3 requests keep the machine's clock.

use super::progress::note;
use crate::cli::client::Client;
use crate::env::Clock;
use crate::types::WallMs;

/// A greater difference gets a warning, as it does from the doctor.
const SKEW_MAX_MS: u64 = 1_000;

/// Sets the wall time of [`Clock::System`]. It is then right to within a round trip.
pub(super) fn adopt(client: &mut Client) -> anyhow::Result<()> {
    let (clock, asked) = (Clock::System, Clock::System.now());
    let Some(time) = ask(client)? else {
        note(
            "warning: using this machine's clock for TTLs, because this user may run neither TIME nor INFO",
        );
        return Ok(());
    };
    clock.steer(Some(clock.offset_of(time)));
    let (ahead_ms, round_trip_ms) = (clock.machine_ahead_ms(), asked.elapsed().as_millis() as u64);
    if ahead_ms.unsigned_abs() > SKEW_MAX_MS + round_trip_ms {
        let seconds = (ahead_ms.unsigned_abs() + 500) / 1_000;
        let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
        note(&format!(
            "warning: this machine's clock is {seconds} s {side} the cluster's; using the cluster's time"
        ));
    } else if (0..=round_trip_ms as i64 + 1).contains(&ahead_ms) {
        // The machine's clock agrees, and is more exact.
        clock.steer(Some(clock.machine_offset_us()));
    }
    Ok(())
}

fn ask(client: &mut Client) -> anyhow::Result<Option<WallMs>> {
    let micros: Option<u64> = if let Some([seconds, micros]) = client.call(&["TIME"])?.as_array() {
        format!("{}{:0>6}", seconds.plain(), micros.plain())
            .parse()
            .ok()
    } else {
        let info = client.call(&["INFO", "server"])?;
        let text = String::from_utf8_lossy(info.as_bulk().unwrap_or_default());
        text.lines()
            .find_map(|it| it.strip_prefix("server_time_usec:")?.parse().ok())
    };
    Ok(micros.map(|it| WallMs(it / 1_000)))
}
