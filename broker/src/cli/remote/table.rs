//! Answers for people and for scripts: the same rows as a table and as JSON.

use std::fmt;

use serde_json::{Map, Value};

use crate::logging::Escaped;

/// The column whose bytes people see with a unit, under the heading SIZE.
pub(super) const SIZE: &str = "size_bytes";

/// A longer cell does not widen its column, so one long name does not pad every row.
const WIDTH_MAX: usize = 120;

/// Rows with a value for each column.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Table {
    /// As JSON names them; people see them in capitals.
    pub(super) columns: &'static [&'static str],
    pub(super) rows: Vec<Vec<Value>>,
    /// One row, which is told line by line.
    pub(super) is_single: bool,
}

impl Table {
    /// One with a line for each row.
    pub(super) fn list(columns: &'static [&'static str], rows: impl IntoIterator<Item = Vec<Value>>) -> Self {
        Self { columns, rows: rows.into_iter().collect(), is_single: false }
    }

    /// An object for each row, or for the only one.
    pub(super) fn to_json(&self) -> Value {
        let named = |row: &Vec<Value>| {
            let fields = self.columns.iter().map(|column| (*column).to_owned()).zip(row.iter().cloned());
            Value::Object(fields.collect::<Map<String, Value>>())
        };
        let mut rows = self.rows.iter().map(named);
        if self.is_single { rows.next().unwrap_or_default() } else { Value::Array(rows.collect()) }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names =
            self.columns.iter().map(|&column| if column == SIZE { "size" } else { column }.replace('_', " "));
        if self.is_single {
            let width = self.columns.iter().map(|column| column.len()).max().unwrap_or(0);
            let values = self.rows.iter().flatten().map(text_of);
            return names.zip(values).try_for_each(|(name, value)| writeln!(f, "{name:width$}  {value}"));
        }
        let head: Vec<String> = names.map(|name| name.to_uppercase()).collect();
        let cell = |(value, column): (&Value, &&str)| match value.as_u64() {
            Some(bytes) if *column == SIZE => with_unit(bytes),
            _ => text_of(value),
        };
        let rows = self.rows.iter().map(|row| row.iter().zip(self.columns).map(cell).collect());
        let lines: Vec<Vec<String>> = std::iter::once(head).chain(rows).collect();
        let width = |at: usize| {
            lines
                .iter()
                .map(|line| line[at].chars().count())
                .filter(|width| *width <= WIDTH_MAX)
                .max()
                .unwrap_or(0)
        };
        let widths: Vec<usize> = (0..self.columns.len()).map(width).collect();
        for line in &lines {
            let cells = line.iter().zip(&widths).map(|(cell, &width)| format!("{cell:width$}"));
            writeln!(f, "{}", cells.collect::<Vec<_>>().join("  ").trim_end())?;
        }
        Ok(())
    }
}

fn text_of(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::Bool(value) => if *value { "yes" } else { "no" }.to_owned(),
        Value::String(text) => Escaped(text).to_string(),
        Value::Array(some) if some.is_empty() => "-".to_owned(),
        Value::Array(some) => some.iter().map(text_of).collect::<Vec<_>>().join(","),
        other => Escaped(other).to_string(),
    }
}

/// A size in the units that settings take, without a space, so that it stays one field for `awk`.
pub(super) fn with_unit(bytes: u64) -> String {
    let mut units =
        ["KiB", "MiB", "GiB", "TiB"].into_iter().zip(1..5).map(|(unit, power)| (unit, 1u64 << (10 * power)));
    match units.rfind(|(_, size)| bytes >= *size) {
        Some((unit, size)) => format!("{:.1}{unit}", bytes as f64 / size as f64),
        None => format!("{bytes}B"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cell_stays_on_its_line_and_in_its_column() {
        let long = "\x1b".repeat(30_000);
        let rows = [json!("a\x1b[31m\nb"), json!(["\u{202e}"]), json!(long)].map(|name| vec![name, json!(1)]);
        let expected = format!(
            "GROUP         N\na\\x1b[31m\\nb  1\n\\u{{202e}}      1\n{}  1\n",
            r"\x1b".repeat(30_000)
        );
        assert_eq!(Table::list(&["group", "n"], rows).to_string(), expected);
    }

    #[test]
    fn sizes_have_units_for_people_only() {
        let table = Table::list(
            &[SIZE],
            [json!(1023), json!(1536), json!(5u64 << 30), json!(null)].map(|size| vec![size]),
        );
        assert_eq!(table.to_string(), "SIZE\n1023B\n1.5KiB\n5.0GiB\n-\n");
        assert_eq!(table.to_json()[1], json!({"size_bytes": 1536}));
    }

    #[test]
    fn people_and_scripts_are_told_the_same() {
        let rows = vec![vec![json!("a long name"), json!([1, 2])], vec![json!("b"), json!([])]];
        let mut table = Table { columns: &["topic", "in_sync"], rows, is_single: false };
        assert_eq!(table.to_string(), "TOPIC        IN SYNC\na long name  1,2\nb            -\n");
        let json = json!([{"topic": "a long name", "in_sync": [1, 2]}, {"topic": "b", "in_sync": []}]);
        assert_eq!(table.to_json(), json);
        table.rows.truncate(1);
        table.is_single = true;
        assert_eq!(table.to_string(), "topic    a long name\nin sync  1,2\n");
        assert_eq!(table.to_json(), json!({"topic": "a long name", "in_sync": [1, 2]}));
    }
}
