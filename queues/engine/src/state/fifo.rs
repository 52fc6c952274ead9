//! A FIFO whose older entries are in the log.
//!
//! Its entries are ordered by id: first the returned ones, then those in pages, then the tail.

use std::collections::{BTreeMap, VecDeque};
use std::task::Poll;

use queue_types::QueueId;
use serde::{Deserialize, Serialize};

use super::entry::{Body, Entry, Expiry, FifoId, Totals};
use super::{shrink_tree, tree_memory};
use crate::clock::NEVER;
use crate::log::Log;

/// The ids that one page can cover.
pub(crate) const PAGE_SPAN: usize = 512;
/// Only this many pages at the head are ever decoded in memory.
const LOADED_PAGES: usize = 3;

/// Which entries of a page record are still in the FIFO.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Members {
    first: u64,
    bits: [u64; PAGE_SPAN / 64],
}

impl Members {
    fn place(&self, id: u64) -> Option<(usize, u64)> {
        let index = usize::try_from(id.checked_sub(self.first)?).ok().filter(|&index| index < PAGE_SPAN)?;
        Some((index / 64, 1 << (index % 64)))
    }

    pub(crate) fn contains(&self, id: u64) -> bool {
        self.place(id).is_some_and(|(word, bit)| self.bits[word] & bit != 0)
    }

    pub(crate) fn count(&self) -> usize {
        self.bits.iter().map(|word| word.count_ones() as usize).sum()
    }

    pub(super) fn lowest(&self) -> Option<u64> {
        let word = self.bits.iter().position(|&word| word != 0)?;
        self.first.checked_add(word as u64 * 64 + u64::from(self.bits[word].trailing_zeros()))
    }

    /// The id after the highest member.
    pub(crate) fn end(&self) -> u64 {
        let word = self.bits.iter().rposition(|&word| word != 0).unwrap_or(0);
        self.first.saturating_add(word as u64 * 64 + 64 - u64::from(self.bits[word].leading_zeros()))
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) offset: u64,
    pub(crate) members: Members,
    earliest_written: Expiry,
    /// The earliest expiry that remained when the page was last checked.
    #[serde(skip)]
    pub(crate) earliest_checked: u64,
    /// Its decoded entries, or only the first ones.
    #[serde(skip)]
    loaded: Box<[Entry]>,
}

impl Page {
    /// No member expires before this time.
    pub(crate) fn earliest(&self) -> u64 {
        self.earliest_written.get().max(self.earliest_checked)
    }

    fn lacks_head(&self) -> bool {
        self.loaded.last().map(|last| last.id) < self.members.lowest()
    }

    fn load(&mut self, log: &mut Log, waiter: Option<QueueId>) {
        if self.lacks_head() {
            self.loaded = log.page(self.offset, waiter).unwrap_or_default().into();
        }
    }

    fn loaded_members(&self) -> impl Iterator<Item = &Entry> {
        let lowest = self.members.lowest().unwrap_or(u64::MAX);
        let start = self.loaded.partition_point(|entry| entry.id < lowest);
        self.loaded[start..].iter().filter(|entry| self.members.contains(entry.id))
    }
}

/// The progress of the search for expired entries in the middle of a FIFO.
#[derive(Debug, Default)]
pub(crate) struct ExpiryScan {
    /// No entry expires before this time, except those that a running pass has yet to see.
    pub(crate) earliest: u64,
    pub(crate) not_before: u64,
    /// The next id of the running pass.
    pub(crate) cursor: Option<u64>,
    /// The running pass removes what had expired when it began, so that equal TTLs expire in order.
    pub(crate) cutoff: u64,
    pub(crate) pages_read: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Fifo {
    pub(crate) id: FifoId,
    pub(crate) totals: Totals,
    pub(crate) returned: BTreeMap<u64, Entry>,
    pub(crate) pages: VecDeque<Page>,
    pub(crate) tail: VecDeque<Entry>,
    /// The id after the last one that was pushed.
    #[serde(skip)]
    pub(crate) next_id: Option<u64>,
    #[serde(skip)]
    pub(crate) scan: ExpiryScan,
    /// How many entries can leave before the next read-ahead.
    #[serde(skip)]
    until_read_ahead: usize,
}

impl Fifo {
    pub(crate) fn new(id: FifoId) -> Self {
        Self { id, scan: ExpiryScan { earliest: NEVER, ..ExpiryScan::default() }, ..Self::default() }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.totals.count == 0
    }

    pub(super) fn push(&mut self, entry: &Entry) {
        self.next_id = entry.id.checked_add(1);
        self.tail.push_back(*entry);
        self.count(entry);
    }

    pub(super) fn put_back(&mut self, entry: &Entry) {
        self.returned.insert(entry.id, *entry);
        self.count(entry);
    }

    fn count(&mut self, entry: &Entry) {
        self.totals.add(entry);
        self.scan.earliest = self.scan.earliest.min(entry.expiry.get());
    }

    pub(super) fn remove(&mut self, entry: &Entry) -> Option<()> {
        let id = entry.id;
        if self.tail.front().is_some_and(|front| front.id <= id) {
            if self.tail.pop_front_if(|front| front.id == id).is_none() {
                self.tail.remove(self.tail.binary_search_by_key(&id, |entry| entry.id).ok()?);
            }
        } else if self.returned.remove(&id).is_none() {
            let index = if self.pages.front()?.members.contains(id) { 0 } else { self.page_from(id) };
            let members = &mut self.pages.get_mut(index).filter(|page| page.members.contains(id))?.members;
            let (word, bit) = members.place(id)?;
            members.bits[word] &= !bit;
            if members.lowest().is_none() {
                self.pages.remove(index);
            }
        }
        self.totals.subtract(entry);
        Some(())
    }

    /// Replace the tail by the page at `offset`, which has the same entries.
    pub(super) fn page_out(&mut self, offset: u64) -> Option<()> {
        let mut members = Members { first: self.tail.front()?.id, bits: Default::default() };
        let mut earliest = NEVER;
        for entry in self.tail.drain(..) {
            let (word, bit) = members.place(entry.id)?;
            members.bits[word] |= bit;
            earliest = earliest.min(entry.expiry.get());
        }
        let earliest_written = Expiry::new(earliest);
        self.pages.push_back(Page {
            offset,
            members,
            earliest_written,
            earliest_checked: 0,
            loaded: Box::default(),
        });
        Some(())
    }

    /// The offset of the last page, if it and the tail together cover at most `span` ids.
    pub(crate) fn extensible_page(&self, span: usize) -> Option<u64> {
        // A running search for expired entries must not continue in the middle of a page.
        let page = self.pages.back().filter(|_| self.scan.cursor.is_none())?;
        (self.tail.back()?.id - page.members.first < span as u64).then_some(page.offset)
    }

    /// Replace the last page and the tail by the page at `offset`, which has the entries of both.
    pub(super) fn extend_page(&mut self, offset: u64) -> Option<()> {
        let page = self.pages.back_mut()?;
        page.offset = offset;
        for entry in self.tail.drain(..) {
            let (word, bit) = page.members.place(entry.id)?;
            page.members.bits[word] |= bit;
            page.earliest_written = Expiry::new(page.earliest_written.get().min(entry.expiry.get()));
            page.earliest_checked = page.earliest_checked.min(entry.expiry.get());
        }
        Some(())
    }

    /// The index of the first page with a member from `id` on.
    pub(crate) fn page_from(&self, id: u64) -> usize {
        self.pages.partition_point(|page| page.members.end() <= id)
    }

    /// The id of the first entry.
    pub(crate) fn head_id(&self) -> Option<u64> {
        let returned = self.returned.keys().next().copied();
        returned.or_else(|| self.pages.front()?.members.lowest()).or_else(|| Some(self.tail.front()?.id))
    }

    /// The id after that of the last entry.
    pub(crate) fn end_id(&self) -> u64 {
        let tail = self.tail.back().map(|entry| entry.id + 1);
        let returned = || self.returned.keys().next_back().map_or(0, |id| id + 1);
        tail.or(self.pages.back().map(|page| page.members.end())).unwrap_or_else(returned)
    }

    /// The first entry, if it is in memory.
    fn known_head(&self) -> Option<&Entry> {
        self.returned.values().next().or_else(|| match self.pages.front() {
            Some(page) => page.loaded_members().next(),
            None => self.tail.front(),
        })
    }

    /// The first entry does not expire before this time.
    pub(crate) fn head_expiry(&self) -> u64 {
        let unread = || self.pages.front().map_or(NEVER, Page::earliest);
        self.known_head().map_or_else(unread, |entry| entry.expiry.get())
    }

    /// The first entry of a FIFO that has one. Pending while its page is read.
    pub(crate) fn head(&mut self, log: &mut Log, queue: QueueId) -> Poll<Entry> {
        if self.returned.is_empty()
            && let Some(page) = self.pages.front_mut().filter(|page| page.lacks_head())
        {
            page.load(log, Some(queue));
            log.cache.read_ahead(self.pages.iter().skip(1).take(4).map(|page| Body::page(page.offset)));
        }
        self.known_head().copied().map_or(Poll::Pending, Poll::Ready)
    }

    /// Called for each body that is needed from the head. Keeps the following ones on their way from the log.
    pub(crate) fn read_ahead(&mut self, log: &mut Log, has_missed: bool) {
        if self.until_read_ahead > 0 && !has_missed {
            self.until_read_ahead -= 1;
            return;
        }
        self.pages.iter_mut().take(LOADED_PAGES).for_each(|page| page.load(log, None));
        let next_pages = self.pages.iter().skip(LOADED_PAGES).take(2);
        log.cache.read_ahead(next_pages.map(|page| Body::page(page.offset)));
        let loaded = self.pages.iter().take_while(|page| !page.loaded.is_empty());
        let tail = (loaded.clone().count() == self.pages.len()).then_some(&self.tail).into_iter().flatten();
        let entries = self.returned.values().chain(loaded.flat_map(Page::loaded_members)).chain(tail);
        self.until_read_ahead =
            log.cache.read_ahead(entries.take(LOADED_PAGES * PAGE_SPAN).map(Entry::body)) / 2;
    }

    /// The next entries from id `from` on, at most a page of them. Empty at the end of the FIFO.
    pub(crate) fn entries_from(&self, from: u64, log: &mut Log, waiter: Option<QueueId>) -> Poll<Vec<Entry>> {
        let returned: Vec<Entry> =
            self.returned.range(from..).take(PAGE_SPAN).map(|(_, entry)| *entry).collect();
        if !returned.is_empty() {
            return Poll::Ready(returned);
        }
        let Some(page) = self.pages.get(self.page_from(from)) else {
            return Poll::Ready(self.tail.iter().filter(|entry| entry.id >= from).copied().collect());
        };
        let is_loaded = page.loaded.last().is_some_and(|last| last.id + 1 >= page.members.end());
        let entries = if is_loaded { Some(page.loaded.to_vec()) } else { log.page(page.offset, waiter) };
        let Some(mut entries) = entries else { return Poll::Pending };
        entries.retain(|entry| entry.id >= from && page.members.contains(entry.id));
        Poll::Ready(entries)
    }

    pub(crate) fn unload(&mut self) {
        self.pages.iter_mut().take(LOADED_PAGES).for_each(|page| page.loaded = Box::default());
    }

    /// Keep only the next `count` decoded entries of the first page, and one of each later page so that it is not decoded again early.
    pub(crate) fn unload_after(&mut self, mut count: usize) {
        for page in self.pages.iter_mut().take(LOADED_PAGES) {
            if page.loaded.len() > count {
                page.loaded = page.loaded_members().take(count).copied().collect();
            }
            count = 1;
        }
    }

    /// Free unused capacity, and return the memory that remains.
    pub(super) fn shrink(&mut self) -> usize {
        shrink_tree(&mut self.returned);
        if self.tail.len() < self.tail.capacity() / 4 {
            self.tail.shrink_to(2 * self.tail.len());
        }
        if self.pages.len() < self.pages.capacity() / 4 {
            self.pages.shrink_to(2 * self.pages.len());
        }
        let loaded: usize = self.pages.iter().take(LOADED_PAGES).map(|page| page.loaded.len()).sum();
        (self.tail.capacity() + loaded) * size_of::<Entry>()
            + self.pages.capacity() * size_of::<Page>()
            + tree_memory(&self.returned)
    }
}
