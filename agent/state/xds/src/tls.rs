//! The mTLS settings of listeners and clusters.
//!
//! They refer to the certificate and the roots by name. A rotation therefore replaces no listener
//! or cluster, and closes no connection. Only a cluster with revocations, or in a peer, has its own
//! roots.

use std::iter;

use envoy_types::pb::{
    envoy::{
        config::core::v3::{
            DataSource, TransportSocket, data_source::Specifier, transport_socket::ConfigType,
        },
        extensions::transport_sockets::tls::v3::{
            CertificateValidationContext, CommonTlsContext, DownstreamTlsContext, SdsSecretConfig,
            Secret, SubjectAltNameMatcher, TlsCertificate, TlsParameters, UpstreamTlsContext,
            common_tls_context::{CombinedCertificateValidationContext, ValidationContextType},
            downstream_tls_context::SessionTicketKeysType,
            secret,
            subject_alt_name_matcher::SanType,
            tls_parameters::TlsProtocol,
        },
        r#type::matcher::v3::StringMatcher,
    },
    google::protobuf::Any,
};
use lictor_api::types::connect::LeafCert;
use prost::Message as _;

use crate::{
    anchors::Anchors,
    matcher,
    message::{data, flag, from_stream, is_ip, pack},
    resource::{Content, Kind, Resource},
};

const CERTIFICATE: &str = "certificate";
pub(crate) const CALLER_ROOTS: &str = "roots";
/// Each cluster parses its roots, so it must not get the revocations of all callers.
pub(crate) const UPSTREAM_ROOTS: &str = "upstream-roots";

pub(crate) fn certificate(leaf: &LeafCert) -> Resource {
    let certificate = proto!(TlsCertificate {
        certificate_chain: Some(data(Specifier::InlineString(leaf.cert_pem.clone()))),
        private_key: Some(data(Specifier::InlineString(leaf.private_key_pem.clone())))
    });
    let mut resource = secret_resource(CERTIFICATE, secret::Type::TlsCertificate(certificate));
    // Envoy shows versions, so this one must not derive from the key.
    resource.content.version = Content::new(leaf.cert_pem.clone().into_bytes()).version;
    resource
}

/// Returns the chain in a resource from [`certificate`].
pub(crate) fn certificate_pem(resource: &Resource) -> Option<String> {
    let secret::Type::TlsCertificate(found) =
        Secret::decode(&*resource.content.bytes).ok()?.r#type?
    else {
        return None;
    };
    let Specifier::InlineString(pem) = found.certificate_chain?.specifier? else { return None };
    Some(pem)
}

pub(crate) fn roots(name: &str, pem: String) -> Resource {
    let trusted_ca = Some(data(Specifier::InlineString(pem)));
    validation(name, proto!(CertificateValidationContext { trusted_ca }))
}

pub(crate) fn validation(name: &str, context: CertificateValidationContext) -> Resource {
    secret_resource(name, secret::Type::ValidationContext(context))
}

fn secret_resource(name: &str, content: secret::Type) -> Resource {
    let secret = proto!(Secret { name: name.to_owned(), r#type: Some(content) });
    Resource::new(Kind::Secret, name, secret.encode_to_vec())
}

/// Accepts the clients whose SPIFFE ID matches `callers`.
pub(crate) fn mesh_server(callers: StringMatcher, alpn: &[&str]) -> TransportSocket {
    let alpn_protocols = alpn.iter().map(|&protocol| protocol.to_owned()).collect();
    transport_socket(pack(proto!(DownstreamTlsContext {
        common_tls_context: Some(proto!(CommonTlsContext {
            alpn_protocols,
            ..mesh_context([callers], CALLER_ROOTS)
        })),
        require_client_certificate: flag(true),
        // A resumed session would skip the check of the client's certificate.
        disable_stateful_session_resumption: true,
        session_ticket_keys_type: Some(SessionTicketKeysType::DisableStatelessSessionResumption(
            true,
        ))
    })))
}

/// The TLS settings that one endpoint needs.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MeshServer<'a> {
    pub(crate) spiffe_id: &'a str,
    /// Empty unless a gateway needs it.
    pub(crate) server_name: &'a str,
    pub(crate) other_ids: &'a [String],
    /// Set for the endpoint of a peer.
    pub(crate) peer_roots: Option<&'a str>,
}

/// Accepts only the identities of `server`.
pub(crate) fn mesh_client(server: MeshServer<'_>, anchors: &Anchors) -> TransportSocket {
    let ids = || iter::once(server.spiffe_id).chain(server.other_ids.iter().map(String::as_str));
    let mut context = mesh_context(ids().map(matcher::exact), UPSTREAM_ROOTS);
    let roots = server.peer_roots.map(str::to_owned);
    // A revocation thus replaces the cluster, which also drains its pooled connections.
    if let Some(pem) = roots.or_else(|| anchors.for_upstream(server.spiffe_id)) {
        let validation = proto!(CertificateValidationContext {
            trusted_ca: Some(data(Specifier::InlineString(pem))),
            match_typed_subject_alt_names: ids()
                .map(|it| name_matcher(SanType::Uri, matcher::exact(it)))
                .collect()
        });
        context.validation_context_type =
            Some(ValidationContextType::ValidationContext(validation));
    }
    transport_socket(pack(proto!(UpstreamTlsContext {
        common_tls_context: Some(context),
        sni: server.server_name.to_owned()
    })))
}

/// Verifies a server outside the mesh.
pub(crate) fn web_client(host: &str, ca: DataSource) -> TransportSocket {
    let kind = if is_ip(host) { SanType::IpAddress } else { SanType::Dns };
    let validation = proto!(CertificateValidationContext {
        trusted_ca: Some(ca),
        ..peer(kind, [matcher::exact(host)])
    });
    transport_socket(pack(proto!(UpstreamTlsContext {
        common_tls_context: Some(proto!(CommonTlsContext {
            // TLS 1.2 needs the curve of the server's certificate, and Envoy's default lacks P-384.
            tls_params: versions_from(TlsProtocol::TlSv12).map(|it| proto!(TlsParameters {
                ecdh_curves: ["X25519", "P-256", "P-384"].map(String::from).into(),
                ..it
            })),
            validation_context_type: Some(ValidationContextType::ValidationContext(validation))
        })),
        sni: if is_ip(host) { String::new() } else { host.to_owned() }
    })))
}

fn mesh_context(
    identities: impl IntoIterator<Item = StringMatcher>,
    roots: &str,
) -> CommonTlsContext {
    let named =
        |name: &str| proto!(SdsSecretConfig { name: name.to_owned(), sds_config: from_stream() });
    let validation = proto!(CombinedCertificateValidationContext {
        default_validation_context: Some(peer(SanType::Uri, identities)),
        validation_context_sds_secret_config: Some(named(roots))
    });
    proto!(CommonTlsContext {
        tls_params: versions_from(TlsProtocol::TlSv13),
        tls_certificate_sds_secret_configs: vec![named(CERTIFICATE)],
        validation_context_type: Some(ValidationContextType::CombinedValidationContext(validation))
    })
}

fn peer(
    kind: SanType,
    names: impl IntoIterator<Item = StringMatcher>,
) -> CertificateValidationContext {
    let names = names.into_iter().map(|name| name_matcher(kind, name)).collect();
    proto!(CertificateValidationContext { match_typed_subject_alt_names: names })
}

fn name_matcher(kind: SanType, name: StringMatcher) -> SubjectAltNameMatcher {
    proto!(SubjectAltNameMatcher { san_type: kind.into(), matcher: Some(name), oid: String::new() })
}

/// By default, Envoy offers at most TLS 1.2 as a client.
fn versions_from(minimum: TlsProtocol) -> Option<TlsParameters> {
    Some(proto!(TlsParameters {
        tls_minimum_protocol_version: minimum.into(),
        tls_maximum_protocol_version: TlsProtocol::TlSv13.into()
    }))
}

fn transport_socket(context: Any) -> TransportSocket {
    let config_type = Some(ConfigType::TypedConfig(context));
    proto!(TransportSocket { name: "envoy.transport_sockets.tls".to_owned(), config_type })
}
