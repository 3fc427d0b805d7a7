//! Converts and validates the rules of a GatewayAccessPolicy, or of an `ExternalAuth` filter.

use lictor_api::{
    GoDuration,
    mesh::v1,
    types::{
        config_entry::{self, ClientRateLimit, ExternalAuth},
        gateway_api::{Encoded, PolicyRecord},
    },
};
use lictor_rules::gateway::new_access_policy;
use lictor_validation::quote;

use super::{
    backend::{Backend, backend},
    filters::saturate,
};
use crate::{
    objects::{AccessPolicySpec, ExternalAuthSpec, JwtSpec, RateLimitSpec},
    problem::{Problem, check_fields},
};

#[derive(Debug, PartialEq)]
pub(crate) struct AccessRules {
    /// Has no `authorizer` yet.
    pub(crate) template: PolicyRecord,
    /// The authorization service, and whether it uses gRPC.
    pub(crate) authorizer: Option<(Backend, bool)>,
}

impl AccessRules {
    pub(crate) fn new(namespace: &str, spec: &AccessPolicySpec) -> Result<Self, Problem> {
        check_fields("spec", &spec.unknown)?;
        spec.target_refs.iter().try_for_each(|it| check_fields("targetRefs", &it.unknown))?;
        if spec.allowed_networks.as_ref().is_some_and(Vec::is_empty) {
            return Err(Problem::unsupported(
                "allowedNetworks is empty: add a network, or remove it",
            ));
        }
        let rules = config_entry::AccessRules {
            allowed_networks: spec.allowed_networks.clone().unwrap_or_default(),
            denied_networks: spec.denied_networks.clone(),
            rate_limit: spec.rate_limit.as_ref().map(rate_limit).transpose()?,
            max_body_bytes: spec.max_body_bytes.map(|bytes| bytes.try_into().unwrap_or(0)),
            external_auth: spec.external_auth.as_ref().map(external_auth).transpose()?,
        };
        let policy =
            new_access_policy(&rules).map_err(|error| Problem::unsupported(rephrase(&error.0)))?;
        let is_grpc = policy.authorization.as_ref().is_some_and(|it| it.grpc);
        let authorizer = spec.external_auth.as_ref().map(|it| backend(namespace, &it.backend_ref));
        let jwt = spec.jwt.as_ref().map(jwt_requirement).transpose()?.map(Encoded);
        Ok(Self {
            template: PolicyRecord { rules: Encoded(policy), jwt, authorizer: None },
            authorizer: authorizer.transpose()?.map(|it| (it, is_grpc)),
        })
    }

    pub(super) fn of_filter(namespace: &str, spec: &ExternalAuthSpec) -> Result<Self, Problem> {
        let external_auth = Some(spec.clone());
        Self::new(namespace, &AccessPolicySpec { external_auth, ..<_>::default() })
    }

    /// Returns the cause and the effect, if a rule cannot apply to TCP connections.
    pub(crate) fn tcp_problem(&self) -> Option<(&'static str, &'static str)> {
        if self.authorizer.is_some() || self.template.jwt.is_some() {
            return Some(("jwt and externalAuth need HTTP", "denies"));
        }
        (self.template.rules.0.max_body_bytes > 0)
            .then_some(("maxBodyBytes needs HTTP", "does not limit"))
    }
}

/// Writes the field at the start of a message as in a manifest: `rateLimit.per` for `RateLimit.Per`.
fn rephrase(message: &str) -> String {
    let (field, rest) = message.split_once(' ').unwrap_or((message, ""));
    let parts = field.split('.').map(|part| {
        let (first, others) = part.split_at_checked(1).unwrap_or((part, ""));
        first.to_ascii_lowercase() + others
    });
    format!("{} {rest}", Vec::from_iter(parts).join("."))
}

fn duration(field: &str, text: Option<&str>) -> Result<GoDuration, Problem> {
    let Some(text) = text else { return Ok(GoDuration::default()) };
    text.parse::<GoDuration>().ok().filter(|it| !it.0.is_zero()).ok_or_else(|| {
        Problem::unsupported(format!("{field} is {}: use a duration such as 10s", quote(text)))
    })
}

fn rate_limit(spec: &RateLimitSpec) -> Result<ClientRateLimit, Problem> {
    check_fields("rateLimit", &spec.unknown)?;
    Ok(ClientRateLimit {
        requests: saturate(spec.requests.max(0)),
        per: duration("rateLimit.per", spec.per.as_deref())?,
        burst: saturate(spec.burst.max(0)),
    })
}

fn external_auth(spec: &ExternalAuthSpec) -> Result<ExternalAuth, Problem> {
    check_fields("externalAuth", &spec.unknown)?;
    check_fields("externalAuth.backendRef", &spec.backend_ref.unknown)?;
    check_fields("externalAuth.forwardBody", &spec.forward_body.unknown)?;
    let (name, own, other) = match spec.protocol.as_str() {
        "HTTP" => ("externalAuth.http", &spec.http, &spec.grpc),
        "GRPC" => ("externalAuth.grpc", &spec.grpc, &spec.http),
        other => return Err(Problem::keyword("externalAuth.protocol", other, "HTTP or GRPC")),
    };
    if other.is_some() {
        let message = format!("externalAuth has the protocol {}: set only {name}", spec.protocol);
        return Err(Problem::unsupported(message));
    }
    let settings = own.clone().unwrap_or_default();
    check_fields(name, &settings.unknown)?;
    Ok(ExternalAuth {
        service: spec.backend_ref.name.clone(),
        protocol: spec.protocol.clone(),
        timeout: duration("externalAuth.timeout", spec.timeout.as_deref())?,
        path: settings.path,
        allowed_headers: settings.allowed_headers,
        allowed_response_headers: settings.allowed_response_headers,
        forward_body_bytes: saturate(spec.forward_body.max_size),
    })
}

fn jwt_requirement(spec: &JwtSpec) -> Result<v1::JwtRequirement, Problem> {
    check_fields("jwt", &spec.unknown)?;
    let mut providers = Vec::new();
    for provider in &spec.providers {
        check_fields("jwt.providers", &provider.unknown)?;
        let mut claims = Vec::new();
        for claim in &provider.verify_claims {
            check_fields("jwt.providers.verifyClaims", &claim.unknown)?;
            if claim.path.is_empty() {
                return Err(Problem::unsupported(
                    "an item of verifyClaims has no path: name a claim",
                ));
            }
            claims.push(v1::JwtClaim { path: claim.path.clone(), value: claim.value.clone() });
        }
        providers.push(v1::JwtProviderRequirement { name: provider.name.clone(), claims });
    }
    if providers.is_empty() {
        return Err(Problem::unsupported(
            "jwt.providers is empty: name a JWTProvider, or remove jwt",
        ));
    }
    Ok(v1::JwtRequirement { providers })
}
