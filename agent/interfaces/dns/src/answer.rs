//! Builds the sections of a DNS response from catalog entries (RFC 1034 section 4.3, RFC 2308).
//!
//! INVARIANT: every negative response in the domain (NXDOMAIN, or NODATA for a service) includes
//! the SOA record. COMPAT: Consul omits the SOA from NODATA responses for nodes.
//!
//! INVARIANT: records keep the order of the catalog entries. Each additional record is tied to the
//! first answer that refers to it, so that truncating answers also drops their additional records.
//!
//! Size limits are applied in [`super::truncate`]. Names outside the domain are only listed in
//! [`ResponseSections::aliases`], for the recursors to resolve.

use std::{collections::BTreeSet, net::IpAddr};

use hickory_proto::{
    op::ResponseCode,
    rr::{Name, Record, RecordType},
};
use lictor_api::types::{catalog::Node, health::CheckStatus};
use lictor_core::state::{Instance, IpAddresses, State};
use rand::Rng;

use super::{
    Zone,
    lookup::{AddressOwner, LookupResult, name_servers},
    record,
};

/// The inputs, besides the catalog entries, from which the records of a response are built.
#[derive(Debug, Clone, Copy)]
pub struct AnswerContext<'q> {
    pub zone: &'q Zone,
    /// The queried name in its original case, used as the owner name of the answers.
    pub owner: &'q Name,
    /// The served domain, such as `consul.`, that contains the queried name.
    pub domain: &'q Name,
    pub qtype: RecordType,
    /// The catalog name of the queried service, which determines the TTL of its instances. Empty if
    /// the query is not for a service. COMPAT: a service's virtual IP uses the node TTL.
    pub service: &'q str,
    /// The port name in a `<port>.port.<service>.service` query, or `None` for other queries.
    pub port: Option<&'q str>,
    /// Maximum number of records in the answer section.
    pub limit: usize,
    /// The current time in Unix seconds.
    pub now: u32,
}

/// The response code and sections of a DNS response.
#[derive(Debug, Clone, Default)]
pub struct ResponseSections {
    pub code: ResponseCode,
    pub answers: Vec<Record>,
    pub authority: Vec<Record>,
    /// Additional records, each with the index of the answer that it belongs to.
    pub additional: Vec<(usize, Record)>,
    /// Host names that CNAME or SRV records point to and that still need to be resolved. Each is
    /// paired with the index of its record in `answers`.
    pub aliases: Vec<(usize, Name)>,
    /// Whether records were omitted because the answer section reached its maximum number of
    /// records.
    pub cut: bool,
    /// Whether the answer depends on the client's subnet (RFC 7871).
    pub is_subnet_specific: bool,
}

impl ResponseSections {
    /// Returns an answer without records.
    pub fn empty(code: ResponseCode) -> Self {
        Self { code, ..Self::default() }
    }

    /// Returns an NXDOMAIN response.
    pub fn no_such_name(context: &AnswerContext<'_>) -> Self {
        Self { authority: soa_records(context), ..Self::empty(ResponseCode::NXDomain) }
    }

    /// Returns a NODATA response: the name exists but has no records of the queried type.
    pub fn no_data(context: &AnswerContext<'_>) -> Self {
        Self { authority: soa_records(context), ..Self::default() }
    }

    /// Builds the response for a lookup result.
    pub fn new(found: &LookupResult<'_>, context: &AnswerContext<'_>) -> Self {
        match found {
            LookupResult::Nothing => Self::no_such_name(context),
            LookupResult::Empty => Self::default(),
            LookupResult::Branch => Self::no_data(context),
            LookupResult::Address(ip) => Self::from_address(*ip, context),
            LookupResult::Virtual(ip) => Self::from_virtual_address((*ip).into(), context),
            LookupResult::Node(node) => Self::from_node(node, context),
            LookupResult::Instances(instances) => {
                let mut answer = if context.qtype == RecordType::SRV {
                    Self::from_srv_instances(instances, context)
                } else {
                    Self::from_instance_addresses(instances, context)
                };
                if answer.answers.is_empty() {
                    answer.authority = soa_records(context);
                }
                answer
            }
        }
    }

    /// Answers SOA and NS queries for the domain itself.
    pub fn for_domain_apex(state: &State, context: &AnswerContext<'_>, rng: &mut impl Rng) -> Self {
        let mut answer = Self::default();
        let mut servers = Vec::new();
        for node in name_servers(state, rng) {
            let Some(name) = record::node_name(context.zone, context.domain, node) else {
                continue;
            };
            for ip in IpAddresses::of_node(node).each() {
                let glue = record::address_record(&name, context.zone.node_ttl(), ip);
                answer.additional.push((servers.len(), glue));
            }
            servers.push(record::ns_record(context.domain, context.zone.node_ttl(), name));
        }
        if context.qtype == RecordType::SOA {
            answer.answers = soa_records(context);
            answer.authority = servers;
            answer.additional.iter_mut().for_each(|(answer_index, _)| *answer_index = 0);
        } else {
            answer.answers = servers;
        }
        answer
    }

    /// Answers a PTR query for an address in the catalog.
    pub fn from_address_owners(owners: &[AddressOwner<'_>], context: &AnswerContext<'_>) -> Self {
        let AnswerContext { zone, domain, owner, .. } = *context;
        let names = owners.iter().filter_map(|found| match found {
            AddressOwner::Node(node) => {
                Some((record::node_name(zone, domain, node)?, zone.node_ttl()))
            }
            AddressOwner::Service { name, qualified } => {
                let target = match qualified {
                    Some((short, namespace)) => {
                        record::namespaced_service_name(zone, domain, short, namespace)
                    }
                    None => record::service_name(zone, domain, name),
                };
                Some((target?, zone.service_ttl(name)))
            }
        });
        let answers = names.map(|(name, ttl)| record::ptr_record(owner, ttl, name)).collect();
        Self { answers, ..Self::default() }
    }

    fn from_address(ip: IpAddr, context: &AnswerContext<'_>) -> Self {
        let found = record::address_record(context.owner, context.zone.node_ttl(), ip);
        if record::accepts_address(context.qtype, ip) {
            Self { answers: vec![found], ..Self::default() }
        } else {
            Self { additional: vec![(0, found)], ..Self::default() }
        }
    }

    fn from_virtual_address(ipv4: IpAddr, context: &AnswerContext<'_>) -> Self {
        let wants_ipv6 = context.zone.has_ipv6 && context.qtype == RecordType::AAAA;
        let ipv6 = lictor_api::ip::virtual_ipv6(ipv4).filter(|_| wants_ipv6);
        Self::from_address(ipv6.map_or(ipv4, IpAddr::V6), context)
    }

    fn from_node(node: &Node, context: &AnswerContext<'_>) -> Self {
        let AnswerContext { zone, owner, qtype, .. } = *context;
        let ttl = zone.node_ttl();
        let mut answer = Self::default();
        let ips =
            IpAddresses::of_node(node).each().filter(|ip| record::accepts_address(qtype, *ip));
        answer.answers.extend(ips.map(|ip| record::address_record(owner, ttl, ip)));
        answer.add_cname_if_no_answers(ttl, context, || record::parse_host_name(&node.address));
        match qtype {
            RecordType::TXT => {
                answer.answers.extend(record::node_meta_txt_records(owner, ttl, node))
            }
            // ANY may be answered with a subset (RFC 8482 section 4.1). Omit the large TXT records,
            // which would make amplification attacks more effective.
            RecordType::ANY => {}
            _ if zone.settings.node_meta_txt && !answer.answers.is_empty() => {
                answer
                    .additional
                    .extend(record::node_meta_txt_records(owner, ttl, node).map(|txt| (0, txt)));
            }
            _ => {}
        }
        answer
    }

    /// Answers A, AAAA, ANY and CNAME queries for a service. A CNAME excludes all other records
    /// (RFC 1034 section 3.6.2), so it is returned only if no instance has an IP address.
    fn from_instance_addresses(instances: &[Instance<'_>], context: &AnswerContext<'_>) -> Self {
        let AnswerContext { zone, owner, qtype, .. } = *context;
        let ttl = zone.service_ttl(context.service);
        let limit = match zone.settings.a_record_limit {
            0 => context.limit,
            limit => limit.min(context.limit),
        };
        let mut answer = Self::default();
        let mut seen = BTreeSet::new();
        let ips = instances.iter().flat_map(|instance| instance.ips.each());
        for ip in ips.filter(|ip| record::accepts_address(qtype, *ip)) {
            if !seen.insert(ip) {
                continue;
            }
            if seen.len() > limit {
                answer.cut = limit == context.limit;
                break;
            }
            answer.answers.push(record::address_record(owner, ttl, ip));
        }
        answer.add_cname_if_no_answers(ttl, context, || {
            instances.iter().find_map(|instance| record::parse_host_name(instance.address()))
        });
        answer
    }

    /// Answers SRV questions about a service.
    fn from_srv_instances(instances: &[Instance<'_>], context: &AnswerContext<'_>) -> Self {
        let AnswerContext { zone, owner, .. } = *context;
        let ttl = zone.service_ttl(context.service);
        let mut answer = Self::default();
        let (mut seen, mut with_additional) = (BTreeSet::new(), BTreeSet::new());
        for instance in instances {
            let service = instance.service;
            let port = context.port.and_then(|name| service.port_called(name));
            let port = port.unwrap_or(service.port);
            if !seen.insert((&*instance.node.name, &*service.address, port)) {
                continue;
            }
            let Some((target, ips)) = srv_target(instance, context) else { continue };
            if answer.answers.len() == context.limit {
                answer.cut = true;
                break;
            }
            let at = answer.answers.len();
            if with_additional.insert((&*instance.node.name, &*service.address)) {
                let addresses = ips.each().map(|ip| (at, record::address_record(&target, ttl, ip)));
                answer.additional.extend(addresses);
                if ips == IpAddresses::default() {
                    answer.aliases.push((at, target.clone()));
                }
                if zone.settings.node_meta_txt {
                    answer.add_node_meta(at, instance.node, context);
                }
            }
            answer.answers.push(record::srv_record(owner, ttl, srv_weight(instance), port, target));
        }
        answer
    }

    fn add_node_meta(&mut self, at: usize, node: &Node, context: &AnswerContext<'_>) {
        if let Some(name) = record::node_name(context.zone, context.domain, node) {
            let meta = record::node_meta_txt_records(&name, context.zone.node_ttl(), node);
            self.additional.extend(meta.map(|txt| (at, txt)));
        }
    }

    /// Adds a CNAME record for `host` if there is no address record to return.
    fn add_cname_if_no_answers(
        &mut self,
        ttl: u32,
        context: &AnswerContext<'_>,
        host: impl FnOnce() -> Option<Name>,
    ) {
        if !self.answers.is_empty() || !record::accepts_cname(context.qtype) {
            return;
        }
        let Some(target) = host() else { return };
        self.answers.push(record::cname_record(context.owner, ttl, &target));
        if context.qtype != RecordType::CNAME {
            self.aliases.push((0, target));
        }
    }
}

/// Returns the target host name of an instance's SRV record, and the IP addresses of that target.
/// The addresses are empty if the instance is registered with a host name instead of an IP address.
fn srv_target(instance: &Instance<'_>, context: &AnswerContext<'_>) -> Option<(Name, IpAddresses)> {
    let AnswerContext { zone, domain, .. } = *context;
    if let Some(host) = record::parse_host_name(instance.address()) {
        return Some((host, IpAddresses::default()));
    }
    let ip = instance.ips.each().next()?;
    if instance.service.address.is_empty() {
        let name = record::node_name(zone, domain, instance.node)?;
        return Some((name, IpAddresses::of_node(instance.node)));
    }
    Some((record::address_name(zone, domain, ip)?, ip.into()))
}

fn srv_weight(instance: &Instance<'_>) -> u16 {
    let weights = instance.service.weights;
    let weight = match instance.status {
        CheckStatus::Passing => weights.passing,
        CheckStatus::Warning | CheckStatus::Critical => weights.warning,
    };
    u16::try_from(weight).unwrap_or(u16::MAX)
}

fn soa_records(context: &AnswerContext<'_>) -> Vec<Record> {
    record::soa_record(context.zone, context.domain, context.now).into_iter().collect()
}
