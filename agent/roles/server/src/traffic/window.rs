//! The series of all services for the last 15 minutes, with limits on their number.
//!
//! INVARIANT: one end of every series is a service that its reporter was authorized for: its own,
//! or a linked service of a terminating gateway.

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    mem,
};

use lictor_api::{
    names::fold,
    server::v1::ReportingProxy,
    spiffe::is_service_name,
    traffic::{EXTERNAL_FAILED_REASON, MAX_SERIES_PER_REPORT, v1},
    types::{
        proxy_problem::ProxyProblem,
        traffic::{
            CountedBy, OVERFLOW_NAME, TrafficProtocol, TrafficRow, TrafficStatus,
            is_unidentified_caller,
        },
    },
};

use super::{
    recovery::{mark_gateway_recoveries, mark_plaintext_recoveries},
    revocations::Revocations,
    series::{Millis, Origin, PERIOD, Series},
};
use crate::sidecar_reports::read_problem;

/// Maximum number of series. The caller and the destination of a call have one each.
const MAX_SERIES: usize = 20_000;
const MAX_SERIES_PER_SERVICE: usize = 2_000;
/// Room for the overflow series of single services. Beyond it, all services share them.
const MAX_OVERFLOW_SERIES: usize = 1_000;
/// Maximum number of sidecars whose repeated reports are recognized.
const MAX_REPORTERS: usize = 65_536;
/// A caller has stopped reporting if its destination has seen a call this much later.
const MAX_CALLER_LAG: Millis = 90_000;

#[derive(Default)]
pub(super) struct Window {
    /// By the reporting service. A terminating gateway reports as its linked services.
    services: HashMap<String, HashMap<Labels, Box<Series>>>,
    series_count: usize,
    /// By service and sequence ID.
    reporters: HashMap<(String, u64), KnownReporter>,
    /// The time of the earliest call, if it is before the election.
    earliest: Millis,
}

/// Tells the series of one reporting service apart.
#[derive(Default, PartialEq, Eq, Hash)]
struct Labels {
    is_inbound: bool,
    is_http: bool,
    is_plaintext: bool,
    /// Empty in an overflow series.
    peer: String,
    /// In lower case. Empty for the local datacenter.
    peer_datacenter: String,
    upstream: String,
    subset: String,
    route: String,
    gateway: String,
}

struct KnownReporter {
    proxy: ReportingProxy,
    sequence: u64,
    last_heard: Millis,
    /// The most severe problem of a proxy without an ID. The others have a stored status.
    problem: Option<Box<ProxyProblem>>,
}

impl Labels {
    /// Moves the labels out of `series`. Invalid names select the overflow series.
    fn take_from(series: &mut v1::Series, reporter: &str) -> Self {
        let (has_peer, is_plaintext) = (has_valid_peer(series), series.is_plaintext);
        let gateway = match (series.is_inbound, series.linked_service.is_empty()) {
            (false, _) => mem::take(&mut series.gateway),
            (true, false) => reporter.to_owned(),
            (true, true) => String::new(),
        };
        let v1::Series {
            is_inbound, is_http, peer, peer_datacenter, upstream, subset, route, ..
        } = series;
        let names = [peer, peer_datacenter, upstream, subset, route].map(mem::take);
        let [peer, mut peer_datacenter, mut upstream, subset, route] = names;
        // The route of an API gateway is `ENTRY/RULE`, and that of a copy is `ENTRY/RULE/mirror`.
        let rule = route.strip_suffix("/mirror").filter(|rule| rule.contains('/'));
        if rule.is_some() {
            // No application has dialed the mirror.
            upstream.clear();
        }
        peer_datacenter.make_ascii_lowercase();
        let location =
            lictor_api::peer_name::of_location(&peer_datacenter).unwrap_or(&peer_datacenter);
        let names = [location, &*upstream, &*subset, &*gateway];
        let parts = rule.unwrap_or(&route).splitn(2, '/');
        let is_valid = parts.chain(names).all(|name| name.is_empty() || is_service_name(name));
        let overflow = Self { is_inbound: *is_inbound, is_http: *is_http, ..Self::default() };
        match (is_valid && has_peer, is_inbound) {
            (false, _) => overflow,
            (true, true) => Self { peer, peer_datacenter, gateway, is_plaintext, ..overflow },
            (true, false) => Self {
                peer,
                peer_datacenter,
                upstream,
                subset,
                route,
                gateway,
                is_plaintext,
                ..overflow
            },
        }
    }

    fn overflow(&self) -> Self {
        Self { is_inbound: self.is_inbound, is_http: self.is_http, ..Self::default() }
    }

    /// Returns the source and the destination.
    fn ends<'a>(&'a self, service: &'a str) -> (&'a str, &'a str) {
        let peer = if self.peer.is_empty() { OVERFLOW_NAME } else { &self.peer };
        if self.is_inbound { (peer, service) } else { (service, peer) }
    }

    /// Returns the datacenters of the source and the destination.
    fn datacenters(&self) -> (&str, &str) {
        let peer = self.peer_datacenter.as_str();
        if self.is_inbound { (peer, "") } else { ("", peer) }
    }

    fn apply_to(&self, row: TrafficRow, service: &str) -> TrafficRow {
        let (source, destination) = self.ends(service);
        let (source_datacenter, destination_datacenter) = self.datacenters();
        TrafficRow {
            source: source.to_owned(),
            destination: destination.to_owned(),
            source_datacenter: source_datacenter.to_owned(),
            destination_datacenter: destination_datacenter.to_owned(),
            upstream: if self.upstream.is_empty() { destination } else { &self.upstream }
                .to_owned(),
            subset: self.subset.clone(),
            route: self.route.clone(),
            gateway: self.gateway.clone(),
            protocol: if self.is_http { TrafficProtocol::Http } else { TrafficProtocol::Tcp },
            counted_by: if self.is_inbound { CountedBy::Destination } else { CountedBy::Source },
            is_plaintext: self.is_plaintext,
            ..row
        }
    }
}

impl Window {
    /// Counts a report that was sent at `sent`, unless it has been counted before.
    pub(super) fn add(
        &mut self,
        reporter: v1::Reporter,
        report: v1::TrafficReport,
        sent: Millis,
        now: Millis,
    ) {
        if !self.record_sequence(&reporter, &report, now) {
            return;
        }
        let origin = Origin { sidecar: reporter.sequence_id, round: report.round, sent };
        for mut reported in report.series.into_iter().take(MAX_SERIES_PER_REPORT) {
            if reported.calls > 0 || reported.open_connections > 0 {
                let labels = Labels::take_from(&mut reported, &reporter.service);
                let series = self.series_for(own_service(&reporter, &reported), labels);
                series.add(&reported, origin, now);
                let first_call = series.first_call();
                self.earliest = self.earliest.min(first_call.unwrap_or(0));
            }
        }
    }

    /// Records that a sidecar has reported. Returns whether its report is new.
    fn record_sequence(
        &mut self,
        reporter: &v1::Reporter,
        report: &v1::TrafficReport,
        now: Millis,
    ) -> bool {
        let v1::TrafficReport { sequence, public_port, .. } = *report;
        let is_full = self.reporters.len() >= MAX_REPORTERS;
        let proxy = ReportingProxy {
            node: fold(&reporter.node).into_owned(),
            proxy_id: reporter.proxy_id.clone(),
            is_envoy: false,
            public_port,
            service: reporter.service.clone(),
        };
        let problem = report.status.as_ref().and_then(|status| status.problems.first());
        let problem = problem.map(|it| Box::new(read_problem(&reporter.service, it)));
        let mut current = KnownReporter { proxy, sequence, last_heard: now, problem };
        match self.reporters.entry((reporter.service.clone(), reporter.sequence_id)) {
            Entry::Occupied(mut known) => {
                current.sequence = sequence.max(known.get().sequence);
                return known.insert(current).sequence < sequence;
            }
            Entry::Vacant(unknown) if !is_full => drop(unknown.insert(current)),
            Entry::Vacant(_) => {}
        }
        true
    }

    /// Returns the series with these labels, or an overflow series if a limit is reached.
    fn series_for(&mut self, mut service: &str, mut labels: Labels) -> &mut Series {
        let own = self.services.get(service);
        let exists = |labels: &Labels| own.is_some_and(|own| own.contains_key(labels));
        let has_room =
            self.series_count < MAX_SERIES && own.map_or(0, HashMap::len) < MAX_SERIES_PER_SERVICE;
        if !has_room && !exists(&labels) {
            labels = labels.overflow();
            if self.series_count >= MAX_SERIES + MAX_OVERFLOW_SERIES && !exists(&labels) {
                service = OVERFLOW_NAME;
            }
        }
        self.services.entry(service.to_owned()).or_default().entry(labels).or_insert_with(|| {
            self.series_count += 1;
            Box::default()
        })
    }

    /// Removes the series and the sidecars that were inactive for the whole period.
    pub(super) fn expire(&mut self, now: Millis) {
        self.services.retain(|_, own| {
            own.retain(|_, series| series.last_activity(now).is_some());
            own.shrink_to_fit();
            !own.is_empty()
        });
        self.series_count = self.services.values().map(HashMap::len).sum();
        self.reporters.retain(|_, reporter| reporter.last_heard >= PERIOD.start(now));
    }

    /// Returns the start of the period.
    pub(super) fn start(&self, now: Millis) -> Millis {
        self.earliest.max(PERIOD.start(now))
    }

    pub(super) fn proxies_heard_since(&self, time: Millis) -> Vec<ReportingProxy> {
        let heard = self.reporters.values().filter(|reporter| reporter.last_heard >= time);
        heard.map(|it| it.proxy.clone()).collect()
    }

    pub(super) fn problems_heard_since(&self, time: Millis) -> Vec<ProxyProblem> {
        let heard = self.reporters.values().filter(|reporter| reporter.last_heard >= time);
        heard.filter_map(|it| it.problem.as_deref().cloned()).collect()
    }

    /// Returns the rows after the round `round`. Each pair of services has the rows of one side.
    /// A service in another datacenter forms its own pairs, so a local namesake cannot hide it.
    pub(super) fn rows(&self, round: u64, now: Millis) -> Vec<TrafficRow> {
        let mut pairs = BTreeMap::<_, [Side<'_>; 2]>::new();
        for (service, own) in &self.services {
            for (labels, series) in own {
                let Some(active) = series.last_activity(now) else { continue };
                let (source, destination) = labels.ends(service);
                let pair =
                    (fold(source), fold(destination), labels.datacenters(), labels.is_plaintext);
                let sides = pairs.entry(pair).or_default();
                let side = &mut sides[usize::from(labels.is_inbound)];
                side.last_activity = side.last_activity.max(Some(active));
                side.series.push((service, labels, series));
            }
        }
        let (start, mut rows) = (self.start(now), Vec::new());
        for [caller, destination] in pairs.into_values() {
            let is_authorizer_down = destination
                .series
                .iter()
                .any(|(_, _, series)| series.has_recent_failure(EXTERNAL_FAILED_REASON, now));
            // Only the destination knows whether a plaintext call has reached the application.
            let is_plaintext = destination.series.iter().any(|(_, labels, _)| labels.is_plaintext);
            let caller_counts_until = caller.last_activity.map(|time| match is_plaintext {
                true => time - MAX_CALLER_LAG,
                false => time + MAX_CALLER_LAG,
            });
            // A call to a pod's address is a connection for the caller. If that connection works, only
            // the destination knows whether its requests do.
            let hides_requests = destination.series.iter().any(|(_, labels, _)| labels.is_http)
                && destination.last_activity
                    >= caller.last_activity.map(|time| time - MAX_CALLER_LAG)
                && caller.series.iter().all(|(_, labels, series)| {
                    !labels.is_http
                        && series
                            .to_row(round, start, now, &mut Revocations::default())
                            .recent
                            .errors
                            == 0
                });
            let mut revocations = Revocations::default();
            for (_, _, series) in destination.series.iter().filter(|(_, labels, _)| labels.is_http)
            {
                series.add_revocations(&mut revocations, now);
            }
            let is_better = hides_requests || destination.last_activity > caller_counts_until;
            let mut side = if is_better { destination } else { caller };
            side.series.sort_by_key(|(_, it, _)| {
                (&it.subset, &it.route, &it.gateway, &it.upstream, it.is_http)
            });
            rows.extend(side.series.into_iter().map(|(service, labels, series)| {
                let mut row =
                    labels.apply_to(series.to_row(round, start, now, &mut revocations), service);
                if is_authorizer_down && row.status == TrafficStatus::Denied {
                    row.status = TrafficStatus::Failing;
                }
                row
            }));
        }
        mark_gateway_recoveries(&mut rows);
        mark_plaintext_recoveries(&mut rows);
        rows
    }
}

pub(super) fn has_valid_peer(series: &v1::Series) -> bool {
    is_service_name(&series.peer)
        || series.is_inbound && series.is_plaintext && is_unidentified_caller(&series.peer)
}

/// Returns the end of `series` that is not its peer.
pub(super) fn own_service<'a>(reporter: &'a v1::Reporter, series: &'a v1::Series) -> &'a str {
    let is_linked = series.is_inbound && !series.linked_service.is_empty();
    if is_linked { &series.linked_service } else { &reporter.service }
}

/// The series that the callers or the destinations have reported for one pair of services.
#[derive(Default)]
struct Side<'a> {
    last_activity: Option<Millis>,
    series: Vec<(&'a str, &'a Labels, &'a Series)>,
}

#[cfg(test)]
mod tests;
