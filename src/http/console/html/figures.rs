//! Formats numbers, sizes and durations for display.

/// Stands for a figure that is not known.
pub(super) const UNKNOWN: &str = "–";

pub(super) fn count(number: u64) -> String {
    match number / 1_000 {
        0 => number.to_string(),
        thousands => format!("{},{:03}", count(thousands), number % 1_000),
    }
}

/// A count and its noun, which gains an `s` in the plural.
pub(super) fn counted(number: u64, noun: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{} {noun}{plural}", count(number))
}

/// Formats a number. Below 10 it gets one decimal, unless that is 0.
pub(super) fn decimal(number: f64) -> String {
    if number >= 10.0 {
        return count(number.round() as u64);
    }
    format!("{number:.1}").trim_end_matches(".0").to_owned()
}

/// Formats a number in the largest unit that it reaches. Each unit comes with its size.
fn scaled(number: f64, units: &[(f64, &str)]) -> String {
    let unit = units
        .iter()
        .rfind(|(size, _)| number >= *size)
        .or(units.first());
    unit.map_or_else(String::new, |(size, name)| {
        format!("{} {name}", decimal(number / size))
    })
}

pub(super) fn bytes(bytes: u64) -> String {
    scaled(
        bytes as f64,
        &[
            (1.0, "B"),
            (1e3, "kB"),
            (1e6, "MB"),
            (1e9, "GB"),
            (1e12, "TB"),
        ],
    )
}

pub(super) fn micros(micros: f64) -> String {
    scaled(micros, &[(1.0, "µs"), (1e3, "ms"), (1e6, "s")])
}

pub(super) fn millis(millis: u64) -> String {
    scaled(
        millis as f64,
        &[
            (1.0, "ms"),
            (1e3, "s"),
            (6e4, "min"),
            (3.6e6, "h"),
            (8.64e7, "d"),
        ],
    )
}

pub(super) fn or_unknown<T>(figure: Option<T>, format: fn(T) -> String) -> String {
    figure.map_or_else(|| UNKNOWN.to_owned(), format)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_short() {
        let shown = [
            count(1_002_030),
            decimal(0.0),
            bytes(0),
            bytes(1_540),
            micros(12_345.0),
            millis(90_000),
        ];
        assert_eq!(
            shown,
            ["1,002,030", "0", "0 B", "1.5 kB", "12 ms", "1.5 min"]
        );
    }
}
