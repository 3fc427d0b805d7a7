//! Adds a service to an `ingress-gateway` entry.
//!
//! The entry is edited as JSON, because a struct would drop the fields of a newer server.

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

/// A service on one listener of a gateway.
#[derive(Debug)]
pub(super) struct Exposure {
    pub(super) service: String,
    pub(super) port: u16,
    pub(super) protocol: String,
    /// If empty, a service that is already on the listener keeps its hosts.
    pub(super) hosts: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    Added,
    /// The service was already on the listener.
    Updated,
}

impl Exposure {
    /// Adds the service to `entry`, with a new listener if the port has none.
    pub(super) fn apply(&self, entry: &mut Value) -> anyhow::Result<Change> {
        let Self { service, port, protocol, hosts } = self;
        let mut added = json!({ "Name": service, "Hosts": hosts });
        let listeners = list_mut(entry, "Listeners")?;
        let Some(listener) = listeners.iter_mut().find(|it| it["Port"] == *port) else {
            listeners.push(json!({ "Port": port, "Protocol": protocol, "Services": [added] }));
            return Ok(Change::Added);
        };
        let current = listener["Protocol"].as_str().unwrap_or("tcp");
        ensure!(
            current.eq_ignore_ascii_case(protocol),
            "Listener on port {port} already configured with conflicting protocol {current:?}\n\n\
             Set -protocol to {current:?}, or choose another -port."
        );
        let services = list_mut(listener, "Services")?;
        let is_same =
            |name: &Value| name.as_str().is_some_and(|name| name.eq_ignore_ascii_case(service));
        if let Some(existing) = services.iter_mut().find(|it| is_same(&it["Name"])) {
            if !hosts.is_empty() {
                existing["Hosts"] = json!(hosts);
            }
            return Ok(Change::Updated);
        }
        if let Some(other) = services.first().filter(|_| protocol == "tcp") {
            bail!(
                "Listener on port {port} already forwards to {}, and a tcp listener has only one \
                 service. Choose another -port.",
                other["Name"]
            );
        }
        // A named service overrides the wildcard, and would otherwise lose its protection.
        let wildcard = services.iter().find(|it| it["Name"] == "*");
        if let Some(access) = wildcard.and_then(|it| it.get("Access")) {
            added["Access"] = access.clone();
        }
        services.push(added);
        Ok(Change::Added)
    }

    /// Returns the fix if a write failed because the protocols of service and listener differ.
    pub(super) fn protocol_advice(&self, error: &str) -> Option<String> {
        let Self { service, protocol, .. } = self;
        let (_, rest) = error.split_once(&format!("service {service:?} has protocol \""))?;
        let (actual, _) = rest.split_once("\", which does not match defined listener protocol")?;
        // With equal protocols, the mismatch is on another listener.
        (actual != protocol).then(|| {
            format!(
                "Run the command with -protocol {actual}, or set Protocol = {protocol:?} in the \
                 service-defaults entry named {service:?}."
            )
        })
    }
}

/// Returns the list in the field `key` of an object. An absent or null field becomes an empty list.
fn list_mut<'a>(object: &'a mut Value, key: &str) -> anyhow::Result<&'a mut Vec<Value>> {
    let invalid = || format!("The stored config entry has no valid list of {key}");
    let field = object.as_object_mut().with_context(invalid)?.entry(key).or_insert(Value::Null);
    if field.is_null() {
        *field = json!([]);
    }
    field.as_array_mut().with_context(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exposure(service: &str, port: u16, protocol: &str, hosts: &[&str]) -> Exposure {
        let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
        Exposure { service: service.to_owned(), port, protocol: protocol.to_owned(), hosts }
    }

    fn stored() -> Value {
        json!({ "Name": "edge", "Future": 1, "Listeners": [
            { "Port": 80, "Protocol": "http", "Future": 2, "Services": [
                { "Name": "web", "Hosts": ["old.example"], "Future": 3 },
            ] },
            { "Port": 5432, "Protocol": "tcp", "Services": [{ "Name": "db", "Hosts": null }] },
        ] })
    }

    #[test]
    fn creates_the_first_listener() {
        let mut entry = json!({ "Name": "edge", "Listeners": null });
        assert_eq!(exposure("db", 5432, "tcp", &[]).apply(&mut entry).unwrap(), Change::Added);
        let services = json!([{ "Name": "db", "Hosts": [] }]);
        let expected = json!([{ "Port": 5432, "Protocol": "tcp", "Services": services }]);
        assert_eq!(entry["Listeners"], expected);
    }

    #[test]
    fn changes_only_the_hosts_or_the_list_of_services() {
        let (mut entry, mut expected) = (stored(), stored());
        assert_eq!(exposure("Web", 80, "http", &[]).apply(&mut entry).unwrap(), Change::Updated);
        assert_eq!(entry, expected);

        exposure("web", 80, "http", &["new.example"]).apply(&mut entry).unwrap();
        assert_eq!(exposure("api", 80, "http", &[]).apply(&mut entry).unwrap(), Change::Added);
        expected["Listeners"][0]["Services"] = json!([
            { "Name": "web", "Hosts": ["new.example"], "Future": 3 },
            { "Name": "api", "Hosts": [] },
        ]);
        assert_eq!(entry, expected);
    }

    #[test]
    fn new_service_keeps_the_access_rules_of_the_wildcard() {
        let (mut entry, access) = (stored(), json!({ "AllowedNetworks": ["192.0.2.0/24"] }));
        entry["Listeners"][0]["Services"] = json!([{ "Name": "*", "Access": access }]);
        exposure("api", 80, "http", &[]).apply(&mut entry).unwrap();
        assert_eq!(entry["Listeners"][0]["Services"][1]["Access"], access);
    }

    #[test]
    fn conflicts_with_a_listener_name_the_fix() {
        for (port, expected) in
            [(80, "Set -protocol to \"http\""), (5432, "already forwards to \"db\"")]
        {
            let error = exposure("cache", port, "tcp", &[]).apply(&mut stored()).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }

    #[test]
    fn protocol_advice_is_only_about_the_exposed_service() {
        let error = "Unexpected response code: 500 (service \"web\" has protocol \"http\", which \
                     does not match defined listener protocol \"tcp\")";
        let advice = exposure("web", 80, "tcp", &[]).protocol_advice(error).unwrap();
        assert!(advice.contains("-protocol http, or set Protocol = \"tcp\""), "{advice}");
        assert_eq!(exposure("db", 80, "tcp", &[]).protocol_advice(error), None);
        assert_eq!(exposure("web", 80, "http", &[]).protocol_advice(error), None);
    }
}
