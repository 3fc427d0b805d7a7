//! Encodes nf_tables chains and rules, and sends them to the kernel.
//!
//! `netlink-bindings` encodes the rules. Its request chaining is not used, because it would link in
//! decoders for all of nf_tables.

use std::{
    ffi::CStr,
    net::{IpAddr, SocketAddr},
    os::fd::AsRawFd as _,
};

use netlink_bindings::{
    builtin::Nlmsghdr,
    consts::{NLM_F_APPEND, NLM_F_CREATE, NLM_F_REQUEST},
    nftables::{
        CmpOps, CtDirection, CtKeys, MetaKeys, PayloadBase, PushChainAttrs, PushExprListAttrs,
        PushRuleAttrs, Registers, RejectTypes, VerdictCode,
    },
    traits::Pusher as _,
    utils::{align, parse_i32},
};
use nix::{
    errno::Errno,
    libc,
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket},
};

pub(super) const TABLE_NAME: &CStr = c"lictor";
/// The `nfgenmsg` header of every message: family `inet`, version 0, subsystem nf_tables.
const NFGEN_HEADER: [u8; 4] = [libc::NFPROTO_INET as u8, 0, 0, libc::NFNL_SUBSYS_NFTABLES as u8];
/// Index of the loopback interface, which is the same in every namespace.
const LOOPBACK_INTERFACE: u32 = 1;
/// Mask of the TCP flags that are tested to recognize a connection's first packet. Of these flags,
/// that packet has only SYN set.
const HANDSHAKE_FLAGS: u8 = FIN | SYN | RST | ACK;
const FIN: u8 = 0x01;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;

/// Netlink messages that the kernel applies as one transaction.
pub(super) struct NetlinkBatch(pub(super) Vec<u8>);

impl NetlinkBatch {
    pub(super) fn add(&mut self, kind: i32, flags: i32, attributes: &[u8]) {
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

    pub(super) fn add_nftables_message(&mut self, kind: i32, flags: i32, attributes: &[u8]) {
        self.add((libc::NFNL_SUBSYS_NFTABLES << 8) | kind, flags, attributes);
    }

    /// Adds a chain at `hook`. Chains with a lower `priority` run first.
    pub(super) fn add_chain(&mut self, name: &CStr, kind: &CStr, hook: i32, priority: i32) {
        let mut chain = Vec::new();
        let named = PushChainAttrs::new(&mut chain).push_table(TABLE_NAME).push_name(name);
        named.push_type(kind).nested_hook().push_num(hook as u32).push_priority(priority);
        self.add_nftables_message(libc::NFT_MSG_NEWCHAIN, NLM_F_CREATE, &chain);
    }

    /// Appends a rule to a chain. The first matching rule wins.
    pub(super) fn add_rule(&mut self, chain: &CStr, parts: &[RuleExpression]) {
        let mut rule = Vec::new();
        let named = PushRuleAttrs::new(&mut rule).push_table(TABLE_NAME).push_chain(chain);
        named.nested_expressions().as_vec_mut().extend(parts.concat());
        self.add_nftables_message(libc::NFT_MSG_NEWRULE, NLM_F_CREATE | NLM_F_APPEND, &rule);
    }

    /// Accepts loopback traffic, and every packet that does not start a TCP connection.
    pub(super) fn accept_exempt_traffic(&mut self, chain: &CStr, interface: MetaKeys) {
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
pub(super) type RuleExpression = Vec<u8>;

/// The nf_tables register into which a rule loads a packet field before comparing it.
const COMPARISON_REGISTER: u32 = Registers::Reg1 as u32;
const ADDRESS_REGISTER: u32 = Registers::Reg1 as u32;
const PORT_REGISTER: u32 = Registers::Reg2 as u32;

/// Matches packet metadata.
pub(super) fn match_meta(key: MetaKeys, op: CmpOps, value: &[u8]) -> RuleExpression {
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
    let mut part = load_header(COMPARISON_REGISTER, header, offset, mask, &vec![0; mask.len()]);
    push_comparison(&mut part, op, value);
    part
}

/// Loads `field & mask ^ xor`, where `field` is at `offset` in a packet header.
fn load_header(
    register: u32,
    header: PayloadBase,
    offset: u32,
    mask: &[u8],
    xor: &[u8],
) -> RuleExpression {
    let (mut part, length) = (Vec::new(), mask.len() as u32);
    let loaded = PushExprListAttrs::new(&mut part).nested_elem().nested_data_payload();
    loaded.push_dreg(register).push_base(header as u32).push_offset(offset).push_len(length);
    let masked = PushExprListAttrs::new(&mut part).nested_elem().nested_data_bitwise();
    let masked = masked.push_sreg(register).push_dreg(register).push_len(length);
    masked.nested_mask().push_value(mask).end_nested().nested_xor().push_value(xor);
    part
}

fn load_value(register: u32, value: &[u8]) -> RuleExpression {
    let mut part = Vec::new();
    let loaded = PushExprListAttrs::new(&mut part).nested_elem().nested_data_immediate();
    loaded.push_dreg(register).nested_data().push_value(value);
    part
}

fn push_comparison(part: &mut RuleExpression, op: CmpOps, value: &[u8]) {
    let compared = PushExprListAttrs::new(part).nested_elem().nested_data_cmp();
    compared.push_sreg(COMPARISON_REGISTER).push_op(op as u32).nested_data().push_value(value);
}

/// Matches the destination port.
pub(super) fn match_port(port: u16) -> RuleExpression {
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
pub(super) fn match_network(address: IpAddr, bits: u8) -> RuleExpression {
    match_prefix(destination_field(address), bits)
}

/// Like [`match_network`], for the source address, which directly precedes the destination address.
pub(super) fn match_source_network(address: IpAddr, bits: u8) -> RuleExpression {
    let (family, offset, octets) = destination_field(address);
    match_prefix((family, offset - octets.len() as u32, octets), bits)
}

fn match_prefix((family, offset, mut first): (i32, u32, Vec<u8>), bits: u8) -> RuleExpression {
    let mask = u128::MAX.checked_shl(128 - u32::from(bits)).unwrap_or(0).to_be_bytes();
    let mask = &mask[..first.len()];
    first.iter_mut().zip(mask).for_each(|(byte, mask)| *byte &= mask);
    let is_of_family = match_meta(MetaKeys::Nfproto, CmpOps::Eq, &[family as u8]);
    let is_there = match_header(PayloadBase::NetworkHeader, offset, mask, CmpOps::Eq, &first);
    [is_of_family, is_there].concat()
}

pub(super) fn accept_verdict() -> RuleExpression {
    let mut part = Vec::new();
    let decided = PushExprListAttrs::new(&mut part).nested_elem().nested_data_immediate();
    let decided = decided.push_dreg(Registers::RegVerdict as u32).nested_data().nested_verdict();
    decided.push_code(VerdictCode::Accept as u32);
    part
}

/// Rejects a connection with a TCP reset, like a closed port.
pub(super) fn reject_with_tcp_reset() -> RuleExpression {
    let mut part = Vec::new();
    let refused = PushExprListAttrs::new(&mut part).nested_elem().nested_data_reject();
    refused.push_type(RejectTypes::TcpRst as u32);
    part
}

/// Rewrites the destination (DNAT). Packets of the other IP family are not affected.
pub(super) fn dnat(to: SocketAddr) -> RuleExpression {
    let (family, _, octets) = destination_field(to.ip());
    let port = load_value(PORT_REGISTER, &to.port().to_be_bytes());
    [load_value(ADDRESS_REGISTER, &octets), port, nat(libc::NFT_NAT_DNAT, family)].concat()
}

/// Sends the packets of one IP family to their source address, and XORs their destination port.
pub(super) fn dnat_to_source(family_of: IpAddr, port_xor: u16) -> RuleExpression {
    let (family, offset, octets) = destination_field(family_of);
    // In both families, the source address directly precedes the destination address.
    let offset = offset - octets.len() as u32;
    let [ones, zeros] = [0xff, 0].map(|byte| vec![byte; octets.len()]);
    let address = load_header(ADDRESS_REGISTER, PayloadBase::NetworkHeader, offset, &ones, &zeros);
    let xor = port_xor.to_be_bytes();
    let port = load_header(PORT_REGISTER, PayloadBase::TransportHeader, 2, &[0xff; 2], &xor);
    [address, port, nat(libc::NFT_NAT_DNAT, family)].concat()
}

/// Rewrites the source address (SNAT) in the family of `to`.
pub(super) fn snat(to: IpAddr) -> RuleExpression {
    let (family, _, octets) = destination_field(to);
    [load_value(ADDRESS_REGISTER, &octets), nat(libc::NFT_NAT_SNAT, family)].concat()
}

/// Rewrites the source address in one IP family to the destination address before DNAT.
pub(super) fn snat_to_original_destination(family_of: IpAddr) -> RuleExpression {
    let (mut part, (family, ..)) = (Vec::new(), destination_field(family_of));
    let key = if family_of.is_ipv4() { CtKeys::DstIp } else { CtKeys::DstIp6 };
    let loaded = PushExprListAttrs::new(&mut part).nested_elem().nested_data_ct();
    let loaded = loaded.push_dreg(ADDRESS_REGISTER).push_key(key as u32);
    loaded.push_direction(CtDirection::Original as u8);
    [part, nat(libc::NFT_NAT_SNAT, family)].concat()
}

/// Translates to the address in its register. DNAT also sets the port.
fn nat(kind: i32, family: i32) -> RuleExpression {
    let mut part = Vec::new();
    let nat = PushExprListAttrs::new(&mut part).nested_elem().nested_data_nat();
    let nat = nat.push_type(kind as u32).push_family(family as u32);
    let nat = nat.push_reg_addr_min(ADDRESS_REGISTER);
    // The drop completes the nested attributes.
    drop(if kind == libc::NFT_NAT_DNAT { nat.push_reg_proto_min(PORT_REGISTER) } else { nat });
    part
}

/// Sends a batch to the kernel, which applies it atomically.
pub(super) fn send_netlink_batch(batch: &[u8]) -> Result<(), Errno> {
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
