//! Fits rows of text into a width without dropping any. A table that is too wide is split into several, each of which
//! repeats the first column. A cell that is still too wide is wrapped.

const GAP: usize = 2;

/// A column that has to wrap starts a new table if less than this is left beside the others.
const WRAPPED_MIN: usize = 30;

/// A column's index and width.
type Column = (usize, usize);

/// Splits a text into lines of at most `width` characters, after a space or comma where there is one.
pub(super) fn wrap(text: &str, width: usize) -> Vec<&str> {
    let (mut lines, mut rest) = (Vec::new(), text);
    while let Some((limit, _)) = rest.char_indices().nth(width.max(1)) {
        let (fitting, _) = rest.split_at(limit);
        let end = fitting.rfind([' ', ',']).map_or(limit, |at| at + 1);
        let (line, tail) = rest.split_at(outside_command(rest, end));
        if tail.is_empty() {
            break;
        }
        lines.push(line.trim_end());
        rest = tail.trim_start();
    }
    lines.push(rest);
    lines
}

/// Moves a line break out of a suggested command, which must stay on one line to be pasted.
fn outside_command(text: &str, at: usize) -> usize {
    let (before, after) = text.split_at(at);
    let open = before
        .rfind('`')
        .filter(|it| text.split_at(*it).1.starts_with("`dynamo "));
    match (open, after.find('`')) {
        (Some(0), Some(close)) => at + close + 1,
        (Some(open), Some(_)) => open,
        _ => at,
    }
}

/// Returns the lines of a table whose first row is its header.
pub(super) fn lines(rows: &[Vec<String>], width: usize) -> Vec<String> {
    let widest = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..rows.first().map_or(0, Vec::len)).map(widest).collect();
    let mut lines = Vec::new();
    for columns in split(&widths, width) {
        if !lines.is_empty() {
            lines.push(String::new());
        }
        for row in rows {
            lines.extend(row_lines(row, &columns));
        }
    }
    lines
}

/// Distributes the columns over tables.
fn split(widths: &[usize], width: usize) -> Vec<Vec<Column>> {
    let mut columns = widths.iter().copied().enumerate();
    let Some((_, first)) = columns.next() else {
        return Vec::new();
    };
    let others: usize = columns.clone().map(|(_, it)| GAP + it).sum();
    let first = first.min(width.saturating_sub(others.min(GAP + WRAPPED_MIN)));
    let room = width.saturating_sub(first + GAP);
    let (mut tables, mut table, mut left) = (Vec::new(), vec![(0, first)], room);
    for (index, wanted) in columns {
        let needed = if wanted > room { WRAPPED_MIN } else { wanted };
        if needed > left && table.len() > 1 {
            tables.push(std::mem::replace(&mut table, vec![(0, first)]));
            left = room;
        }
        table.push((index, wanted.min(left)));
        left = left.saturating_sub(wanted + GAP);
    }
    tables.push(table);
    tables
}

fn row_lines(row: &[String], columns: &[Column]) -> Vec<String> {
    let cell = |&(index, width): &Column| wrap(row.get(index).map_or("", String::as_str), width);
    let cells: Vec<Vec<&str>> = columns.iter().map(cell).collect();
    let line = |number: usize| {
        let parts = cells
            .iter()
            .zip(columns)
            .map(|(cell, &(_, width))| format!("{:width$}", cell.get(number).unwrap_or(&"")));
        parts.collect::<Vec<String>>().join(&" ".repeat(GAP))
    };
    let height = cells.iter().map(Vec::len).max().unwrap_or(0);
    (0..height).map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_wraps_at_separators_or_else_anywhere() {
        assert_eq!(wrap("ab cd,ef", 6), ["ab cd,", "ef"]);
        assert_eq!(wrap("ééééé", 2), ["éé", "éé", "é"]);
        assert_eq!(wrap("", 2), [""]);
    }

    #[test]
    fn every_table_fits_and_loses_nothing() {
        let sizes = [1, 29, 45, 97, 250];
        for number in 0..sizes.len().pow(4) {
            let size = |column: u32| sizes[number / sizes.len().pow(column) % sizes.len()];
            let row = [("a", 0), ("b", 1), ("c", 2), ("d", 3)];
            let rows = [row.map(|(it, column)| it.repeat(size(column))).to_vec()];
            let lines = lines(&rows, 100);
            assert!(lines.iter().all(|it| it.len() <= 100), "{lines:#?}");
            let tables = lines.split(String::is_empty).count();
            let count = |letter| lines.concat().matches(letter).count();
            assert_eq!(
                ["a", "b", "c", "d"].map(count),
                [size(0) * tables, size(1), size(2), size(3)]
            );
            if rows[0].join("  ").len() <= 100 {
                assert_eq!(lines, [rows[0].join("  ")]);
            }
        }
    }
}
