//! A map from MQTT topic filters that finds all filters for a topic.
//!
//! It is a radix tree over the bytes of the filters, so a filter adds at most two nodes however many levels it has. Matching visits a node
//! at most once. A clone shares all nodes, and a change copies one path. Nothing recurses, because clients choose the depth.

use std::mem;
use std::sync::Arc;

use smallvec::SmallVec;

/// Comparing or skipping this many bytes counts as one step.
const BYTES_PER_STEP: usize = 16;

/// Values by topic filter. The filters must be valid: a wildcard is a whole level, and `#` is the last.
#[derive(Debug, Clone)]
pub(crate) struct FilterTree<V> {
    root: Node<V>,
}

/// Apart from the root, a node has a label, and a value or at least two children.
#[derive(Debug, Clone)]
struct Node<V> {
    label: Box<[u8]>,
    /// Sorted by the first byte of their labels.
    children: Box<[(u8, Arc<Self>)]>,
    value: Option<V>,
}

impl<V> Default for FilterTree<V> {
    fn default() -> Self {
        Self { root: Node::new(&[]) }
    }
}

impl<V: Clone> FilterTree<V> {
    /// Whether it has no filters.
    pub(crate) fn is_empty(&self) -> bool {
        self.root.children.is_empty() && self.root.value.is_none()
    }

    /// The value of exactly this filter.
    pub(crate) fn get(&self, filter: &str) -> Option<&V> {
        let (mut node, mut rest) = (&self.root, filter.as_bytes());
        while let Some(&first) = rest.first() {
            node = node.child(first)?;
            rest = rest.strip_prefix(&*node.label)?;
        }
        node.value.as_ref()
    }

    /// The value of this filter, which is added if it is missing.
    pub(crate) fn get_or_default(&mut self, filter: &str) -> &mut V
    where
        V: Default,
    {
        let (mut node, mut rest) = (&mut self.root, filter.as_bytes());
        while let Some(&first) = rest.first() {
            let index = node.position(first).unwrap_or_else(|index| {
                let mut children = mem::take(&mut node.children).into_vec();
                children.reserve_exact(1);
                children.insert(index, (first, Arc::new(Node::new(rest))));
                node.children = children.into();
                index
            });
            node = Arc::make_mut(&mut node.children[index].1);
            let common = node.label.iter().zip(rest).take_while(|(a, b)| a == b).count();
            if common < node.label.len() {
                node.split_at(common);
            }
            rest = &rest[common..];
        }
        node.value.get_or_insert_default()
    }

    /// Remove a filter, and return its value.
    pub(crate) fn remove(&mut self, filter: &str) -> Option<V> {
        let (mut parent, mut rest) = (&mut self.root, filter.as_bytes());
        while let Some(&first) = rest.first() {
            let index = parent.position(first).ok()?;
            rest = rest.strip_prefix(&*parent.children[index].1.label)?;
            if rest.is_empty() {
                return parent.clear_child(index);
            }
            parent = Arc::make_mut(&mut parent.children[index].1);
        }
        parent.value.take()
    }

    /// Visit the value of each filter that matches `topic`. Gives up when `spend` refuses a number of steps.
    pub(crate) fn visit<'a>(
        &'a self,
        topic: &[u8],
        spend: impl Fn(usize) -> bool,
        mut visit: impl FnMut(&'a V),
    ) {
        let mut open = SmallVec::<[_; 8]>::new();
        open.push((&self.root, 0));
        while let Some((node, start)) = open.pop() {
            let mut at = start;
            let fits = node.label.iter().all(|byte| advance(*byte, topic, &mut at));
            if !spend(1 + (at - start) / BYTES_PER_STEP) {
                return;
            }
            if !fits {
                continue;
            }
            if at == topic.len() || node.label.ends_with(b"#") {
                node.value.iter().for_each(&mut visit);
            }
            let literal = topic.get(at).copied().unwrap_or(b'/');
            if !is_wildcard(literal) {
                open.extend(node.child(literal).map(|child| (child, at)));
            }
            // A filter that starts with a wildcard does not match a topic that starts with `$`.
            if at > 0 || literal != b'$' {
                let low = node.children.iter().take_while(|(first, _)| *first <= b'+');
                low.filter(|(first, _)| is_wildcard(*first)).for_each(|(_, child)| open.push((child, at)));
            }
        }
    }
}

const fn is_wildcard(byte: u8) -> bool {
    matches!(byte, b'+' | b'#')
}

/// Match one byte of a filter. The topic counts as followed by `/`, after which only `#` matches, so that `a/#` matches `a`.
#[inline]
fn advance(byte: u8, topic: &[u8], at: &mut usize) -> bool {
    match (byte, topic.get(*at..)) {
        (b'#', _) => true,
        (_, None) => false,
        (b'+', Some(rest)) => {
            *at += rest.iter().take_while(|it| **it != b'/').count();
            true
        }
        (_, Some(rest)) => {
            *at += 1;
            byte == rest.first().copied().unwrap_or(b'/')
        }
    }
}

impl<V> Node<V> {
    fn new(label: &[u8]) -> Self {
        Self { label: label.into(), children: Box::default(), value: None }
    }

    fn position(&self, first: u8) -> Result<usize, usize> {
        self.children.binary_search_by_key(&first, |child| child.0)
    }

    fn child(&self, first: u8) -> Option<&Self> {
        self.position(first).ok().map(|index| &*self.children[index].1)
    }
}

impl<V: Clone> Node<V> {
    fn split_at(&mut self, length: usize) {
        let mut lower = mem::replace(self, Self::new(&self.label[..length]));
        lower.label = lower.label[length..].into();
        self.children = [(lower.label[0], Arc::new(lower))].into();
    }

    fn clear_child(&mut self, index: usize) -> Option<V> {
        let child = Arc::make_mut(&mut self.children[index].1);
        let value = child.value.take();
        if child.children.is_empty() {
            let mut children = mem::take(&mut self.children).into_vec();
            children.remove(index);
            self.children = children.into();
            self.merge_with_only_child();
        } else {
            child.merge_with_only_child();
        }
        value
    }

    fn merge_with_only_child(&mut self) {
        if let (false, None, [(_, child)]) = (self.label.is_empty(), &self.value, &mut *self.children) {
            let child = Arc::make_mut(child);
            self.label = [&*self.label, &child.label].concat().into();
            (self.value, self.children) = (child.value.take(), mem::take(&mut child.children));
        }
    }
}

impl<V> Drop for Node<V> {
    fn drop(&mut self) {
        let mut open = mem::take(&mut self.children).into_vec();
        while let Some((_, child)) = open.pop() {
            if let Some(mut child) = Arc::into_inner(child) {
                open.extend(mem::take(&mut child.children));
            }
        }
    }
}
