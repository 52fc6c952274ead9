//! Filtering, sorting and paging of lists.

use std::cmp::Ordering;

use serde::Serialize;

use crate::{Call, Error, Result};

const PAGE_SIZE_DEFAULT: usize = 50;
const PAGE_SIZE_MAX: usize = 500;

/// A value of `sort`, and its ascending order.
type Column<'a, T> = (&'a str, fn(&T, &T) -> Ordering);

/// The parameters `q`, `sort`, `order`, `page` and `page_size` of a request.
#[derive(Debug)]
pub struct Listing {
    filter: String,
    sort: Option<String>,
    /// Whether `order` is `desc`.
    pub is_descending: bool,
    page: usize,
    page_size: usize,
}

/// One page of a list.
#[derive(Debug, Serialize)]
pub struct Page<T> {
    /// The rows on this page.
    pub items: Vec<T>,
    /// The number of rows on all pages.
    pub total: usize,
    /// Its number, from 1.
    pub page: usize,
    /// The number of rows on a full page.
    pub page_size: usize,
}

impl Call<'_> {
    /// How the request wants a list.
    pub fn listing(&self) -> Result<Listing> {
        let (page, page_size) =
            (self.parse("page")?.unwrap_or(1), self.parse("page_size")?.unwrap_or(PAGE_SIZE_DEFAULT));
        if page == 0 || !(1..=PAGE_SIZE_MAX).contains(&page_size) {
            return Err(Error::bad_request(format!(
                "page starts at 1, and page_size is 1 to {PAGE_SIZE_MAX}"
            )));
        }
        let is_descending = match self.optional("order") {
            None | Some("" | "asc") => false,
            Some("desc") => true,
            Some(_) => return Err(Error::bad_request("order must be asc or desc")),
        };
        let filter = self.optional("q").unwrap_or_default().to_lowercase();
        let sort = self.optional("sort").filter(|name| !name.is_empty()).map(str::to_owned);
        Ok(Listing { filter, sort, is_descending, page, page_size })
    }
}

impl Listing {
    /// Whether `text` contains the filter, ignoring case.
    #[must_use]
    pub fn matches(&self, text: &str) -> bool {
        self.filter.is_empty() || text.to_lowercase().contains(&self.filter)
    }

    /// The column to sort by.
    #[must_use]
    pub fn sort(&self) -> Option<&str> {
        self.sort.as_deref()
    }

    /// Sort by the requested column, or else by the first. Equal rows keep their order.
    pub fn sort_by<T>(&self, rows: &mut [T], columns: &[Column<'_, T>]) -> Result<()> {
        let Some((_, compare)) = columns.iter().find(|(name, _)| self.sort().is_none_or(|it| it == *name))
        else {
            let names: Vec<_> = columns.iter().map(|(name, _)| *name).collect();
            return Err(Error::bad_request(format!("sort must be one of {}", names.join(", "))));
        };
        rows.sort_by(|a, b| if self.is_descending { compare(b, a) } else { compare(a, b) });
        Ok(())
    }

    /// The requested page, or the last one if the list is shorter.
    #[must_use]
    pub fn page<T>(&self, rows: Vec<T>) -> Page<T> {
        let (total, page_size) = (rows.len(), self.page_size);
        let page = self.page.min(total.div_ceil(page_size)).max(1);
        Page {
            items: rows.into_iter().skip((page - 1) * page_size).take(page_size).collect(),
            total,
            page,
            page_size,
        }
    }
}

impl<T> Page<T> {
    /// Convert the rows.
    pub fn map<U>(self, convert: impl FnMut(T) -> U) -> Page<U> {
        let Self { items, total, page, page_size } = self;
        Page { items: items.into_iter().map(convert).collect(), total, page, page_size }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_past_the_end_is_the_last_page() {
        for (page, expected) in [(1, (1, vec![3, 2])), (2, (2, vec![1])), (usize::MAX, (2, vec![1]))] {
            let listing =
                Listing { filter: String::new(), sort: None, is_descending: true, page, page_size: 2 };
            let mut rows = vec![2, 3, 1];
            listing.sort_by(&mut rows, &[("number", i32::cmp)]).unwrap();
            let found = listing.page(rows);
            assert_eq!((found.page, found.items), expected);
            assert_eq!(listing.page(Vec::<i32>::new()).page, 1);
        }
    }
}
