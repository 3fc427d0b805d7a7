//! The labels that identify a series of calls.

use lictor_api::{
    mesh::v1::ReportedProblem, names::prefix, spiffe::is_service_name, traffic::v1,
    types::traffic::is_unidentified_caller,
};

/// Maximum length of a label that is not validated. Service names have the same limit, so a full
/// report stays below the maximum message size.
const MAX_NAME_BYTES: usize = 128;

/// The identifying fields of a [`v1::Series`]. The data path borrows the strings.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Labels<S> {
    is_inbound: bool,
    is_http: bool,
    is_plaintext: bool,
    peer: S,
    peer_datacenter: S,
    upstream: S,
    subset: S,
    route: S,
    gateway: S,
    linked_service: S,
}

/// Owned labels, with service and datacenter names in lower case.
pub(super) type SeriesKey = Labels<String>;

impl<'a> Labels<&'a str> {
    /// Returns the labels of a TCP connection from the service `caller`.
    #[inline]
    pub fn inbound(caller: &'a str) -> Self {
        Self { is_inbound: true, peer: caller, ..Self::default() }
    }

    /// Returns the labels of a TCP connection to the upstream `dialed` that went to `peer`.
    #[inline]
    pub fn outbound(dialed: &'a str, peer: &'a str, subset: &'a str) -> Self {
        // The name of a prepared query is not a service name.
        let is_redirected = !dialed.eq_ignore_ascii_case(peer) && is_service_name(dialed);
        let upstream = if is_redirected { dialed } else { "" };
        Self { peer, upstream, subset, ..Self::default() }
    }

    pub(crate) fn plaintext(is_inbound: bool, peer: &'a str) -> Self {
        Self { is_inbound, is_plaintext: true, peer, ..Self::default() }
    }

    /// Returns these labels for a peer in `datacenter`. `None` is the sidecar's own datacenter.
    #[inline]
    pub fn in_datacenter(self, datacenter: Option<&'a str>) -> Self {
        Self { peer_datacenter: datacenter.unwrap_or_default(), ..self }
    }

    /// Returns these labels for an outbound call through `gateway`. `None` is a direct call.
    #[inline]
    pub fn through_gateway(self, gateway: Option<&'a str>) -> Self {
        Self { gateway: gateway.unwrap_or_default(), ..self }
    }

    pub(super) fn with_linked_service(&self, linked_service: &'a str) -> Self {
        Self { linked_service, ..*self }
    }

    /// Returns these labels for an HTTP request. `route` is empty if the request has no route.
    pub(crate) fn with_http_route(self, route: &'a str) -> Self {
        Self { is_http: true, route, ..self }
    }

    pub(super) fn matches(&self, key: &SeriesKey) -> bool {
        (self.is_inbound, self.is_http, self.is_plaintext)
            == (key.is_inbound, key.is_http, key.is_plaintext)
            && self.peer.eq_ignore_ascii_case(&key.peer)
            && self.peer_datacenter.eq_ignore_ascii_case(&key.peer_datacenter)
            && self.upstream.eq_ignore_ascii_case(&key.upstream)
            && self.subset == key.subset.as_str()
            && self.route == key.route.as_str()
            && self.gateway.eq_ignore_ascii_case(&key.gateway)
            && self.linked_service.eq_ignore_ascii_case(&key.linked_service)
    }

    /// Returns `None` if the peer is not a valid service name, which the leader would reject.
    pub(super) fn to_key(&self) -> Option<SeriesKey> {
        let is_valid =
            is_service_name(self.peer) || self.is_plaintext && is_unidentified_caller(self.peer);
        is_valid.then(|| SeriesKey {
            is_inbound: self.is_inbound,
            is_http: self.is_http,
            is_plaintext: self.is_plaintext,
            peer: self.peer.to_ascii_lowercase(),
            peer_datacenter: prefix(self.peer_datacenter, MAX_NAME_BYTES).to_ascii_lowercase(),
            upstream: self.upstream.to_ascii_lowercase(),
            subset: prefix(self.subset, MAX_NAME_BYTES).to_owned(),
            route: prefix(self.route, MAX_NAME_BYTES).to_owned(),
            gateway: prefix(self.gateway, MAX_NAME_BYTES).to_ascii_lowercase(),
            linked_service: prefix(self.linked_service, MAX_NAME_BYTES).to_ascii_lowercase(),
        })
    }
}

impl Labels<String> {
    pub(super) fn is_inbound(&self) -> bool {
        self.is_inbound
    }

    /// Returns the key that replaces this one beyond the limit on series.
    pub(super) fn overflow(&self) -> Self {
        Self { is_inbound: self.is_inbound, is_http: self.is_http, ..Self::default() }
    }

    pub(super) fn to_labels(&self) -> Labels<&str> {
        let Self { is_inbound, is_http, is_plaintext, .. } = *self;
        let Self {
            peer, peer_datacenter, upstream, subset, route, gateway, linked_service, ..
        } = self;
        Labels {
            is_inbound,
            is_http,
            is_plaintext,
            peer,
            peer_datacenter,
            upstream,
            subset,
            route,
            gateway,
            linked_service,
        }
    }

    /// For a terminating gateway, the upstream is its linked service.
    pub(super) fn label_problem(&self, problem: ReportedProblem) -> ReportedProblem {
        let (caller, upstream) = match self.is_inbound {
            true => (self.peer.clone(), &self.linked_service),
            false if self.upstream.is_empty() => (String::new(), &self.peer),
            false => (String::new(), &self.upstream),
        };
        ReportedProblem { caller, upstream: upstream.clone(), ..problem }
    }

    pub(super) fn into_message(self, counts: v1::Series) -> v1::Series {
        v1::Series {
            is_inbound: self.is_inbound,
            is_http: self.is_http,
            is_plaintext: self.is_plaintext,
            peer: self.peer,
            peer_datacenter: self.peer_datacenter,
            upstream: self.upstream,
            subset: self.subset,
            route: self.route,
            gateway: self.gateway,
            linked_service: self.linked_service,
            ..counts
        }
    }
}
