//! Edits the cluster DNS configuration to forward the mesh domain to the servers. Performs no I/O.
//!
//! CoreDNS reads server blocks from a Corefile. Some distributions overwrite the Corefile at any
//! time, and import user configuration from the ConfigMap `coredns-custom`. On those distributions,
//! the operator stores its server block under a key of that ConfigMap. Otherwise the block goes
//! into the Corefile between two marker comments, and the rest is preserved byte for byte. kube-dns
//! uses a JSON object of stub domains.
//!
//! INVARIANT: the result is always a valid configuration that serves no zone twice. Otherwise the
//! next CoreDNS pod would fail to start, and the cluster would lose DNS. If a block that the
//! operator did not write already serves the domain, that block is kept and the edit fails.

mod parse;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
    ops::Range,
};

use serde_json::{Map, Value, json};

use self::parse::{Block, parse};

const BEGIN_MARKER: &str = "# BEGIN lictor (managed by lictor-operator, do not edit)";
const END_MARKER: &str = "# END lictor";
/// File names used in error messages.
const COREFILE: &str = "Corefile";
const STUB_DOMAINS: &str = "stubDomains";
/// The part of an import pattern that refers to `coredns-custom`, as in
/// `import /etc/coredns/custom/*.server`. k3s, AKS, Gardener and others use this directory name.
const CUSTOM_IMPORT: &str = "custom/*";
/// The operator's key in `coredns-custom`, without the suffix.
const OPERATOR_CONFIG_KEY: &str = "lictor";

/// A rule that forwards a domain to a DNS server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Forward {
    /// The domain, with or without a trailing dot.
    pub domain: String,
    /// An IP address. CoreDNS cannot forward to a host name.
    pub address: String,
}

/// The CoreDNS configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Texts {
    pub corefile: String,
    /// Data of the ConfigMap `coredns-custom`, which the Corefile may import.
    pub custom: BTreeMap<String, String>,
}

/// The existing DNS configuration cannot be edited safely.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{file}, line {line}: {what}")]
pub struct EditError {
    /// `Corefile`, `stubDomains`, or a key of `coredns-custom`.
    pub file: String,
    /// 1-based line number.
    pub line: usize,
    /// Description of the problem.
    pub what: String,
}

impl EditError {
    fn new(file: &str, line: usize, what: &str) -> Self {
        Self { file: file.to_owned(), line, what: what.to_owned() }
    }
}

/// Returns whether the Corefile enables the `reload` plugin.
pub fn has_reload_plugin(corefile: &str) -> bool {
    parse(COREFILE, corefile)
        .is_ok_and(|found| found.blocks.iter().any(|one| one.has_directive("reload")))
}

// === CoreDNS ===

/// Returns the CoreDNS configuration with exactly one server block for the forwarding rule
/// `wanted`. If `wanted` is `None`, removes the operator's block instead.
///
/// Fails if the configuration cannot be parsed or conflicts with the block.
pub fn edit(texts: &Texts, wanted: Option<&Forward>) -> Result<Texts, EditError> {
    let mut edited = texts.clone();
    edited.custom.retain(|key, _| key.split('.').next() != Some(OPERATOR_CONFIG_KEY));
    let is_marked = [BEGIN_MARKER, END_MARKER].iter().any(|mark| texts.corefile.contains(*mark));
    if wanted.is_none() && !is_marked {
        return Ok(edited);
    }
    let found = parse(COREFILE, &texts.corefile)?;
    let (own, others): (Vec<_>, Vec<_>) = found
        .blocks
        .into_iter()
        .partition(|block| is_operator_block(&texts.corefile, block, wanted));
    let mut managed = String::new();
    if let Some(wanted) = wanted {
        let suffix = imported_key_suffix(&found.imports)?;
        let zone = Zone { port: root_port(&others), ..Zone::of(&wanted.domain) };
        let mut seen = BTreeSet::new();
        check_zone_conflicts(COREFILE, &others, &zone, &mut seen)?;
        let files = edited.custom.iter();
        for (key, text) in files.filter(|(key, _)| suffix.is_some_and(|it| key.ends_with(it))) {
            check_zone_conflicts(key, &parse(key, text)?.blocks, &zone, &mut seen)?;
        }
        let block = wanted.block(&zone);
        match suffix {
            Some(suffix) => {
                drop(edited.custom.insert(format!("{OPERATOR_CONFIG_KEY}{suffix}"), block))
            }
            None => managed = format!("{BEGIN_MARKER}\n{block}{END_MARKER}\n"),
        }
    }
    edited.corefile = replace_own_blocks(&texts.corefile, &own, &managed);
    parse(COREFILE, &edited.corefile)?;
    Ok(edited)
}

impl Forward {
    /// Formats this rule as a CoreDNS server block. The block caches answers for only one second,
    /// because they must track pod readiness.
    fn block(&self, zone: &Zone) -> String {
        let (Zone { name, port, .. }, address) = (zone, &self.address);
        format!("{name}:{port} {{\n    errors\n    cache 1\n    forward . {address}\n}}\n")
    }
}

/// Returns the suffix of the `coredns-custom` keys that the Corefile imports. Fails on other
/// imports.
fn imported_key_suffix(imports: &[(usize, String)]) -> Result<Option<&str>, EditError> {
    let mut found = None;
    for (line, pattern) in imports {
        let keys = pattern.rsplit_once(CUSTOM_IMPORT).filter(|(_, suffix)| is_key_suffix(suffix));
        let Some((_, suffix)) = keys else {
            let what = format!("cannot determine the zones of import {pattern}");
            return Err(EditError::new(COREFILE, *line, &what));
        };
        found = Some(suffix);
    }
    Ok(found)
}

/// Returns whether [`OPERATOR_CONFIG_KEY`] plus `suffix` is a valid ConfigMap key.
fn is_key_suffix(suffix: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    suffix.starts_with('.') && suffix.chars().all(is_letter)
}

/// Checks that no block serves the zone `wanted`, and that no other zone is served twice.
fn check_zone_conflicts(
    file: &str,
    blocks: &[Block],
    wanted: &Zone,
    seen: &mut BTreeSet<Zone>,
) -> Result<(), EditError> {
    for block in blocks {
        // Blocks with `bind` or `view` may share a zone, each for certain addresses or clients.
        let is_partial = block.has_directive("bind") || block.has_directive("view");
        for key in &block.keys {
            let zone = Zone::of(key);
            let what = if key.contains("{$") || key.contains("{%") {
                format!("the zone {key} is taken from the environment and cannot be checked")
            } else if zone == *wanted {
                format!("{zone} is served by a block that the operator did not write")
            } else if is_partial || seen.insert(zone) {
                continue;
            } else {
                format!("{key} is defined twice")
            };
            return Err(EditError::new(file, block.line, &what));
        }
    }
    Ok(())
}

/// Returns the port that receives the pods' queries, which is the port of the root zone.
fn root_port(blocks: &[Block]) -> u16 {
    let mut zones = blocks.iter().flat_map(|block| &block.keys).map(|key| Zone::of(key));
    let root = zones.find(|zone| zone.name.is_empty() && zone.transport == "dns");
    root.map_or(53, |root| root.port)
}

/// The transport, zone and port in a server block key, for example `dns://consul.:53`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Zone {
    transport: String,
    /// Lowercase, without the trailing dot.
    name: String,
    port: u16,
}

impl Zone {
    /// Parses a server block key. A missing transport or port takes the CoreDNS default.
    fn of(key: &str) -> Self {
        let (transport, rest) = key.split_once("://").unwrap_or(("dns", key));
        let default = match transport {
            "tls" | "quic" => 853,
            "https" | "https3" | "grpc" => 443,
            _ => 53,
        };
        let with_port = rest.rsplit_once(':');
        let with_port = with_port.and_then(|(name, port)| Some((name, port.parse().ok()?)));
        let (name, port) = with_port.unwrap_or((rest, default));
        let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
        Self { transport: transport.to_owned(), name, port }
    }
}

impl fmt::Display for Zone {
    /// Formats the zone as CoreDNS does in its log, for example `dns://consul.:53`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}.:{}", self.transport, self.name, self.port)
    }
}

// === the operator's own block ===

/// Returns whether the operator wrote a server block of the Corefile.
///
/// A block between the begin and end marker comments always belongs to the operator. Some tools,
/// such as `kubeadm upgrade`, drop all comments, so the block is also recognized by its content.
fn is_operator_block(text: &str, block: &Block, wanted: Option<&Forward>) -> bool {
    let is_for = |wanted: &Forward| Zone::of(&block.keys[0]).name == Zone::of(&wanted.domain).name;
    match marker_offsets(text, block) {
        (Some(_), Some(_)) => true,
        (None, None) => is_forward_block(block) && wanted.is_some_and(is_for),
        _ => is_forward_block(block),
    }
}

/// Returns whether a block has the form that [`Forward::block`] writes, for any domain and address.
fn is_forward_block(block: &Block) -> bool {
    let [errors, cache, forward] = &block.directives[..] else { return false };
    block.keys.len() == 1
        && *errors == ["errors"]
        && *cache == ["cache", "1"]
        && forward.len() == 3
        && forward[..2] == ["forward", "."]
        && forward[2].parse::<IpAddr>().is_ok()
}

/// Returns the byte offsets at which the `# BEGIN` marker comment starts and the `# END` marker
/// comment ends. An offset is `None` if that marker is not directly next to the block.
fn marker_offsets(text: &str, block: &Block) -> (Option<usize>, Option<usize>) {
    let before = text[..block.range.start].trim_end();
    let start = before.rfind('\n').map_or(0, |at| at + 1);
    let begin = (before[start..].trim() == BEGIN_MARKER).then_some(start);
    let after = text[block.range.end..].trim_start();
    let line = after.lines().next().unwrap_or_default();
    let end = (line.trim_end() == END_MARKER).then(|| text.len() - after.len() + line.len());
    (begin, end)
}

/// Returns the byte range of a server block, including its marker comments. The range covers whole
/// lines, unless other text shares those lines.
fn block_byte_range(text: &str, block: &Block) -> Range<usize> {
    let (begin, end) = marker_offsets(text, block);
    let end = end.unwrap_or(block.range.end);
    let indent = || text[..block.range.start].trim_end_matches([' ', '\t']).len();
    let start = begin.unwrap_or_else(indent);
    let rest = &text[end..];
    let line = rest.split_inclusive('\n').next().unwrap_or_default();
    let is_alone = (start == 0 || text[..start].ends_with('\n')) && line.trim().is_empty();
    start..if is_alone { end + line.len() } else { end }
}

/// Removes the operator's existing server blocks (`own`) from the Corefile text, and inserts
/// `managed` in place of the first. Appends `managed` if `own` is empty.
fn replace_own_blocks(text: &str, own: &[Block], mut managed: &str) -> String {
    let (mut edited, mut from) = (String::new(), 0);
    for block in own {
        let extent = block_byte_range(text, block);
        edited.push_str(&text[from..extent.start]);
        from = extent.end;
        push_lines(&mut edited, std::mem::take(&mut managed));
    }
    edited.push_str(&text[from..]);
    push_lines(&mut edited, managed);
    edited
}

/// Appends `lines`, starting on a new line.
fn push_lines(text: &mut String, lines: &str) {
    if !(lines.is_empty() || text.is_empty() || text.ends_with('\n')) {
        text.push('\n');
    }
    text.push_str(lines);
}

// === kube-dns ===

/// Adds or removes the operator's entry in the kube-dns stub domains. `own` is the domain that the
/// operator added earlier.
///
/// Returns `None` if nothing changes, and an empty string if no entry is left. Fails if the JSON is
/// invalid or a foreign entry forwards the domain elsewhere.
pub fn edit_stub_domains(
    text: &str,
    own: Option<&str>,
    wanted: Option<&Forward>,
) -> Result<Option<String>, EditError> {
    if own.is_none() && wanted.is_none() {
        return Ok(None);
    }
    let object = if text.trim().is_empty() { "{}" } else { text };
    let before: Map<String, Value> = serde_json::from_str(object)
        .map_err(|error| EditError::new(STUB_DOMAINS, error.line(), "not a JSON object"))?;
    let mut domains = before.clone();
    if let Some(own) = own {
        domains.shift_remove(&Zone::of(own).name);
    }
    if let Some(wanted) = wanted {
        let (name, addresses) = (Zone::of(&wanted.domain).name, json!([wanted.address]));
        if let Some(found) = domains.get(&name).filter(|found| **found != addresses) {
            let what = format!("{name} is forwarded to {found}, which the operator did not write");
            return Err(EditError::new(STUB_DOMAINS, 1, &what));
        }
        domains.insert(name, addresses);
    }
    if domains == before {
        return Ok(None);
    }
    let is_empty = domains.is_empty();
    let text = format!("{:#}\n", Value::Object(domains));
    Ok(Some(if is_empty { String::new() } else { text }))
}

#[cfg(test)]
mod tests;
