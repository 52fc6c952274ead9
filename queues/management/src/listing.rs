//! Filtering, sorting, paging and column selection. Rows are rendered in batches, so a long list never exists as a tree.

use std::borrow::Cow;
use std::cmp::Ordering;

use admin::http::StatusCode;
use regex_lite::RegexBuilder;
use serde_json::{Value as Json, json};

use crate::call::Call;
use crate::json::ArrayWriter;
use crate::reply::{self, Reply};
use crate::{Error, Result};

/// Objects in one call to the backend, which bounds the work of a shard's turn.
pub const BATCH: usize = 500;
const PAGE_SIZE_DEFAULT: usize = 100;
const PAGE_SIZE_MAX: usize = 500;
const PATTERN_BYTES_MAX: usize = 64 << 10;

/// Dotted paths to the fields to keep. None means all.
pub(crate) struct Columns<'a>(Vec<&'a str>);

impl<'a> Columns<'a> {
    pub(crate) fn of(call: &'a Call<'_>) -> Self {
        Self(call.option("columns").into_iter().flat_map(|list| list.split(',')).collect())
    }

    /// Whether a selected column is in a field for which `is_wanted` holds.
    pub(crate) fn any(&self, is_wanted: impl Fn(&str) -> bool) -> bool {
        self.0.is_empty() || self.0.iter().flat_map(|path| path.split('.').next()).any(is_wanted)
    }

    pub(crate) fn select(&self, json: Json) -> Json {
        match json {
            _ if self.0.is_empty() => json,
            Json::Array(items) => items.into_iter().map(|item| self.select(item)).collect(),
            Json::Object(fields) => {
                fields.into_iter().filter_map(|(name, value)| self.field(name, value)).collect()
            }
            _ => json,
        }
    }

    fn field(&self, name: String, value: Json) -> Option<(String, Json)> {
        if self.0.contains(&name.as_str()) {
            return Some((name, value));
        }
        let inner =
            Self(self.0.iter().filter_map(|path| path.strip_prefix(&name)?.strip_prefix('.')).collect());
        (!inner.0.is_empty()).then(|| (name, inner.select(value)))
    }
}

struct Page {
    number: usize,
    size: usize,
}

impl Page {
    fn of(call: &Call<'_>) -> Result<Option<Self>> {
        let Some(number) = call.option("page") else { return Ok(None) };
        match (number.parse(), call.option("page_size").map_or(Ok(PAGE_SIZE_DEFAULT), str::parse)) {
            (Ok(number @ 1..), Ok(size @ 1..=PAGE_SIZE_MAX)) => Ok(Some(Self { number, size })),
            _ => {
                let reason = format!("page must be at least 1, and page_size from 1 to {PAGE_SIZE_MAX}");
                Err(Error::new(StatusCode::BAD_REQUEST, "invalid_pagination_parameters", reason))
            }
        }
    }

    fn cut<'a, T>(&self, items: &'a [T]) -> Result<&'a [T]> {
        items.chunks(self.size).nth(self.number - 1).or((self.number == 1).then_some(items)).ok_or_else(
            || {
                let reason = format!(
                    "Page out of range, page: {} page size: {}, len: {}",
                    self.number,
                    self.size,
                    items.len()
                );
                Error::new(StatusCode::BAD_REQUEST, "page_out_of_range", reason)
            },
        )
    }
}

fn filter<T>(call: &Call<'_>, items: &mut Vec<T>, name_of: fn(&T) -> Cow<'_, str>) -> Result<()> {
    let Some(name) = call.option("name") else { return Ok(()) };
    if call.flag("use_regex")? {
        let pattern = RegexBuilder::new(name).case_insensitive(true).size_limit(PATTERN_BYTES_MAX).build();
        if let Ok(pattern) = pattern {
            items.retain(|item| pattern.is_match(&name_of(item)));
            return Ok(());
        }
        let pattern = security::NamePattern::new(&format!("(?i){name}"));
        if let Some(problem) = pattern.problem() {
            return Err(Error::bad_request(format!("invalid pattern in name: {problem}")));
        }
        items.retain(|item| pattern.matches(name_of(item).as_bytes()));
    } else {
        let part = name.to_lowercase();
        items.retain(|item| name_of(item).to_lowercase().contains(&part));
    }
    Ok(())
}

/// Numbers sort by value, and after everything else, which sorts as text.
fn sort_key(row: &Json, column: &str) -> (f64, String) {
    match column.split('.').fold(row, |inner, name| &inner[name]) {
        Json::Number(number) => (number.as_f64().unwrap_or_default(), String::new()),
        Json::String(text) => (f64::MIN, text.to_lowercase()),
        Json::Bool(flag) => (f64::MIN, flag.to_string()),
        _ => (f64::MIN, String::new()),
    }
}

fn compare(left: &(f64, String), right: &(f64, String)) -> Ordering {
    left.0.total_cmp(&right.0).then_with(|| left.1.cmp(&right.1))
}

impl Call<'_> {
    /// Respond with `items`, which are in their default order.
    pub(crate) fn list<T>(
        &self,
        items: Vec<T>,
        name_of: fn(&T) -> Cow<'_, str>,
        render: impl Fn(&T) -> Json,
    ) -> Result<Reply> {
        self.list_in_batches(items, name_of, &|batch| Ok(batch.iter().map(&render).collect()))
    }

    /// The same for rows that need the backend, which is asked only about the page unless the sort order needs more.
    pub(crate) fn list_in_batches<T>(
        &self,
        mut items: Vec<T>,
        name_of: fn(&T) -> Cow<'_, str>,
        render: &impl Fn(&[T]) -> Result<Vec<Json>>,
    ) -> Result<Reply> {
        let (page, total) = (Page::of(self)?, items.len());
        // RabbitMQ filters only paged lists.
        if page.is_some() {
            filter(self, &mut items, name_of)?;
        }
        match self.option("sort") {
            None => {}
            Some("name") => items.sort_by_cached_key(|item| name_of(item).to_lowercase()),
            Some(column) => {
                let mut keys = Vec::with_capacity(items.len());
                for batch in items.chunks(BATCH) {
                    keys.extend(render(batch)?.iter().map(|row| sort_key(row, column)));
                }
                let mut keyed: Vec<_> = keys.into_iter().zip(items).collect();
                keyed.sort_by(|left, right| compare(&left.0, &right.0));
                items = keyed.into_iter().map(|(_, item)| item).collect();
            }
        }
        if self.flag("sort_reverse")? {
            items.reverse();
        }
        let (shown, mut writer) = match &page {
            None => (&items[..], ArrayWriter::new()),
            Some(page) => {
                let shown = page.cut(&items)?;
                let counts = json!({
                    "page": page.number, "page_size": page.size, "page_count": items.len().div_ceil(page.size),
                    "total_count": total, "filtered_count": items.len(), "item_count": shown.len(),
                });
                (shown, ArrayWriter::in_object(&counts, "items"))
            }
        };
        let columns = Columns::of(self);
        for batch in shown.chunks(BATCH) {
            writer.extend(render(batch)?.into_iter().map(|row| columns.select(row)))?;
        }
        Ok(reply::encoded(writer.finish()))
    }
}
