//! Installs the kernel rules that redirect an application's connections to its sidecar. They form
//! the nf_tables table `lictor` in the network namespace of a pod or machine.
//!
//! New outbound TCP connections are redirected to a loopback port of the same IP family. There the
//! sidecar asks the kernel for the original destination. Optionally, inbound connections are
//! rejected on all but the listed ports, or redirected to one port of the sidecar. Established connections, UDP and ICMP are not affected,
//! except that DNS queries can be redirected.
//!
//! INVARIANT: the rules are replaced atomically.

pub mod caller_address;
mod nftables;

use std::{
    ffi::CStr,
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
};

use lictor_api::{contract::RULES_CHECK_ADDRESS, network::Network, pod_rules::NetworkPort};
use netlink_bindings::{
    consts::{NLM_F_ACK, NLM_F_CREATE},
    nftables::{CmpOps, MetaKeys, PushTableAttrs},
};
use nix::{errno::Errno, ifaddrs::getifaddrs, libc};

use self::nftables::{
    NetlinkBatch, RuleExpression, TABLE_NAME, accept_verdict, dnat, match_meta, match_network,
    match_port, match_source_network, reject_with_tcp_reset, send_netlink_batch,
};

const OUTGOING_CHAIN: &CStr = c"outgoing";
const PLAINTEXT_CHAIN: &CStr = c"plaintext";
const INCOMING_CHAIN: &CStr = c"incoming";
static LOOPBACK_ADDRESSES: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
/// The IPv6 link-local prefix, `fe80::/10`.
const IPV6_LINK_LOCAL_PREFIX: IpAddr = IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0));
const DNS_PORT: u16 = 53;

/// Selects the connections to redirect to a sidecar.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    /// The port on 127.0.0.1 and ::1 that receives outbound connections.
    pub port: u16,
    /// Users whose connections are not redirected. Must include the sidecar's user.
    pub excluded_users: Vec<u32>,
    /// Destination ports that bypass the sidecar.
    pub excluded_ports: Vec<u16>,
    /// Destination networks that bypass the sidecar.
    pub excluded_networks: Vec<Network>,
    /// The ports that accept inbound connections. If empty, all ports do.
    pub open_ports: Vec<u16>,
    /// Further ports that accept inbound connections, each from one network.
    pub network_ports: Vec<NetworkPort>,
    /// The port to which inbound connections to all other ports are redirected. They are refused
    /// while nothing listens on it. With `None`, they are always refused.
    pub plaintext_port: Option<u16>,
    /// The DNS server to which the DNS queries of its IP family are redirected, or `None` to leave DNS unchanged.
    ///
    /// If its port is 53, all DNS queries are redirected to it. With any other port, only queries
    /// sent to port 53 of the same IP address are redirected.
    pub resolver: Option<SocketAddr>,
}

impl Rules {
    /// Installs the rules in this thread's network namespace, replacing any earlier ones.
    ///
    /// # Errors
    /// The process lacks NET_ADMIN, the kernel lacks nf_tables, or the sidecar's user is not
    /// excluded. The rules are then unchanged.
    pub fn apply(&self) -> io::Result<()> {
        let port = self.port;
        if let Some(user) = listener_uid(port).filter(|user| !self.excluded_users.contains(user)) {
            return Err(io::Error::other(format!(
                "user {user} listens at 127.0.0.1:{port} and must be excluded, or its own \
                 connections would be redirected back to it"
            )));
        }
        let own = own_addresses()?;
        // A CNI plugin can run before loopback is up. Until `::1` exists, IPv6 connections then fail
        // instead of bypassing the sidecar.
        let loopbacks =
            if own.iter().any(IpAddr::is_ipv6) { &LOOPBACK_ADDRESSES } else { loopbacks() };
        let send = |shows_callers| send_netlink_batch(&self.encode(loopbacks, &own, shows_callers));
        let is_pod = self.plaintext_port.is_some();
        // Only the rules for callers' addresses need the kernel module nft_ct.
        let sent = match send(is_pod) {
            Err(Errno::ENOENT | Errno::EOPNOTSUPP) if is_pod => send(false),
            sent => sent,
        };
        sent.map_err(|error| match error {
            Errno::EPERM => io::Error::other("the NET_ADMIN capability is required"),
            Errno::ENOENT | Errno::EOPNOTSUPP | Errno::EPROTONOSUPPORT => io::Error::other(
                "the kernel lacks required nf_tables features; Linux 5.2 or later is needed",
            ),
            error => error.into(),
        })
    }

    /// Returns whether the redirection rules are installed in this thread's network namespace.
    ///
    /// # Errors
    /// This process lacks NET_ADMIN, or the kernel lacks nf_tables.
    pub fn are_installed() -> io::Result<bool> {
        let mut table = Vec::new();
        PushTableAttrs::new(&mut table).push_name(TABLE_NAME);
        let mut batch = NetlinkBatch(Vec::new());
        batch.add(libc::NFNL_MSG_BATCH_BEGIN, 0, &[]);
        // Test whether the table exists by asking to delete it. The batch has no end marker, so the
        // kernel validates it and then rolls it back, and nothing is deleted.
        batch.add_nftables_message(libc::NFT_MSG_DELTABLE, NLM_F_ACK, &table);
        match send_netlink_batch(&batch.0) {
            Ok(()) => Ok(true),
            Err(Errno::ENOENT) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn encode(
        &self,
        loopbacks: &[IpAddr],
        own_addresses: &[IpAddr],
        shows_callers: bool,
    ) -> Vec<u8> {
        let mut table = Vec::new();
        PushTableAttrs::new(&mut table).push_name(TABLE_NAME);
        let mut batch = NetlinkBatch(Vec::new());
        batch.add(libc::NFNL_MSG_BATCH_BEGIN, 0, &[]);
        // Create the table first, because deleting a missing table fails.
        batch.add_nftables_message(libc::NFT_MSG_NEWTABLE, NLM_F_CREATE, &table);
        batch.add_nftables_message(libc::NFT_MSG_DELTABLE, 0, &table);
        batch.add_nftables_message(libc::NFT_MSG_NEWTABLE, NLM_F_CREATE, &table);
        batch.add_chain(OUTGOING_CHAIN, c"nat", libc::NF_INET_LOCAL_OUT, libc::NF_IP_PRI_NAT_DST);
        if shows_callers {
            caller_address::add_rules(&mut batch, loopbacks);
        }
        self.redirect_outbound(&mut batch, loopbacks);
        if !self.open_ports.is_empty() {
            self.redirect_inbound(&mut batch, own_addresses);
            self.restrict_inbound(&mut batch);
        }
        // Request an acknowledgment, because the kernel otherwise sends no response on success. The
        // request is attached to a message that creates the existing table again, which changes
        // nothing.
        batch.add_nftables_message(libc::NFT_MSG_NEWTABLE, NLM_F_ACK, &table);
        batch.add(libc::NFNL_MSG_BATCH_END, 0, &[]);
        batch.0
    }

    /// Adds the rules that redirect outbound connections to the `loopbacks` address of their IP
    /// family.
    fn redirect_outbound(&self, batch: &mut NetlinkBatch, loopbacks: &[IpAddr]) {
        if self.plaintext_port.is_some() {
            // This rule lets `cni::verify` detect the rules of a pod without privileges.
            let (address, port) = (*RULES_CHECK_ADDRESS.ip(), RULES_CHECK_ADDRESS.port());
            let is_udp = match_meta(MetaKeys::L4Proto, CmpOps::Eq, &[libc::IPPROTO_UDP as u8]);
            let to_loopback = dnat((Ipv4Addr::LOCALHOST, port).into());
            let parts = [is_udp, match_network(address.into(), 32), match_port(port), to_loopback];
            batch.add_rule(OUTGOING_CHAIN, &parts);
        }
        for user in &self.excluded_users {
            let is_of_user = match_meta(MetaKeys::Skuid, CmpOps::Eq, &user.to_ne_bytes());
            batch.add_rule(OUTGOING_CHAIN, &[is_of_user, accept_verdict()]);
        }
        if let Some(resolver) = self.resolver {
            for protocol in [libc::IPPROTO_UDP, libc::IPPROTO_TCP] {
                let is_of_protocol = match_meta(MetaKeys::L4Proto, CmpOps::Eq, &[protocol as u8]);
                let to_resolver = match resolver.port() {
                    DNS_PORT => RuleExpression::new(),
                    _ => match_address(resolver.ip()),
                };
                let parts = [is_of_protocol, match_port(DNS_PORT), to_resolver, dnat(resolver)];
                batch.add_rule(OUTGOING_CHAIN, &parts);
            }
        }
        batch.accept_exempt_traffic(OUTGOING_CHAIN, MetaKeys::Oif);
        for port in &self.excluded_ports {
            batch.add_rule(OUTGOING_CHAIN, &[match_port(*port), accept_verdict()]);
        }
        // Do not redirect link-local destinations, because the sidecar would not know which
        // interface to reach them through.
        batch.add_rule(
            OUTGOING_CHAIN,
            &[match_network(IPV6_LINK_LOCAL_PREFIX, 10), accept_verdict()],
        );
        for network in &self.excluded_networks {
            let (address, bits) = network.parts();
            batch.add_rule(OUTGOING_CHAIN, &[match_network(address, bits), accept_verdict()]);
        }
        for loopback in loopbacks {
            batch.add_rule(OUTGOING_CHAIN, &[dnat(SocketAddr::new(*loopback, self.port))]);
        }
    }

    /// Adds the rules that redirect inbound connections to the plaintext port, except on the open
    /// ports. They name each of `own_addresses`, so that forwarded packets stay unchanged.
    fn redirect_inbound(&self, batch: &mut NetlinkBatch, own_addresses: &[IpAddr]) {
        let Some(plaintext_port) = self.plaintext_port else { return };
        let (hook, priority) = (libc::NF_INET_PRE_ROUTING, libc::NF_IP_PRI_NAT_DST);
        batch.add_chain(PLAINTEXT_CHAIN, c"nat", hook, priority);
        batch.accept_exempt_traffic(PLAINTEXT_CHAIN, MetaKeys::Iif);
        for port in &self.open_ports {
            batch.add_rule(PLAINTEXT_CHAIN, &[match_port(*port), accept_verdict()]);
        }
        self.accept_listed_networks(batch, PLAINTEXT_CHAIN);
        for address in own_addresses {
            let is_there = match_address(*address);
            batch.add_rule(PLAINTEXT_CHAIN, &[is_there, dnat((*address, plaintext_port).into())]);
        }
    }

    /// Adds the rules that reject inbound connections, except on the open ports.
    fn restrict_inbound(&self, batch: &mut NetlinkBatch) {
        batch.add_chain(INCOMING_CHAIN, c"filter", libc::NF_INET_LOCAL_IN, libc::NF_IP_PRI_FILTER);
        batch.accept_exempt_traffic(INCOMING_CHAIN, MetaKeys::Iif);
        for port in self.open_ports.iter().chain(&self.plaintext_port) {
            batch.add_rule(INCOMING_CHAIN, &[match_port(*port), accept_verdict()]);
        }
        self.accept_listed_networks(batch, INCOMING_CHAIN);
        batch.add_rule(INCOMING_CHAIN, &[reject_with_tcp_reset()]);
    }

    fn accept_listed_networks(&self, batch: &mut NetlinkBatch, chain: &CStr) {
        for NetworkPort { port, network } in &self.network_ports {
            let (address, bits) = network.parts();
            let is_listed = match_source_network(address, bits);
            batch.add_rule(chain, &[match_port(*port), is_listed, accept_verdict()]);
        }
    }
}

fn match_address(address: IpAddr) -> RuleExpression {
    match_network(address, if address.is_ipv4() { 32 } else { 128 })
}

/// Returns the loopback addresses. Includes `::1` only if this thread's network namespace has it.
pub fn loopbacks() -> &'static [IpAddr] {
    let is_missing = |error: io::Error| {
        matches!(error.raw_os_error(), Some(libc::EADDRNOTAVAIL | libc::EAFNOSUPPORT))
    };
    let has_ipv6 = !UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_err_and(is_missing);
    if has_ipv6 { &LOOPBACK_ADDRESSES } else { &LOOPBACK_ADDRESSES[..1] }
}

/// Returns the addresses of this thread's network namespace, except loopback and IPv6 link-local
/// addresses.
fn own_addresses() -> io::Result<Vec<IpAddr>> {
    let addresses = getifaddrs()?.filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
        let v6 = address.as_sockaddr_in6().map(|v6| v6.ip());
        v4.or(v6.filter(|v6| !v6.is_unicast_link_local()).map(IpAddr::V6))
    });
    Ok(addresses.filter(|address| !address.is_loopback()).collect())
}

/// Returns the user that owns the listener on `127.0.0.1:port`, if there is one.
fn listener_uid(port: u16) -> Option<u32> {
    let sockets = fs::read_to_string("/proc/thread-self/net/tcp").ok()?;
    // Build the text of a listening socket in `/proc/net/tcp`: the local address as a native-endian
    // hexadecimal number, the port, an all-zero peer address, and the state `0A` (LISTEN).
    let address = u32::from_ne_bytes(Ipv4Addr::LOCALHOST.octets());
    let entry = format!(" {address:08X}:{port:04X} 00000000:0000 0A ");
    let listening = sockets.lines().find(|socket| socket.contains(&entry))?;
    listening.split_whitespace().nth(7)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use netlink_bindings::builtin::Nlmsghdr;

    use super::*;

    // tests/mesh/redirected.rs tests the effect of the rules in a network namespace.
    #[test]
    fn batch_replaces_table_and_requests_one_ack() {
        let (excluded_users, open_ports) = (vec![5995], vec![20000]);
        let rules = Rules { port: 15001, excluded_users, open_ports, ..Rules::default() };
        let batch = rules.encode(&LOOPBACK_ADDRESSES, &[], false);
        let (mut at, mut kinds, mut answers) = (0, Vec::new(), 0);
        while at < batch.len() {
            let header = Nlmsghdr::new_from_slice(&batch[at..at + Nlmsghdr::len()]).unwrap();
            kinds.push(i32::from(header.r#type & 0xff));
            answers += usize::from(i32::from(header.flags) & NLM_F_ACK != 0);
            at += header.len.next_multiple_of(4) as usize;
        }
        let (table, delete) = (libc::NFT_MSG_NEWTABLE, libc::NFT_MSG_DELTABLE);
        let (chain, rule) = (libc::NFT_MSG_NEWCHAIN, libc::NFT_MSG_NEWRULE);
        let begun = vec![libc::NFNL_MSG_BATCH_BEGIN, table, delete, table];
        let expected = [
            begun,
            vec![chain],
            vec![rule; 7],
            vec![chain],
            vec![rule; 5],
            vec![table, libc::NFNL_MSG_BATCH_END],
        ];
        assert_eq!((kinds, answers, at), (expected.concat(), 1, batch.len()));
    }
}
