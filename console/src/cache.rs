//! Results that the requests of one user share for a few seconds.

use std::any::{Any, TypeId};
use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ::security::Principal;
use ::security::acl::Acls;

use crate::Result;
use crate::shared::lock;

const ENTRIES_MAX: usize = 64;
/// A result is kept for at least this many times as long as it took, up to [`STRETCHED_AGE_MAX`].
const STRETCH: u32 = 10;
const STRETCHED_AGE_MAX: Duration = Duration::from_secs(5);

/// A name, and everything that decides what a user may see.
pub(crate) struct Key {
    pub(crate) name: String,
    pub(crate) principal: Principal,
    pub(crate) address: IpAddr,
    pub(crate) acls: Arc<Acls>,
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, &self.principal, self.address) == (&other.name, &other.principal, other.address)
            && Arc::ptr_eq(&self.acls, &other.acls)
    }
}

struct Computed {
    result: Result<Arc<dyn Any + Send + Sync>>,
    expires: Instant,
}

struct Entry {
    key: (TypeId, Key),
    /// Locked during the computation.
    value: Mutex<Option<Computed>>,
}

/// The least recently used entry is first.
#[derive(Default)]
pub(crate) struct Cache(Mutex<VecDeque<Arc<Entry>>>);

impl Cache {
    pub(crate) fn get<T: Send + Sync + 'static>(
        &self,
        key: Key,
        max_age: Duration,
        compute: impl FnOnce() -> Result<T>,
    ) -> Result<Arc<T>> {
        let (arrived, entry) = (Instant::now(), self.entry((TypeId::of::<T>(), key)));
        let mut value = lock(&entry.value);
        value.take_if(|it| it.expires <= arrived);
        let computed = value.get_or_insert_with(|| {
            let (began, result) = (Instant::now(), compute());
            let age = max_age.max(STRETCHED_AGE_MAX.min(began.elapsed() * STRETCH));
            // An error only goes to the requests that have been waiting for it.
            let expires = Instant::now() + if result.is_ok() { age } else { Duration::ZERO };
            Computed { result: result.map(|it| Arc::new(it) as _), expires }
        });
        Ok(computed.result.clone()?.downcast().expect("the type is part of the key"))
    }

    fn entry(&self, key: (TypeId, Key)) -> Arc<Entry> {
        let mut entries = lock(&self.0);
        let known = entries.iter().position(|it| it.key == key).and_then(|index| entries.remove(index));
        let entry = known.unwrap_or_else(|| Arc::new(Entry { key, value: Mutex::default() }));
        if entries.len() == ENTRIES_MAX {
            entries.pop_front();
        }
        entries.push_back(Arc::clone(&entry));
        entry
    }

    /// Forget all results, including those that are still being computed.
    pub(crate) fn clear(&self) {
        lock(&self.0).clear();
    }

    pub(crate) fn remove_expired(&self) {
        let now = Instant::now();
        lock(&self.0).retain(|entry| {
            Arc::strong_count(entry) > 1 || lock(&entry.value).as_ref().is_some_and(|it| it.expires > now)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Error;

    #[test]
    fn a_result_is_shared_only_under_the_same_permissions() {
        let (cache, acls) = (Cache::default(), Arc::default());
        let key = || Key {
            name: "topics".into(),
            principal: Principal::user("ann"),
            address: [127, 0, 0, 1].into(),
            acls: Arc::clone(&acls),
        };
        let get = |key, value| *cache.get(key, Duration::from_hours(1), || Ok::<usize, _>(value)).unwrap();
        cache.get::<usize>(key(), Duration::from_hours(1), || Err(Error::unavailable(""))).unwrap_err();
        assert_eq!([get(key(), 1), get(key(), 2)], [1, 1]);
        assert_eq!(get(Key { principal: Principal::user("bob"), ..key() }, 3), 3);
        assert_eq!(get(Key { address: [127, 0, 0, 2].into(), ..key() }, 4), 4);
        assert_eq!(get(Key { acls: Arc::default(), ..key() }, 5), 5);
        cache.clear();
        assert_eq!(get(key(), 6), 6);
        for index in 0..ENTRIES_MAX {
            get(Key { name: index.to_string(), ..key() }, index);
        }
        assert_eq!(get(key(), 7), 7);
    }
}
