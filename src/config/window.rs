//! Hours of the day in which background work may begin, by UTC: `22:00-06:00`.

use std::fmt;

use crate::types::WallMs;

const DAY_MINUTES: u64 = 24 * 60;

/// A daily time window in UTC. The default is all day.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Window(Option<(u16, u16)>);

impl Window {
    /// Parses `HH:MM-HH:MM`. An empty string means all day.
    pub fn parse(text: &str) -> Option<Self> {
        if text.is_empty() {
            return Some(Self(None));
        }
        let (from, to) = text.split_once('-')?;
        let both = (minute(from)?, minute(to)?);
        (both.0 != both.1).then_some(Self(Some(both)))
    }

    /// Whether `now` is within the window.
    pub fn has(self, now: WallMs) -> bool {
        let minute = (now.0 / 60_000 % DAY_MINUTES) as u16;
        match self.0 {
            None => true,
            Some((from, to)) if from < to => (from..to).contains(&minute),
            // The window spans midnight.
            Some((from, to)) => minute >= from || minute < to,
        }
    }
}

fn minute(text: &str) -> Option<u16> {
    let (hour, minute) = text.trim().split_once(':')?;
    let (hour, minute) = (hour.parse::<u16>().ok()?, minute.parse::<u16>().ok()?);
    (hour < 24 && minute < 60).then_some(hour * 60 + minute)
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((from, to)) = self.0 else {
            return Ok(());
        };
        let (from, to) = ((from / 60, from % 60), (to / 60, to % 60));
        write!(f, "{:02}:{:02}-{:02}:{:02}", from.0, from.1, to.0, to.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_may_span_midnight() {
        let at = |hour: u64, minute: u64| WallMs((hour * 60 + minute) * 60_000 + 5 * 86_400_000);
        let night = Window::parse("22:30-6:00").expect("a window");
        assert_eq!(night.to_string(), "22:30-06:00");
        assert!(night.has(at(23, 0)) && night.has(at(5, 59)) && night.has(at(22, 30)));
        assert!(!night.has(at(6, 0)) && !night.has(at(22, 29)));
        let day = Window::parse("08:00-09:00").expect("a window");
        assert!(day.has(at(8, 0)) && !day.has(at(9, 0)) && !day.has(at(7, 59)));
        assert!(Window::default().has(at(3, 0)) && Window::parse("") == Some(Window::default()));
        for wrong in ["x", "1-2", "24:00-01:00", "01:00-01:00", "01:60-02:00"] {
            assert_eq!(Window::parse(wrong), None, "{wrong}");
        }
    }
}
