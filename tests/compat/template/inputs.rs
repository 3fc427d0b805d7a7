//! The inputs of the templates in `files/`, and their random changes.
//!
//! Each written value contains a unique revision, which the templates print. A file therefore shows
//! whether its program has processed a change.

use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use serde_json::{Value, json};

use super::Servers;

/// The prefix that `firewall` reads with `safeTree`.
const SAFE_PREFIX: &str = "app/allow/";

#[derive(Clone, Copy)]
enum Kind {
    /// A KV value that is read with `key`, and so keeps its last value after a deletion.
    RequiredKey(Format),
    OptionalKey(Format),
    /// A KV pair below the given prefix.
    Pair(&'static str),
    /// An instance of the given service.
    Instance(&'static str),
    Node,
    /// A secret with a fixed path, which keeps its last value after a deletion.
    Secret,
    /// A secret that is found with `secrets`.
    ListedSecret,
}

#[derive(Clone, Copy)]
enum Format {
    Text,
    Json,
    Yaml,
}

#[derive(Clone, Copy)]
pub(super) struct Input {
    name: &'static str,
    kind: Kind,
    /// All files that depend on the input.
    files: &'static [&'static str],
}

const fn input(name: &'static str, kind: Kind, files: &'static [&'static str]) -> Input {
    Input { name, kind, files }
}

const INPUTS: &[Input] = &[
    input("app/maxconn", Kind::RequiredKey(Format::Text), &["haproxy", "status"]),
    input("app/site", Kind::RequiredKey(Format::Json), &["nginx", "status"]),
    input("app/timeout", Kind::OptionalKey(Format::Text), &["haproxy", "database"]),
    input("app/policy", Kind::OptionalKey(Format::Text), &["firewall", "status"]),
    input("app/routes", Kind::OptionalKey(Format::Yaml), &["settings"]),
    input("app/settings/name", Kind::Pair("app/settings/"), &["settings"]),
    input("app/settings/db/host", Kind::Pair("app/settings/db/"), &["settings"]),
    input("app/settings/db/user", Kind::Pair("app/settings/db/"), &["settings"]),
    input("app/allow/office", Kind::Pair(SAFE_PREFIX), &["firewall", "status"]),
    input("app/allow/vpn/east", Kind::Pair(SAFE_PREFIX), &["firewall", "status"]),
    input("web-1", Kind::Instance("web"), &["haproxy", "nginx", "status"]),
    input("web-2", Kind::Instance("web"), &["haproxy", "nginx", "status"]),
    input("web-3", Kind::Instance("web"), &["haproxy", "nginx", "status"]),
    input("api-1", Kind::Instance("api"), &["nginx", "status"]),
    input("api-2", Kind::Instance("api"), &["nginx", "status"]),
    input("spare-1", Kind::Node, &["hosts"]),
    input("spare-2", Kind::Node, &["hosts"]),
    input("database", Kind::Secret, &["database"]),
    input("tenants/shop", Kind::ListedSecret, &["tenants"]),
];

/// A condition that holds once a program has processed a change.
#[derive(Debug)]
pub(super) enum Evidence {
    Contains {
        file: &'static str,
        revision: String,
    },
    Lacks {
        file: &'static str,
        revision: String,
    },
    /// A new log message contains this text.
    Logged(&'static str),
}

pub(super) struct Inputs<'a> {
    servers: &'a Servers,
    rng: StdRng,
    /// The revision of each input that exists.
    revisions: BTreeMap<&'static str, String>,
    /// A description of each change so far.
    pub(super) steps: Vec<String>,
}

impl<'a> Inputs<'a> {
    /// Writes a first value of each input.
    pub(super) fn create(servers: &'a Servers, seed: u64) -> Self {
        let rng = StdRng::seed_from_u64(seed);
        let mut inputs = Self { servers, rng, revisions: BTreeMap::new(), steps: Vec::new() };
        for input in INPUTS {
            inputs.write(*input);
        }
        inputs
    }

    pub(super) fn shuffled(&mut self) -> Vec<Input> {
        let mut order = INPUTS.to_vec();
        order.shuffle(&mut self.rng);
        order
    }

    /// Removes an existing input with the probability `removal`. Otherwise writes a new value.
    pub(super) fn change(&mut self, input: Input, removal: f64) -> Vec<Evidence> {
        match self.revisions.get(input.name).cloned() {
            Some(revision) if self.rng.random_bool(removal) => self.remove(input, &revision),
            _ => self.write(input),
        }
    }

    fn write(&mut self, input: Input) -> Vec<Evidence> {
        let (name, revision) = (input.name, format!("r{:06}", self.steps.len()));
        let (path, body) = self.random_write(input, &revision);
        match input.kind {
            Kind::Secret | Kind::ListedSecret => {
                self.servers.vault.request("POST", &path, &body);
            }
            _ => self.servers.put(&path, &body),
        }
        self.steps.push(format!("write {path} {body}"));
        let previous = self.revisions.insert(name, revision.clone());
        let is_unhealthy = body.contains("\"warning\"") || body.contains("\"critical\"");
        let evidence = |file: &'static str| {
            if file == "haproxy" && is_unhealthy {
                previous.clone().map(|revision| Evidence::Lacks { file, revision })
            } else {
                Some(Evidence::Contains { file, revision: revision.clone() })
            }
        };
        self.unblocked_files(input).into_iter().filter_map(evidence).collect()
    }

    fn remove(&mut self, input: Input, revision: &str) -> Vec<Evidence> {
        let Servers { agent, vault, .. } = self.servers;
        let mut name = input.name;
        match input.kind {
            Kind::Pair(prefix) if self.rng.random_bool(0.3) => {
                name = prefix;
                agent.cli_stdout(&["kv", "delete", "-recurse", prefix]);
                self.revisions.retain(|key, _| !key.starts_with(prefix));
            }
            Kind::RequiredKey(_) | Kind::OptionalKey(_) | Kind::Pair(_) => {
                agent.cli_stdout(&["kv", "delete", name]);
            }
            Kind::Instance(service) => {
                let body = json!({ "Node": format!("{service}-host"), "ServiceID": name });
                self.servers.put("catalog/deregister", &body.to_string());
            }
            Kind::Node => {
                self.servers.put("catalog/deregister", &json!({ "Node": name }).to_string());
            }
            Kind::Secret => {
                vault.request("DELETE", &format!("secret/data/{name}"), "");
            }
            Kind::ListedSecret => {
                vault.request("DELETE", &format!("secret/metadata/{name}"), "");
            }
        }
        self.revisions.remove(name);
        self.steps.push(format!("remove {name}"));
        let lacks = |file: &'static str| Evidence::Lacks { file, revision: revision.to_owned() };
        match input.kind {
            Kind::RequiredKey(_) => vec![lacks("status")],
            Kind::Secret => vec![Evidence::Logged("secret/database")],
            _ => self.unblocked_files(input).into_iter().map(lacks).collect(),
        }
    }

    /// `safeTree` blocks all updates of `firewall` while its prefix is empty.
    fn unblocked_files(&self, input: Input) -> Vec<&'static str> {
        let has_pairs = self.revisions.keys().any(|key| key.starts_with(SAFE_PREFIX));
        input.files.iter().copied().filter(|file| has_pairs || *file != "firewall").collect()
    }

    /// Returns the path and the body of a request that writes `input`.
    fn random_write(&mut self, input: Input, revision: &str) -> (String, String) {
        let (name, rng) = (input.name, &mut self.rng);
        match input.kind {
            Kind::RequiredKey(format) | Kind::OptionalKey(format) => {
                (format!("kv/{name}"), key_value(rng, format, revision))
            }
            Kind::Pair(_) => (format!("kv/{name}"), revision.to_owned()),
            Kind::Instance(service) => {
                ("catalog/register".to_owned(), instance(rng, service, name, revision).to_string())
            }
            Kind::Node => {
                let mut meta = random_fields(rng, json!({ "rack": "east" }));
                meta["revision"] = json!(revision);
                let address = format!("127.0.1.{}", rng.random_range(1..255_u8));
                let body = json!({ "Node": name, "Address": address, "NodeMeta": meta });
                ("catalog/register".to_owned(), body.to_string())
            }
            Kind::Secret | Kind::ListedSecret => {
                let fields = json!({ "port": 5432, "retries": 0, "replicas": ["db1", "db2"] });
                let mut data = random_fields(rng, fields);
                data["password"] = json!(revision);
                (format!("secret/data/{name}"), json!({ "data": data }).to_string())
            }
        }
    }
}

/// Drops each field of an object with a probability of one half.
fn random_fields(rng: &mut StdRng, mut object: Value) -> Value {
    object.as_object_mut().unwrap().retain(|_, _| rng.random_bool(0.5));
    object
}

fn key_value(rng: &mut StdRng, format: Format, revision: &str) -> String {
    match format {
        Format::Text => revision.to_owned(),
        Format::Json => {
            let tls = json!({ "certificate": "site.pem" });
            let fields = json!({ "port": 8443, "tls": tls, "allow": ["guest", "staff"] });
            let mut site = random_fields(rng, fields);
            site["revision"] = json!(revision);
            site.to_string()
        }
        Format::Yaml => {
            let mut fields = vec!["routes: {100: web, 20: api}", "retries: 0", "debug: yes"];
            fields.retain(|_| rng.random_bool(0.5));
            format!("revision: {revision}\n{}", fields.join("\n"))
        }
    }
}

/// Returns a catalog registration. It changes the instance and its health in one transaction.
fn instance(rng: &mut StdRng, service: &str, id: &str, revision: &str) -> Value {
    let mut tags = vec!["live", "canary"];
    tags.retain(|_| rng.random_bool(0.5));
    tags.push(revision);
    let mut meta = random_fields(rng, json!({ "weight": "5" }));
    meta["revision"] = json!(revision);
    let addresses = random_fields(rng, json!({ "wan": { "Address": "127.0.2.1", "Port": 443 } }));
    let port = rng.random_range(8000..9000_u16);
    let status = ["passing", "passing", "warning", "critical"][rng.random_range(0..4_usize)];
    json!({
        "Node": format!("{service}-host"),
        "Address": "127.0.0.2",
        "Service": {
            "ID": id, "Service": service, "Port": port, "Tags": tags, "Meta": meta,
            "TaggedAddresses": addresses,
        },
        "Check": { "CheckID": id, "Name": "alive", "ServiceID": id, "Status": status },
    })
}
