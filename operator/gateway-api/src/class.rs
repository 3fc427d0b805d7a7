//! The status of a GatewayClass.

use serde_json::json;

use crate::{
    conditions::{ACCEPTED, Conditions},
    objects::{GatewayClass, GatewayClassStatus},
    problem::{Problem, check_fields},
};

/// The conformance suite's names, sorted as the specification requires.
const SUPPORTED_FEATURES: &[&str] = &[
    "BackendTLSPolicy",
    "BackendTLSPolicySANValidation",
    "GRPCRoute",
    "GRPCRouteNamedRouteRule",
    "GRPCRouteRequestHeaderModifier",
    "Gateway",
    "GatewayAddressEmpty",
    "GatewayBackendClientCertificate",
    "GatewayFrontendClientCertificateValidation",
    "GatewayFrontendClientCertificateValidationInsecureFallback",
    "GatewayHTTPListenerIsolation",
    "GatewayHTTPSListenerDetectMisdirectedRequests",
    "GatewayInfrastructure",
    "GatewayPort8080",
    "GatewayRouteHostnameIntersectionPrecedence",
    "HTTPRoute",
    "HTTPRoute303RedirectStatusCode",
    "HTTPRoute307RedirectStatusCode",
    "HTTPRoute308RedirectStatusCode",
    "HTTPRouteBackendProtocolH2C",
    "HTTPRouteBackendProtocolWebSocket",
    "HTTPRouteBackendRequestHeaderModification",
    "HTTPRouteBackendTimeout",
    "HTTPRouteBackendURLRewrite",
    "HTTPRouteCORS",
    "HTTPRouteDestinationPortMatching",
    "HTTPRouteExternalAuth",
    "HTTPRouteExternalAuthForwardBody",
    "HTTPRouteExternalAuthHTTP",
    "HTTPRouteHostRewrite",
    "HTTPRouteMethodMatching",
    "HTTPRouteNamedRouteRule",
    "HTTPRouteParentRefPort",
    "HTTPRoutePathRedirect",
    "HTTPRoutePathRewrite",
    "HTTPRoutePortRedirect",
    "HTTPRouteQueryParamMatching",
    "HTTPRouteRequestMirror",
    "HTTPRouteRequestMultipleMirrors",
    "HTTPRouteRequestPercentageMirror",
    "HTTPRouteRequestTimeout",
    "HTTPRouteResponseHeaderModification",
    "HTTPRouteRetryCodes",
    "HTTPRouteRetryConnectionError",
    "HTTPRouteSchemeRedirect",
    "ListenerSet",
    "ReferenceGrant",
    "TCPRoute",
    "TLSRoute",
    "TLSRouteModeMixed",
    "TLSRouteModeTerminate",
];

pub(super) fn check_class(class: &GatewayClass) -> Result<(), Problem> {
    if class.spec.parameters_ref.is_some() {
        return Err(Problem::new(
            "InvalidParameters",
            "spec.parametersRef is not supported: remove it, and use the chart's gatewayAPI \
             values or annotations on each Gateway",
        ));
    }
    check_fields("spec", &class.spec.unknown).map_err(|it| it.with_reason("Unsupported"))
}

pub(super) fn class_status(class: &GatewayClass) -> GatewayClassStatus {
    let mut conditions = Conditions::new(class.metadata.generation);
    conditions.report(ACCEPTED, check_class(class).err().as_ref(), "the class is accepted");
    let supported_features = SUPPORTED_FEATURES.iter().map(|name| json!({"name": name})).collect();
    GatewayClassStatus { conditions: conditions.list, supported_features }
}
