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
    time::{Instant, timeout},
};

/// An older name is looked up again in the background.
const REFRESH_AGE: Duration = Duration::from_secs(10);
const MAX_AGE: Duration = Duration::from_secs(20);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_NAMES: usize = 4 * MAX_LOOKUPS;
/// Closed connections count against no other limit while they wait.
const MAX_WAITING_CONNECTIONS: usize = 512;

/// The address of a caller has port 0.
#[derive(Debug, Default)]
pub(crate) struct PeerNames {
    cache: watch::Sender<Cache>,
    wanted: watch::Sender<BTreeSet<SocketAddr>>,
}

#[derive(Debug, Default)]
struct Cache {
    /// `None` until a server has acknowledged a report.
    is_supported: Option<bool>,
    names: BTreeMap<SocketAddr, (Instant, AddressName)>,
}

impl Cache {
    fn get(&self, address: SocketAddr, max_age: Duration) -> Option<&AddressName> {
        self.names.get(&address).filter(|(at, _)| at.elapsed() < max_age).map(|(_, name)| name)
    }
}

impl PeerNames {
    /// Returns `None` if the servers support no lookups. The name is empty if it is unknown, or if
    /// a limit is reached.
    pub(crate) async fn find(&self, address: SocketAddr) -> Option<AddressName> {
        let is_due = self.cache.borrow().get(address, REFRESH_AGE).is_none();
        if is_due {
            self.wanted.send_if_modified(|it| it.len() < MAX_LOOKUPS && it.insert(address));
        }
        let is_requested = is_due && self.wanted.borrow().contains(&address);
        if is_requested && self.cache.receiver_count() < MAX_WAITING_CONNECTIONS {
            let is_settled =
                |it: &Cache| it.is_supported == Some(false) || it.get(address, MAX_AGE).is_some();
            drop(timeout(LOOKUP_TIMEOUT, self.cache.subscribe().wait_for(is_settled)).await);
        }
        let cache = self.cache.borrow();
        cache.is_supported?.then(|| cache.get(address, MAX_AGE).cloned().unwrap_or_default())
    }

    pub(crate) fn set_supported(&self, is_supported: bool) {
        self.cache.send_if_modified(|it| it.is_supported.replace(is_supported) != it.is_supported);
    }

    /// Waits for addresses without a response. Cancel safe.
    pub(crate) async fn wait_for_lookups(&self) -> Vec<SocketAddr> {
        drop(self.wanted.subscribe().wait_for(|wanted| !wanted.is_empty()).await);
        self.wanted.borrow().iter().copied().collect()
    }

    pub(crate) fn store(&self, addresses: &[SocketAddr], names: Vec<AddressName>) {
        let now = Instant::now();
        self.cache.send_modify(|cache| {
            cache.names.retain(|_, (at, _)| now < *at + MAX_AGE);
            if cache.names.len() + addresses.len() > MAX_NAMES {
                cache.names.clear();
            }
            cache.names.extend(addresses.iter().zip(names).map(|(at, name)| (*at, (now, name))));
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
