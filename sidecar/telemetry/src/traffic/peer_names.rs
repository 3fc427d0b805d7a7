//! Caches the names that the servers infer for the peers of connections without mTLS. The stream of
//! traffic reports carries the lookups.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use lictor_api::traffic::{MAX_LOOKUPS, v1::AddressName};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout},
};

/// An older name is looked up again in the background.
const REFRESH_AGE: Duration = Duration::from_secs(10);
const MAX_AGE: Duration = Duration::from_secs(20);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// An unknown caller may be a new pod, whose address kubelet publishes within this time.
const RETRY_DELAY: Duration = Duration::from_secs(4);
const MAX_NAMES: usize = 4 * MAX_LOOKUPS;
/// Closed connections count against no other limit while they wait.
const MAX_WAITING_CONNECTIONS: usize = 512;

/// The address of a caller has port 0.
#[derive(Debug, Default)]
pub struct PeerNames {
    cache: watch::Sender<Cache>,
    wanted: watch::Sender<BTreeSet<SocketAddr>>,
}

#[derive(Debug, Default)]
struct Cache {
    /// `None` until a server has acknowledged a report.
    is_supported: Option<bool>,
    entries: BTreeMap<SocketAddr, Entry>,
}

#[derive(Debug)]
struct Entry {
    name: AddressName,
    stored: Instant,
    needs_retry: bool,
    refusal_reported: Option<Instant>,
}

impl Cache {
    fn get(&self, address: SocketAddr, max_age: Duration) -> Option<&Entry> {
        self.entries.get(&address).filter(|entry| entry.stored.elapsed() < max_age)
    }
}

impl PeerNames {
    /// Returns `None` if the servers support no lookups. The name is empty if it is unknown, or if
    /// a limit is reached.
    pub async fn find(&self, address: SocketAddr) -> Option<AddressName> {
        let is_due = self.cache.borrow().get(address, REFRESH_AGE).is_none();
        if is_due {
            self.request(address, |_| true).await;
        }
        let retry_at = || {
            let cache = self.cache.borrow();
            cache
                .get(address, MAX_AGE)
                .filter(|it| it.needs_retry)
                .map(|it| it.stored + RETRY_DELAY)
        };
        if let Some((at, waiting)) = retry_at().zip(self.begin_wait()) {
            sleep_until(at).await;
            drop(waiting);
            if retry_at().is_some() {
                self.request(address, |entry| !entry.needs_retry).await;
            }
        }
        let cache = self.cache.borrow();
        let name = cache.get(address, MAX_AGE).map(|entry| entry.name.clone());
        cache.is_supported?.then(|| name.unwrap_or_default())
    }

    /// Servers record a refused call from its lookup. The call itself causes none if the name is
    /// cached or its connection is already counted, which can predate the protection of `address`.
    pub fn report_refusal(&self, address: SocketAddr) {
        let mut is_due = true;
        self.cache.send_if_modified(|cache| {
            if let Some(Entry { refusal_reported, .. }) = cache.entries.get_mut(&address) {
                is_due = refusal_reported.is_none_or(|at| at.elapsed() >= REFRESH_AGE);
                if is_due {
                    *refusal_reported = Some(Instant::now());
                }
            }
            false
        });
        if is_due {
            self.queue_lookup(address);
        }
    }

    pub(crate) fn queue_lookup(&self, address: SocketAddr) {
        self.wanted.send_if_modified(|it| it.len() < MAX_LOOKUPS && it.insert(address));
    }

    /// Requests a lookup, and waits for it unless the cached entry is usable.
    async fn request(&self, address: SocketAddr, is_usable: fn(&Entry) -> bool) {
        self.queue_lookup(address);
        let is_requested = self.wanted.borrow().contains(&address);
        let Some(mut cache) = self.begin_wait().filter(|_| is_requested) else { return };
        let is_settled = |it: &Cache| {
            it.is_supported == Some(false) || it.get(address, MAX_AGE).is_some_and(is_usable)
        };
        drop(timeout(LOOKUP_TIMEOUT, cache.wait_for(is_settled)).await);
    }

    fn begin_wait(&self) -> Option<watch::Receiver<Cache>> {
        (self.cache.receiver_count() < MAX_WAITING_CONNECTIONS).then(|| self.cache.subscribe())
    }

    pub fn set_supported(&self, is_supported: bool) {
        self.cache.send_if_modified(|it| it.is_supported.replace(is_supported) != it.is_supported);
    }

    /// Waits for addresses without a response. Cancel safe.
    pub async fn wait_for_lookups(&self) -> Vec<SocketAddr> {
        drop(self.wanted.subscribe().wait_for(|wanted| !wanted.is_empty()).await);
        self.wanted.borrow().iter().copied().collect()
    }

    pub fn store(&self, addresses: &[SocketAddr], names: Vec<AddressName>) {
        let now = Instant::now();
        self.cache.send_modify(|Cache { entries, .. }| {
            entries.retain(|_, entry| now < entry.stored + MAX_AGE);
            if entries.len() + addresses.len() > MAX_NAMES {
                entries.clear();
            }
            for (address, name) in addresses.iter().zip(names) {
                let old = entries.get(address);
                let needs_retry = address.port() == 0 && name.name.is_empty() && old.is_none();
                let refusal_reported = old.and_then(|it| it.refusal_reported);
                let entry = Entry { name, stored: now, needs_retry, refusal_reported };
                entries.insert(*address, entry);
            }
        });
        self.wanted.send_modify(|wanted| addresses.iter().for_each(|it| _ = wanted.remove(it)));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unknown_caller_is_looked_up_twice() {
        let (names, start) = (PeerNames::default(), Instant::now());
        let job = AddressName { name: "shop/job".to_owned(), requires_mtls: false };
        names.set_supported(true);
        let respond = async {
            for name in [AddressName::default(), job.clone()] {
                names.store(&names.wait_for_lookups().await, vec![name]);
            }
        };
        let (found, _) =
            tokio::join!(names.find(([10, 0, 0, 1], 0).into()), timeout(MAX_AGE, respond));
        assert_eq!((found, start.elapsed()), (Some(job), RETRY_DELAY));
    }

    #[tokio::test(start_paused = true)]
    async fn refusal_is_looked_up_once_despite_a_cached_name() {
        let (names, address) = (PeerNames::default(), SocketAddr::from(([10, 0, 0, 1], 80)));
        let lookups_after_refusal = || {
            names.store(&[address], vec![AddressName::default()]);
            names.report_refusal(address);
            names.wait_for_lookups().now_or_never()
        };
        assert_eq!(lookups_after_refusal(), Some(vec![address]));
        assert_eq!(lookups_after_refusal(), None);
        advance(REFRESH_AGE).await;
        assert_eq!(lookups_after_refusal(), Some(vec![address]));
    }

    #[tokio::test(start_paused = true)]
    async fn name_is_cached_refreshed_and_expired() {
        let (names, address) = (PeerNames::default(), SocketAddr::from(([10, 0, 0, 1], 80)));
        let api = AddressName { name: "api".to_owned(), requires_mtls: true };
        names.set_supported(true);
        let respond = async { names.store(&names.wait_for_lookups().await, vec![api.clone()]) };
        assert_eq!(tokio::join!(names.find(address), respond).0.as_ref(), Some(&api));
        for lookups in [None, Some(vec![address])] {
            assert_eq!(names.find(address).now_or_never(), Some(Some(api.clone())));
            assert_eq!(names.wait_for_lookups().now_or_never(), lookups);
            advance(REFRESH_AGE).await;
        }
        assert_eq!(names.find(address).await, Some(AddressName::default()));
        names.set_supported(false);
        assert_eq!(names.find(address).now_or_never(), Some(None));
    }
}
