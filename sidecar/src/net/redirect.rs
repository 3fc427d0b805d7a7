//! Installs the kernel rules that redirect an application's connections to its sidecar. They form
//! the nf_tables table `lictor` in the network namespace of a pod or machine.
//!
//! New outbound TCP connections are redirected to a loopback port of the same IP family. There the
//! sidecar asks the kernel for the original destination. Optionally, inbound connections are
//! rejected on all but the listed ports, or redirected to one port of the sidecar. Established connections, UDP and ICMP are not affected,
//! except that DNS queries can be redirected.
//!
//! `netlink-bindings` encodes the rules. Its request chaining is not used, because it would link in
//! decoders for all of nf_tables.
//!
//! INVARIANT: the rules are replaced atomically.

use std::{
    ffi::CStr,
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, UdpSocket},
    os::fd::AsRawFd as _,
};

use lictor_api::{contract::RULES_CHECK_ADDRESS, network::Network};
use netlink_bindings::{
    builtin::Nlmsghdr,
    consts::{NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE, NLM_F_REQUEST},
    nftables::{
        CmpOps, MetaKeys, PayloadBase, PushChainAttrs, PushExprListAttrs, PushRuleAttrs,
        PushTableAttrs, Registers, RejectTypes, VerdictCode,
    },
    traits::Pusher as _,
    utils::{align, parse_i32},
};
use nix::{
    errno::Errno,
    ifaddrs::getifaddrs,
    libc,
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket},
};

const TABLE_NAME: &CStr = c"lictor";
const OUTGOING_CHAIN: &CStr = c"outgoing";
const PLAINTEXT_CHAIN: &CStr = c"plaintext";
const INCOMING_CHAIN: &CStr = c"incoming";
/// The `nfgenmsg` header of every message: family `inet`, version 0, subsystem nf_tables.
const NFGEN_HEADER: [u8; 4] = [libc::NFPROTO_INET as u8, 0, 0, libc::NFNL_SUBSYS_NFTABLES as u8];
/// Index of the loopback interface, which is the same in every namespace.
const LOOPBACK_INTERFACE: u32 = 1;
static LOOPBACK_ADDRESSES: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
/// The IPv6 link-local prefix, `fe80::/10`.
const IPV6_LINK_LOCAL_PREFIX: IpAddr = IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0));
const DNS_PORT: u16 = 53;
/// Mask of the TCP flags that are tested to recognize a connection's first packet. Of these flags,
/// that packet has only SYN set.
const HANDSHAKE_FLAGS: u8 = FIN | SYN | RST | ACK;
const FIN: u8 = 0x01;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;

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
    /// The port to which inbound connections to all other ports are redirected. They are refused
    /// while nothing listens on it. With `None`, they are always refused.
    pub plaintext_port: Option<u16>,
    /// The DNS server to which IPv4 DNS queries are redirected, or `None` to leave DNS unchanged.
    ///
    /// If its port is 53, all DNS queries are redirected to it. With any other port, only queries
    /// sent to port 53 of the same IP address are redirected.
    pub resolver: Option<SocketAddrV4>,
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
        let own = if self.plaintext_port.is_some() { own_addresses()? } else { Vec::new() };
        send_netlink_batch(&self.encode(loopbacks(), &own)).map_err(|error| match error {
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

    fn encode(&self, loopbacks: &[IpAddr], own_addresses: &[IpAddr]) -> Vec<u8> {
        let mut table = Vec::new();
        PushTableAttrs::new(&mut table).push_name(TABLE_NAME);
        let mut batch = NetlinkBatch(Vec::new());
        batch.add(libc::NFNL_MSG_BATCH_BEGIN, 0, &[]);
        // Create the table first, because deleting a missing table fails.
        batch.add_nftables_message(libc::NFT_MSG_NEWTABLE, NLM_F_CREATE, &table);
        batch.add_nftables_message(libc::NFT_MSG_DELTABLE, 0, &table);
        batch.add_nftables_message(libc::NFT_MSG_NEWTABLE, NLM_F_CREATE, &table);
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
        batch.add_chain(OUTGOING_CHAIN, c"nat", libc::NF_INET_LOCAL_OUT, libc::NF_IP_PRI_NAT_DST);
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
                    _ => match_network((*resolver.ip()).into(), 32),
                };
                let parts =
                    [is_of_protocol, match_port(DNS_PORT), to_resolver, dnat(resolver.into())];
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
        for address in own_addresses {
            let is_there = match_network(*address, if address.is_ipv4() { 32 } else { 128 });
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
        batch.add_rule(INCOMING_CHAIN, &[reject_with_tcp_reset()]);
    }
}

/// Netlink messages that the kernel applies as one transaction.
struct NetlinkBatch(Vec<u8>);

impl NetlinkBatch {
    fn add(&mut self, kind: i32, flags: i32, attributes: &[u8]) {
        let header = Nlmsghdr {
            len: (Nlmsghdr::len() + NFGEN_HEADER.len() + attributes.len()) as u32,
            r#type: kind as u16,
            flags: (NLM_F_REQUEST | flags) as u16,
            ..Nlmsghdr::new()
        };
        self.0.extend_from_slice(header.as_slice());
        self.0.extend_from_slice(&NFGEN_HEADER);
        self.0.extend_from_slice(attributes);
        align(&mut self.0);
    }

    fn add_nftables_message(&mut self, kind: i32, flags: i32, attributes: &[u8]) {
        self.add((libc::NFNL_SUBSYS_NFTABLES << 8) | kind, flags, attributes);
    }

    /// Adds a chain at `hook`. Chains with a lower `priority` run first.
    fn add_chain(&mut self, name: &CStr, kind: &CStr, hook: i32, priority: i32) {
        let mut chain = Vec::new();
        let named = PushChainAttrs::new(&mut chain).push_table(TABLE_NAME).push_name(name);
        named.push_type(kind).nested_hook().push_num(hook as u32).push_priority(priority);
        self.add_nftables_message(libc::NFT_MSG_NEWCHAIN, NLM_F_CREATE, &chain);
    }

    /// Appends a rule to a chain. The first matching rule wins.
    fn add_rule(&mut self, chain: &CStr, parts: &[RuleExpression]) {
        let mut rule = Vec::new();
        let named = PushRuleAttrs::new(&mut rule).push_table(TABLE_NAME).push_chain(chain);
        named.nested_expressions().as_vec_mut().extend(parts.concat());
        self.add_nftables_message(libc::NFT_MSG_NEWRULE, NLM_F_CREATE | NLM_F_APPEND, &rule);
    }

    /// Accepts loopback traffic, and every packet that does not start a TCP connection.
    fn accept_exempt_traffic(&mut self, chain: &CStr, interface: MetaKeys) {
        let tcp = libc::IPPROTO_TCP as u8;
        self.add_rule(
            chain,
            &[match_meta(MetaKeys::L4Proto, CmpOps::Neq, &[tcp]), accept_verdict()],
        );
        let is_open =
            match_header(PayloadBase::TransportHeader, 13, &[HANDSHAKE_FLAGS], CmpOps::Neq, &[SYN]);
        self.add_rule(chain, &[is_open, accept_verdict()]);
        self.add_rule(
            chain,
            &[
                match_meta(interface, CmpOps::Eq, &LOOPBACK_INTERFACE.to_ne_bytes()),
                accept_verdict(),
            ],
        );
    }
}

/// An encoded match or action of a rule.
type RuleExpression = Vec<u8>;

/// The nf_tables register into which a rule loads a packet field before comparing it.
const COMPARISON_REGISTER: u32 = Registers::Reg1 as u32;

/// Matches packet metadata.
fn match_meta(key: MetaKeys, op: CmpOps, value: &[u8]) -> RuleExpression {
    let mut part = Vec::new();
    let loaded = PushExprListAttrs::new(&mut part).nested_elem().nested_data_meta();
    loaded.push_dreg(COMPARISON_REGISTER).push_key(key as u32);
    push_comparison(&mut part, op, value);
    part
}

/// Matches the bits of `mask` at `offset` in a packet header.
fn match_header(
    header: PayloadBase,
    offset: u32,
    mask: &[u8],
    op: CmpOps,
    value: &[u8],
) -> RuleExpression {
    let (mut part, length) = (Vec::new(), value.len() as u32);
    let loaded = PushExprListAttrs::new(&mut part).nested_elem().nested_data_payload();
    loaded
        .push_dreg(COMPARISON_REGISTER)
        .push_base(header as u32)
        .push_offset(offset)
        .push_len(length);
    let masked = PushExprListAttrs::new(&mut part).nested_elem().nested_data_bitwise();
    let masked =
        masked.push_sreg(COMPARISON_REGISTER).push_dreg(COMPARISON_REGISTER).push_len(length);
    let masked = masked.nested_mask().push_value(mask).end_nested();
    masked.nested_xor().push_value(&vec![0; mask.len()]);
    push_comparison(&mut part, op, value);
    part
}

fn push_comparison(part: &mut RuleExpression, op: CmpOps, value: &[u8]) {
    let compared = PushExprListAttrs::new(part).nested_elem().nested_data_cmp();
    compared.push_sreg(COMPARISON_REGISTER).push_op(op as u32).nested_data().push_value(value);
}

/// Matches the destination port.
fn match_port(port: u16) -> RuleExpression {
    match_header(PayloadBase::TransportHeader, 2, &[0xff; 2], CmpOps::Eq, &port.to_be_bytes())
}

/// Returns the netfilter family of `address`, the offset of the destination address in that
/// family's IP header, and the bytes of `address`.
fn destination_field(address: IpAddr) -> (i32, u32, Vec<u8>) {
    match address {
        IpAddr::V4(address) => (libc::NFPROTO_IPV4, 16, address.octets().into()),
        IpAddr::V6(address) => (libc::NFPROTO_IPV6, 24, address.octets().into()),
    }
}

/// Matches the IP family and the first `bits` of the destination address.
fn match_network(address: IpAddr, bits: u8) -> RuleExpression {
    let (family, offset, mut first) = destination_field(address);
    let mask = u128::MAX.checked_shl(128 - u32::from(bits)).unwrap_or(0).to_be_bytes();
    let mask = &mask[..first.len()];
    first.iter_mut().zip(mask).for_each(|(byte, mask)| *byte &= mask);
    let is_of_family = match_meta(MetaKeys::Nfproto, CmpOps::Eq, &[family as u8]);
    let is_there = match_header(PayloadBase::NetworkHeader, offset, mask, CmpOps::Eq, &first);
    [is_of_family, is_there].concat()
}

fn accept_verdict() -> RuleExpression {
    let mut part = Vec::new();
    let decided = PushExprListAttrs::new(&mut part).nested_elem().nested_data_immediate();
    let decided = decided.push_dreg(Registers::RegVerdict as u32).nested_data().nested_verdict();
    decided.push_code(VerdictCode::Accept as u32);
    part
}

/// Rejects a connection with a TCP reset, like a closed port.
fn reject_with_tcp_reset() -> RuleExpression {
    let mut part = Vec::new();
    let refused = PushExprListAttrs::new(&mut part).nested_elem().nested_data_reject();
    refused.push_type(RejectTypes::TcpRst as u32);
    part
}

/// Rewrites the destination (DNAT). Packets of the other IP family are not affected.
fn dnat(to: SocketAddr) -> RuleExpression {
    let mut part = Vec::new();
    let (family, _, octets) = destination_field(to.ip());
    let (address, port) = (Registers::Reg1 as u32, Registers::Reg2 as u32);
    for (register, value) in [(address, &octets[..]), (port, &to.port().to_be_bytes())] {
        let loaded = PushExprListAttrs::new(&mut part).nested_elem().nested_data_immediate();
        loaded.push_dreg(register).nested_data().push_value(value);
    }
    let led = PushExprListAttrs::new(&mut part).nested_elem().nested_data_nat();
    let led = led.push_type(libc::NFT_NAT_DNAT as u32).push_family(family as u32);
    led.push_reg_addr_min(address).push_reg_proto_min(port);
    part
}

/// Sends a batch to the kernel, which applies it atomically.
fn send_netlink_batch(batch: &[u8]) -> Result<(), Errno> {
    let (kind, flags) = (SockType::Raw, SockFlag::SOCK_CLOEXEC);
    let socket = socket(AddressFamily::Netlink, kind, flags, SockProtocol::NetlinkNetFilter)?;
    send(socket.as_raw_fd(), batch, MsgFlags::empty())?;
    // Read the netlink header and error code without blocking, because the kernel has already
    // queued its response. The first message is enough, because errors precede the acknowledgment.
    let mut answer = [0; 20];
    recv(socket.as_raw_fd(), &mut answer, MsgFlags::MSG_DONTWAIT)?;
    match parse_i32(&answer[16..]).unwrap_or_default() {
        0 => Ok(()),
        code => Err(Errno::from_raw(-code)),
    }
}

/// Returns the loopback addresses. Includes `::1` only if this thread's network namespace has it.
pub(crate) fn loopbacks() -> &'static [IpAddr] {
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
    use super::*;

    // tests/mesh/redirected.rs tests the effect of the rules in a network namespace.
    #[test]
    fn batch_replaces_table_and_requests_one_ack() {
        let (excluded_users, open_ports) = (vec![5995], vec![20000]);
        let rules = Rules { port: 15001, excluded_users, open_ports, ..Rules::default() };
        let batch = rules.encode(&LOOPBACK_ADDRESSES, &[]);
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
