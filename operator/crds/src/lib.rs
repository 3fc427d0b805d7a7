//! The custom resource kinds of `consul.hashicorp.com/v1alpha1`, and the CRDs of all kinds.
//!
//! Manifests written for Consul on Kubernetes apply unchanged. The controller uses [`KINDS`] and
//! untyped objects. The structs in the submodules exist only so that `crdgen` can generate schemas,
//! and their doc comments become the CRD descriptions. Validation uses CEL rules in the schema, so
//! `kubectl apply` does not depend on a webhook.
//!
//! This is the only operator crate that uses `serde_yaml` outside tests, because CRDs are
//! conventionally reviewed and compared as YAML.

#![forbid(unsafe_code)]

pub mod access_policy;
mod convert;
pub mod exported_services;
pub mod ingress_gateway;
pub mod jwt_provider;
pub mod merge;
pub mod mesh;
pub mod peering;
pub mod proxy_defaults;
pub mod references;
pub mod registration;
pub mod schema;
pub mod service_defaults;
pub mod service_intentions;
pub mod service_resolver;
pub mod service_router;
pub mod service_splitter;
pub mod terminating_gateway;

use kube::api::ApiResource;
use lictor_api::{
    namespace::{DEFAULT, Pattern},
    types::config_entry::{
        EXPORTED_SERVICES, GLOBAL, INGRESS_GATEWAY, JWT_PROVIDER, MESH, PROXY_DEFAULTS,
        SERVICE_DEFAULTS, SERVICE_INTENTIONS, SERVICE_RESOLVER, SERVICE_ROUTER, SERVICE_SPLITTER,
        TERMINATING_GATEWAY,
    },
};
use lictor_operator_base::config::Config;
use serde_json::{Value, json};

/// API group of all kinds.
const GROUP: &str = "consul.hashicorp.com";
/// API version of all kinds.
const VERSION: &str = "v1alpha1";
/// The category of all CRDs, with which `kubectl get lictor` lists their objects.
const CATEGORY: &str = "lictor";
/// Placeholder config entry kind for the Registration resource. A Registration creates a catalog
/// service instance instead of a config entry.
pub const REGISTRATION: &str = "registration";
/// Placeholder config entry kinds for the resources that create a peering.
const PEERING_ACCEPTOR: &str = "peering-acceptor";
const PEERING_DIALER: &str = "peering-dialer";
/// First line of the files in the chart.
const GENERATED_FILE_HEADER: &str = "# Generated: cargo run -p lictor-operator --bin crdgen\n";

/// A custom resource kind.
#[derive(Debug, PartialEq, Eq)]
pub struct Kind {
    /// The `kind` field in manifests.
    pub name: &'static str,
    /// The resource name in API paths.
    pub plural: &'static str,
    /// The corresponding config entry kind, or a placeholder such as [`REGISTRATION`].
    pub entry: &'static str,
    /// The required object name, for mesh-wide singleton kinds.
    pub only_name: Option<&'static str>,
}

/// All kinds except [`peering::PEERING_KINDS`], in sync order. Intentions come first, so that a
/// deny rule never waits for other kinds.
pub static KINDS: [Kind; 11] = [
    kind("ServiceIntentions", "serviceintentions", SERVICE_INTENTIONS),
    kind("JWTProvider", "jwtproviders", JWT_PROVIDER),
    Kind { only_name: Some(GLOBAL), ..kind("ProxyDefaults", "proxydefaults", PROXY_DEFAULTS) },
    kind("ServiceDefaults", "servicedefaults", SERVICE_DEFAULTS),
    kind("ServiceResolver", "serviceresolvers", SERVICE_RESOLVER),
    kind("ServiceSplitter", "servicesplitters", SERVICE_SPLITTER),
    kind("ServiceRouter", "servicerouters", SERVICE_ROUTER),
    Kind { only_name: Some(MESH), ..kind("Mesh", "meshes", MESH) },
    kind("TerminatingGateway", "terminatinggateways", TERMINATING_GATEWAY),
    kind("IngressGateway", "ingressgateways", INGRESS_GATEWAY),
    kind("Registration", "registrations", REGISTRATION),
];

const fn kind(name: &'static str, plural: &'static str, entry: &'static str) -> Kind {
    Kind { name, plural, entry, only_name: None }
}

impl Kind {
    /// Returns whether the kind is cluster-scoped, so that only cluster administrators can create
    /// it.
    pub fn is_cluster_scoped(&self) -> bool {
        self.entry == REGISTRATION
    }

    /// Returns whether the config entry with this name can affect all services.
    ///
    /// The intentions of any service can trust a JWT provider. A gateway can expose any service, or
    /// get its certificate.
    pub fn is_mesh_wide(&self, entry_name: &str) -> bool {
        self.only_name.is_some()
            || [JWT_PROVIDER, EXPORTED_SERVICES].contains(&self.entry)
            || self.is_gateway()
            || matches!(Pattern::parse(entry_name), Pattern::Any | Pattern::Namespace(DEFAULT))
    }

    /// Returns a warning if an object in `namespace` may not set its `destination`. A linked
    /// destination redirects the traffic of all transparent proxies. The other fields still apply.
    pub fn ignored_destination(
        &self,
        namespace: &str,
        spec: &Value,
        config: &Config,
    ) -> Option<String> {
        let has_destination = self.entry == SERVICE_DEFAULTS && !spec["destination"].is_null();
        (has_destination && !config.is_admin_namespace(namespace)).then(|| {
            format!(
                "destination has no effect in namespace {namespace}, because it applies to all \
                 pods; create it in namespace {}, or add {namespace} to the chart value \
                 crds.adminNamespaces",
                config.namespace
            )
        })
    }

    /// Returns whether an object of this kind creates a peering.
    pub fn is_peering(&self) -> bool {
        [PEERING_ACCEPTOR, PEERING_DIALER].contains(&self.entry)
    }

    fn is_gateway(&self) -> bool {
        [INGRESS_GATEWAY, TERMINATING_GATEWAY].contains(&self.entry)
    }

    /// Returns whether the kind's entries are part of a discovery chain, and can therefore send a
    /// service's traffic to other services.
    pub fn is_chain_kind(&self) -> bool {
        [SERVICE_RESOLVER, SERVICE_ROUTER, SERVICE_SPLITTER].contains(&self.entry)
    }

    /// Returns the API resource descriptor.
    pub fn resource(&self) -> ApiResource {
        ApiResource {
            group: GROUP.to_owned(),
            version: VERSION.to_owned(),
            api_version: format!("{GROUP}/{VERSION}"),
            kind: self.name.to_owned(),
            plural: self.plural.to_owned(),
        }
    }

    /// Returns the schema of `spec`.
    fn spec(&self) -> Value {
        match self.entry {
            SERVICE_INTENTIONS => {
                schema::generate_schema::<service_intentions::ServiceIntentions>()
            }
            JWT_PROVIDER => schema::generate_schema::<jwt_provider::JwtProvider>(),
            PROXY_DEFAULTS => schema::generate_schema::<proxy_defaults::ProxyDefaults>(),
            SERVICE_DEFAULTS => schema::generate_schema::<service_defaults::ServiceDefaults>(),
            SERVICE_RESOLVER => schema::generate_schema::<service_resolver::ServiceResolver>(),
            SERVICE_SPLITTER => schema::generate_schema::<service_splitter::ServiceSplitter>(),
            SERVICE_ROUTER => schema::generate_schema::<service_router::ServiceRouter>(),
            MESH => schema::generate_schema::<mesh::Mesh>(),
            INGRESS_GATEWAY => schema::generate_schema::<ingress_gateway::IngressGateway>(),
            TERMINATING_GATEWAY => {
                schema::generate_schema::<terminating_gateway::TerminatingGateway>()
            }
            EXPORTED_SERVICES => schema::generate_schema::<exported_services::ExportedServices>(),
            PEERING_ACCEPTOR => schema::generate_schema::<peering::PeeringAcceptor>(),
            PEERING_DIALER => schema::generate_schema::<peering::PeeringDialer>(),
            _ => schema::generate_schema::<registration::Registration>(),
        }
    }

    /// Returns the CustomResourceDefinition.
    fn definition(&self) -> Value {
        let spec = self.spec();
        let (status, columns) = if self.is_peering() {
            (schema::generate_schema::<schema::PeeringStatus>(), peering::printer_columns())
        } else if self.entry == SERVICE_INTENTIONS {
            (schema::generate_schema::<schema::IntentionsStatus>(), schema::printer_columns(true))
        } else {
            (schema::generate_schema::<schema::Status>(), schema::printer_columns(false))
        };
        let mut object = json!({
            "description": spec["description"],
            "type": "object",
            "properties": {"spec": spec, "status": status},
        });
        if !object["properties"]["spec"]["required"].is_null() {
            object["required"] = json!(["spec"]);
        }
        if let Some(name) = self.only_name {
            object["x-kubernetes-validations"] = json!([{
                "rule": format!("self.metadata.name == '{name}'"),
                "message": format!("there is one {} for the whole mesh, called {name}", self.name),
            }]);
        }
        let singular = self.name.to_lowercase();
        let mut names = json!({
            "kind": self.name, "listKind": format!("{}List", self.name),
            "plural": self.plural, "singular": singular, "categories": [CATEGORY],
        });
        if self.entry != singular {
            names["shortNames"] = json!([self.entry]);
        }
        json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{}.{GROUP}", self.plural)},
            "spec": {
                "group": GROUP,
                "names": names,
                "scope": if self.is_cluster_scoped() { "Cluster" } else { "Namespaced" },
                "versions": [{
                    "name": VERSION, "served": true, "storage": true,
                    "additionalPrinterColumns": columns,
                    "subresources": {"status": {}},
                    "schema": {"openAPIV3Schema": object},
                }],
            },
        })
    }
}

/// Returns the file name and YAML text of each CRD.
pub fn render_manifests() -> Result<Vec<(String, String)>, serde_yaml::Error> {
    let file = |(plural, mut definition): (&str, Value)| {
        definition.sort_all_objects();
        let text = serde_yaml::to_string(&definition)?;
        Ok((format!("{plural}.yaml"), format!("{GENERATED_FILE_HEADER}{text}")))
    };
    let kinds = KINDS.iter().chain(peering::PEERING_KINDS);
    let definitions = kinds.map(|kind| (kind.plural, kind.definition()));
    definitions.chain([(access_policy::PLURAL, access_policy::definition())]).map(file).collect()
}

/// The chart directory that holds the CRD files.
pub const CHART_FILES_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../charts/lictor/files");

#[cfg(test)]
mod tests;
