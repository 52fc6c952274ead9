//! Host name lookups, each on a thread of its own, so that a slow name delays nothing else.
//!
//! Invariants: at most one lookup per name is running, and all callers share its result; at most [`LOOKUPS_MAX`] are running;
//! nothing is queued; a caller that gives up leaves nothing behind.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, Error, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

/// Lookups that may run at the same time. A lookup of a further name fails at once.
const LOOKUPS_MAX: usize = 64;

/// A lookup that takes this long may outlast its callers' timeouts. Its addresses are kept for their next attempt.
const SLOW: Duration = Duration::from_secs(1);

/// How long the addresses from a slow lookup are kept.
const KEPT_FOR: Duration = Duration::from_secs(10);

/// Resolve `host` with the system's resolver.
pub(crate) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    static SYSTEM: LazyLock<Arc<Resolver>> =
        LazyLock::new(|| Resolver::new(SLOW, |host| Ok((host, 0).to_socket_addrs()?.collect())));
    SYSTEM.resolve(host, port).await
}

type LookUp = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

struct Resolver {
    /// Blocks.
    look_up: Box<LookUp>,
    slow: Duration,
    names: Mutex<Names>,
}

#[derive(Default)]
struct Names {
    running: BTreeMap<String, Arc<Lookup>>,
    /// Slow lookups that succeeded, with the time at which they expire.
    kept: BTreeMap<String, (Instant, Arc<Lookup>)>,
}

#[derive(Default)]
struct Lookup {
    result: OnceLock<io::Result<Vec<SocketAddr>>>,
    waiters: Mutex<Waiters>,
}

#[derive(Default)]
struct Waiters {
    next_ticket: u64,
    wakers: BTreeMap<u64, Waker>,
}

impl Resolver {
    fn new(
        slow: Duration,
        look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self { look_up: Box::new(look_up), slow, names: Mutex::default() })
    }

    async fn resolve(self: &Arc<Self>, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let explain = |error: &Error| Error::new(error.kind(), format!("cannot resolve {host}: {error}"));
        let lookup = self.join_or_start(host).map_err(|error| explain(&error))?;
        let mut addresses = lookup.finished().await.as_ref().map_err(explain)?.clone();
        addresses.iter_mut().for_each(|address| address.set_port(port));
        Ok(addresses)
    }

    fn join_or_start(self: &Arc<Self>, host: &str) -> io::Result<Arc<Lookup>> {
        let (mut names, now) = (lock(&self.names), Instant::now());
        names.kept.retain(|_, (expires, _)| now < *expires);
        if let Some(lookup) = names.running.get(host).or(names.kept.get(host).map(|(_, lookup)| lookup)) {
            return Ok(Arc::clone(lookup));
        }
        if names.running.len() >= LOOKUPS_MAX {
            let message = format!("{LOOKUPS_MAX} other names are still waiting for DNS");
            return Err(Error::new(ErrorKind::ResourceBusy, message));
        }
        let lookup = Arc::new(Lookup::default());
        let (resolver, name, shared) = (Arc::clone(self), host.to_owned(), Arc::clone(&lookup));
        std::thread::Builder::new().name("resolver".to_owned()).spawn(move || resolver.run(name, &shared))?;
        names.running.insert(host.to_owned(), Arc::clone(&lookup));
        Ok(lookup)
    }

    fn run(&self, host: String, lookup: &Arc<Lookup>) {
        // The thread inherits the core of the shard that started it.
        crate::uring::unpin();
        let started = Instant::now();
        let result = (self.look_up)(&host).and_then(|addresses| {
            if addresses.is_empty() {
                return Err(Error::new(ErrorKind::NotFound, "the name has no address"));
            }
            Ok(addresses)
        });
        let mut names = lock(&self.names);
        names.running.remove(&host);
        if result.is_ok() && started.elapsed() >= self.slow {
            names.kept.insert(host, (Instant::now() + KEPT_FOR, Arc::clone(lookup)));
        }
        lookup.result.get_or_init(|| result);
        drop(names);
        let wakers = std::mem::take(&mut lock(&lookup.waiters).wakers);
        wakers.into_values().for_each(Waker::wake);
    }
}

impl Lookup {
    async fn finished(&self) -> &io::Result<Vec<SocketAddr>> {
        let waiter = Waiter::new(self);
        poll_fn(|context| {
            // The waker is stored first, so that a result which arrives in between is not missed.
            lock(&self.waiters).wakers.insert(waiter.ticket, context.waker().clone());
            self.result.get().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Removes a caller's waker when the caller finishes or gives up.
struct Waiter<'a> {
    lookup: &'a Lookup,
    ticket: u64,
}

impl<'a> Waiter<'a> {
    fn new(lookup: &'a Lookup) -> Self {
        let mut waiters = lock(&lookup.waiters);
        waiters.next_ticket += 1;
        Self { lookup, ticket: waiters.next_ticket }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        lock(&self.lookup.waiters).wakers.remove(&self.ticket);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;
    use std::task::{Context, Wake};
    use std::thread::{self, Thread};

    use super::*;

    /// A resolver whose names that start with `slow` hang until the sender is dropped, and its number of lookups.
    fn injected(slow: Duration) -> (Arc<Resolver>, mpsc::Sender<()>, Arc<AtomicUsize>) {
        let (release, released) = mpsc::channel::<()>();
        let (released, lookups) = (Mutex::new(released), Arc::new(AtomicUsize::new(0)));
        let counter = Arc::clone(&lookups);
        let resolver = Resolver::new(slow, move |host| {
            counter.fetch_add(1, Ordering::Relaxed);
            if host.starts_with("slow") {
                let _dropped = lock(&released).recv();
            }
            match host {
                "empty" => Ok(Vec::new()),
                "unknown" => Err(Error::other("no such name")),
                _ => Ok(addresses(0)),
            }
        });
        (resolver, release, lookups)
    }

    fn addresses(port: u16) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, 1], port)), SocketAddr::from(([127, 0, 0, 2], port))]
    }

    fn block_on<T>(future: impl Future<Output = T>) -> T {
        struct Unpark(Thread);
        impl Wake for Unpark {
            fn wake(self: Arc<Self>) {
                self.0.unpark();
            }
        }
        let (waker, mut future) = (Waker::from(Arc::new(Unpark(thread::current()))), pin!(future));
        loop {
            match future.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(output) => return output,
                Poll::Pending => thread::park(),
            }
        }
    }

    fn start_and_give_up(resolver: &Arc<Resolver>, host: &str) {
        assert!(pin!(resolver.resolve(host, 1)).poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }

    #[test]
    fn a_slow_name_takes_one_thread_and_delays_no_other() {
        let (resolver, release, lookups) = injected(Duration::MAX);
        (0..1_000).for_each(|_| start_and_give_up(&resolver, "slow"));
        let lookup = Arc::clone(&lock(&resolver.names).running["slow"]);
        assert!(lock(&lookup.waiters).wakers.is_empty(), "callers that gave up left wakers");
        assert_eq!(block_on(resolver.resolve("healthy", 9092)).unwrap(), addresses(9092));
        assert_eq!(block_on(crate::uring::COMPUTE.run_cancellable(|| Ok(7))).unwrap(), 7);
        drop(release);
        assert!(block_on(lookup.finished()).is_ok());
        assert_eq!(lookups.load(Ordering::Relaxed), 2);
    }

    #[test]
    fn lookups_beyond_the_limit_fail_at_once() {
        let (resolver, _release, _) = injected(Duration::MAX);
        (0..LOOKUPS_MAX).for_each(|number| start_and_give_up(&resolver, &format!("slow-{number}")));
        assert_eq!(block_on(resolver.resolve("another", 1)).unwrap_err().kind(), ErrorKind::ResourceBusy);
        start_and_give_up(&resolver, "slow-0");
    }

    #[test]
    fn only_a_slow_success_is_kept() {
        for (slow, host, expected) in
            [(Duration::ZERO, "healthy", 1), (Duration::MAX, "healthy", 2), (Duration::ZERO, "unknown", 2)]
        {
            let (resolver, _release, lookups) = injected(slow);
            for port in [1, 2] {
                let found = block_on(resolver.resolve(host, port)).ok();
                assert_eq!(found, (host == "healthy").then(|| addresses(port)));
            }
            assert_eq!(lookups.load(Ordering::Relaxed), expected, "{host}, {slow:?}");
        }
    }

    #[test]
    fn errors_name_the_host() {
        let (resolver, _release, _) = injected(Duration::MAX);
        let error = |host| block_on(resolver.resolve(host, 1)).unwrap_err().to_string();
        assert_eq!(error("unknown"), "cannot resolve unknown: no such name");
        assert_eq!(error("empty"), "cannot resolve empty: the name has no address");
    }
}
