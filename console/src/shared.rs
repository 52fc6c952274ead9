//! What all listeners and requests of a node share, and its background thread.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::io;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use crate::cache::Cache;
use crate::relay::Cluster;
use crate::{Backend, LoginStore, Settings};

const BACKGROUND_INTERVAL: Duration = Duration::from_secs(5);
const BACKGROUND_JOBS: &[fn(&Background<'_>)] = &[
    crate::statistics::sample,
    crate::messages::stop_idle_decoder,
    crate::cluster::remove_finished_throttles,
];

/// The console of one node.
pub struct Console {
    pub(crate) backend: Box<dyn Backend>,
    pub(crate) settings: Settings,
    pub(crate) cache: Cache,
    pub(crate) last_request: Mutex<Option<Instant>>,
    states: Mutex<BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>>,
}

impl Console {
    /// Start the background thread, which ends after the console is dropped.
    pub fn start(backend: Box<dyn Backend>, settings: Settings) -> io::Result<Arc<Self>> {
        let (cache, last_request, states) = Default::default();
        let console = Arc::new(Self { backend, settings, cache, last_request, states });
        let weak = Arc::downgrade(&console);
        std::thread::Builder::new().name("console".to_owned()).spawn(move || run_background(&weak))?;
        Ok(console)
    }

    /// The logins that this node owns, about which other nodes ask.
    #[must_use]
    pub fn logins(&self) -> Arc<LoginStore> {
        self.state()
    }

    pub(crate) fn state<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        let mut states = lock(&self.states);
        let state = states.entry(TypeId::of::<T>()).or_insert_with(|| Arc::new(T::default()));
        Arc::clone(state).downcast().expect("the type is the key")
    }
}

fn run_background(console: &Weak<Console>) {
    while let Some(console) = console.upgrade() {
        console.cache.remove_expired();
        let cluster = Cluster::new(console, None, false);
        BACKGROUND_JOBS.iter().for_each(|job| job(&Background(&cluster)));
        drop(cluster);
        std::thread::sleep(BACKGROUND_INTERVAL);
    }
}

/// One round of sampling. It asks as the broker, so its results must be filtered for each user. Brokers refuse its Kafka requests.
pub struct Background<'a>(&'a Cluster);

impl Background<'_> {
    /// The time since the last request to the API.
    #[must_use]
    pub fn idle_for(&self) -> Duration {
        lock(&self.console.last_request).map_or(Duration::MAX, |time| time.elapsed())
    }
}

impl Deref for Background<'_> {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        self.0
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
