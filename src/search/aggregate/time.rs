//! The functions of expressions on Unix times in seconds. All use UTC, and give null for a time beyond the year 9999.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::TimeZone;

use super::functions::Function;
use crate::search::SearchError;
use crate::search::error::check_limit;
use crate::search::value::Value;

/// A directive can ask for 255 bytes of padding, so this also bounds the output.
const FORMAT_BYTES_MAX: usize = 256;

const MINUTE_SECONDS: i64 = 60;
const HOUR_SECONDS: i64 = 3600;
const DAY_SECONDS: i64 = 86_400;

fn timestamp(value: &Value) -> Option<Timestamp> {
    let seconds = value.to_number().filter(|seconds| seconds.is_finite())?;
    Timestamp::from_second(seconds as i64).ok()
}

/// Rounds a time down, or gives a part of its date. As in Redis, a time before 1970 has none.
pub(super) fn part(function: Function, value: &Value) -> Option<i64> {
    let time = timestamp(value).filter(|_| value.to_number() >= Some(0.0))?;
    let (seconds, date) = (time.as_second(), TimeZone::UTC.to_datetime(time).date());
    let rounded = |unit: i64| seconds - seconds % unit;
    Some(match function {
        Function::Minute => rounded(MINUTE_SECONDS),
        Function::Hour => rounded(HOUR_SECONDS),
        Function::Day => rounded(DAY_SECONDS),
        Function::Month => rounded(DAY_SECONDS) - i64::from(date.day() - 1) * DAY_SECONDS,
        Function::DayOfWeek => date.weekday().to_sunday_zero_offset().into(),
        Function::DayOfMonth => date.day().into(),
        Function::DayOfYear => (date.day_of_year() - 1).into(),
        Function::MonthOfYear => (date.month() - 1).into(),
        Function::Year => date.year().into(),
        _ => return None,
    })
}

pub(super) fn format(value: &Value, format: &[u8]) -> Result<Value, SearchError> {
    check_limit(
        format.len(),
        FORMAT_BYTES_MAX,
        "bytes in the format of a time",
    )?;
    let text = timestamp(value).and_then(|time| {
        let zoned = time.to_zoned_datetime(TimeZone::UTC);
        BrokenDownTime::from(&zoned).to_string(format).ok()
    });
    let text = text.filter(|text| !text.is_empty());
    Ok(text.map_or(Value::Null, |text| Value::text(text.as_bytes())))
}

pub(super) fn parse(text: &[u8], format: &[u8]) -> Result<Value, SearchError> {
    check_limit(
        format.len(),
        FORMAT_BYTES_MAX,
        "bytes in the format of a time",
    )?;
    let parsed = BrokenDownTime::parse_prefix(format, text).ok();
    let seconds = parsed.and_then(|(parts, _)| seconds(&parts));
    Ok(seconds.map_or(Value::Null, |seconds| Value::Number(seconds as f64)))
}

/// The parts that a format lacks are zero, as in C: the year 1900, January, and the day before the first.
fn seconds(parts: &BrokenDownTime) -> Option<i64> {
    if let Ok(time) = parts.to_timestamp() {
        return Some(time.as_second());
    }
    let (date, days) = if let Ok(date) = parts.to_date() {
        (date, 0)
    } else {
        let first = Date::new(parts.year().unwrap_or(1900), parts.month().unwrap_or(1), 1);
        (first.ok()?, i64::from(parts.day().unwrap_or(0)) - 1)
    };
    let time = DateTime::from_parts(date, parts.to_time().unwrap_or_default());
    Some(TimeZone::UTC.to_timestamp(time).ok()?.as_second() + days * DAY_SECONDS)
}
