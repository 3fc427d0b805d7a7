//! Tests of the conversion from objects to entries, and of entry ownership.

use lictor_api::{types::catalog::RegisterRequest, wire::from_value};
use serde_json::json;

use super::*;
use crate::controllers::config_entries::objects::object;

/// Returns an object's entry without its metadata.
fn entry_json(kind: &str, resource: &str, spec: Value) -> Value {
    let mut entry =
        normal(&entry(&object(kind, resource, spec), &Config::for_tests()).unwrap()).to_json();
    entry.as_object_mut().unwrap().remove("Meta");
    entry
}

#[test]
fn converts_every_kind_to_server_format() {
    for (kind, resource, spec, expect) in [
        (
            "ServiceDefaults",
            "shop/web",
            json!({
                "protocol": "http", "externalSNI": "x", "mutualTLSMode": "strict",
                "upstreamConfig": {"defaults": {"passiveHealthCheck": {"interval": "3s"}}},
            }),
            json!({
                "Kind": "service-defaults", "Name": "web", "Protocol": "http", "ExternalSNI": "x",
                "MutualTLSMode": "strict", "TransparentProxy": {}, "MeshGateway": {}, "Expose": {},
                "UpstreamConfig": {"Defaults": {
                    "Peer": "", "PassiveHealthCheck": {"Interval": 3_000_000_000_u64},
                    "MeshGateway": {},
                }},
            }),
        ),
        (
            "ProxyDefaults",
            "lictor/global",
            json!({"config": {"protocol": "http", "Any_Key": {"a": 1}}}),
            json!({
                "Kind": "proxy-defaults", "Name": "global", "TransparentProxy": {},
                "Config": {"protocol": "http", "Any_Key": {"a": 1}}, "MeshGateway": {},
                "Expose": {}, "AccessLogs": {},
            }),
        ),
        (
            "ServiceResolver",
            "shop/web",
            json!({"connectTimeout": "90s", "subsets": {"v1": {"onlyPassing": true}}}),
            json!({
                "Kind": "service-resolver", "Name": "web", "ConnectTimeout": "1m30s",
                "Subsets": {"v1": {"OnlyPassing": true}},
            }),
        ),
        (
            "ServiceSplitter",
            "shop/web",
            json!({"splits": [{"weight": 90}, {"weight": 10, "service": "new"}]}),
            json!({
                "Kind": "service-splitter", "Name": "web",
                "Splits": [{"Weight": 90}, {"Weight": 10, "Service": "new"}],
            }),
        ),
        (
            "ServiceRouter",
            "shop/web",
            json!({"routes": [{"match": {"http": {"pathPrefix": "/a"}}}]}),
            json!({
                "Kind": "service-router", "Name": "web",
                "Routes": [{"Match": {"HTTP": {"PathPrefix": "/a"}}}],
            }),
        ),
        (
            "Mesh",
            "lictor/mesh",
            json!({"transparentProxy": {"meshDestinationsOnly": true}}),
            json!({"Kind": "mesh", "TransparentProxy": {"MeshDestinationsOnly": true}}),
        ),
    ] {
        assert_eq!(entry_json(kind, resource, spec), expect);
    }
}

#[test]
fn a_jwt_provider_converts_to_server_format() {
    let tls = json!({"tlsCertificates": {"trustedCA": {"filename": "/ca.pem"}}});
    let remote = json!({"uri": "https://login.example/keys", "jwksCluster": tls});
    let spec = json!({"jsonWebKeySet": {"remote": remote}, "issuer": "login"});
    let entry = entry_json("JWTProvider", "lictor/login", spec);
    assert_eq!((text(&entry, "Kind"), text(&entry, "Name")), ("jwt-provider", "login"));
    let tls = &entry["JSONWebKeySet"]["Remote"]["JWKSCluster"]["TLSCertificates"];
    assert_eq!(tls["TrustedCA"]["Filename"], "/ca.pem");
}

#[test]
fn a_negative_route_timeout_is_stored_as_unset() {
    let router = |destination: Value| {
        entry_json("ServiceRouter", "shop/web", json!({"routes": [{"destination": destination}]}))
    };
    let negative = json!({"service": "api", "requestTimeout": "-1s", "idleTimeout": "-1s"});
    assert_eq!(router(negative), router(json!({"service": "api"})));
}

/// Returns an object's intention sources by name, without the fields that servers set.
fn intentions(spec: &Value) -> Value {
    let entry = entry_json("ServiceIntentions", "shop/corp", spec.clone());
    let by_name = entry["Sources"].as_array().unwrap().iter().cloned().map(|mut source| {
        remove_fields(&mut source, &["Precedence", "Type"]);
        (text(&source, "Name").to_owned(), source)
    });
    Value::Object(by_name.collect())
}

#[test]
fn intentions_use_lowercase_destination_name() {
    let jwt = json!({"providers": [{"name": "x"}]});
    let spec = json!({
        "destination": {"name": "Corp-App"},
        "sources": [
            {"name": "WEB", "action": "allow", "description": "front"},
            {"name": "app", "permissions": [{"action": "allow", "jwt": jwt}]},
        ],
    });
    assert_eq!(name(&object("ServiceIntentions", "shop/corp", spec.clone())), "corp-app");
    assert_eq!(
        intentions(&spec),
        json!({
            "web": {"Name": "web", "Action": "allow", "Description": "front"},
            "app": {"Name": "app", "Permissions": [
                {"Action": "allow", "JWT": {"Providers": [{"Name": "x"}]}},
            ]},
        })
    );
}

#[test]
fn intentions_keep_their_jwt_requirement() {
    let spec = json!({
        "destination": {"name": "db"}, "jwt": {"providers": [{"name": "okta"}]},
        "sources": [{"name": "web", "action": "allow"}],
    });
    assert_eq!(intentions(&spec), json!({"web": {"Name": "web", "Action": "allow"}}));
    let entry = entry_json("ServiceIntentions", "shop/db", spec);
    assert_eq!(entry["JWT"], json!({"Providers": [{"Name": "okta"}]}));
}

#[test]
fn rejects_unsupported_fields_from_older_schema() {
    for (destination, source) in [
        (json!({"name": "db", "namespace": "x"}), json!({"name": "web", "action": "allow"})),
        (json!({"name": "db"}), json!({"name": "web", "action": "allow", "namespace": "x"})),
        (json!({"name": "db"}), json!({"name": "web", "action": "allow", "samenessGroup": "x"})),
    ] {
        let spec = json!({"destination": destination, "sources": [source]});
        let object = object("ServiceIntentions", "shop/db", spec);
        let refused = entry(&object, &Config::for_tests()).unwrap_err();
        assert_eq!(refused.reason(), "Invalid", "{refused}");
    }
}

#[test]
fn spec_cannot_override_kind_name_or_meta() {
    let spec = json!({"Kind": "proxy-defaults", "name": "other", "META": {}, "protocol": "tcp"});
    let entry = entry_json("ServiceDefaults", "shop/web", spec);
    assert_eq!((&entry["Kind"], &entry["Name"]), (&json!("service-defaults"), &json!("web")));
}

#[test]
fn converts_registration_to_register_request() {
    let spec = json!({
        "node": "external", "address": "192.0.2.7", "nodeMeta": {"external-node": "true"},
        "skipNodeUpdate": true, "service": {"name": "legacy", "port": 80, "namespace": ""},
        "check": {
            "name": "up", "status": "passing", "node": "k0-virtual", "serviceId": "web-0-web",
            "definition": {"tcp": "192.0.2.7:80", "intervalDuration": "10s"},
        },
    });
    let object = object("Registration", "legacy", spec);
    let found = entry(&object, &Config::for_tests()).unwrap();
    assert_eq!((key(&found), name(&object)), ("external/legacy".into(), "external/legacy".into()));
    let Entry::Registration(found) = found else { panic!("{found:?}") };
    let request: RegisterRequest = from_value(found.request).unwrap();
    let (service, check) = (request.service.unwrap(), request.check.unwrap());
    assert_eq!((&*service.service, &*service.id, service.port), ("legacy", "legacy", 80));
    assert_eq!(
        (&*check.node, &*check.service_id),
        ("", "legacy"),
        "the check cannot target another node"
    );
    assert_eq!(request.node_meta["external-node"], "true");
    assert_eq!(check.definition.interval.to_string(), "10s");
    assert_eq!(service.meta["k8s-revision"], "Registration-legacy/1/up");
}

#[test]
fn registration_rejects_reserved_meta() {
    for (place, key) in [("/nodeMeta", "synthetic-node"), ("/service/meta", "pod-uid")] {
        let mut spec = json!({
            "node": "external", "address": "192.0.2.7", "nodeMeta": {},
            "service": {"name": "legacy", "port": 80, "meta": {}},
        });
        spec.pointer_mut(place).unwrap()[key] = "x".into();
        let refused = entry(&object("Registration", "evil", spec), &Config::for_tests());
        assert_eq!(refused, Err(Conflict::ReservedMeta(key.to_owned())));
    }
}

#[test]
fn comparison_ignores_server_fields_and_order() {
    let spec = json!({
        "destination": {"name": "db"},
        "sources": [{"name": "web", "action": "allow"}, {"name": "*", "action": "deny"}],
    });
    let object = object("ServiceIntentions", "shop/db", spec);
    let wanted = entry(&object, &Config::for_tests()).unwrap();
    let mut stored = wanted.to_json();
    stored["ModifyIndex"] = 12.into();
    stored["Sources"].as_array_mut().unwrap().reverse();
    stored["Sources"][0]["Precedence"] = 8.into();
    stored["Sources"][0]["Type"] = "consul".into();
    assert_eq!(normal(&Entry::from_json(stored.clone())), normal(&wanted));
    stored["Sources"][0]["Action"] = "allow".into();
    assert_ne!(normal(&Entry::from_json(stored.clone())), normal(&wanted));
}

#[test]
fn entry_ownership_follows_cluster_name() {
    let config = Config::for_tests();
    let object = object("ServiceDefaults", "shop/web", json!({}));
    let made = entry(&object, &config).unwrap();
    assert_eq!(owner(&made, &config), Owner::Object("shop/web"));
    let mut renamed = Config { cluster: "west".to_owned(), ..config };
    assert_eq!(owner(&made, &renamed), Owner::Elsewhere);
    renamed.former_cluster = Some("kubernetes".to_owned());
    assert_eq!(owner(&made, &renamed), Owner::Former("shop/web"));
    assert_eq!(owner(&Entry::from_json(json!({"Kind": "mesh"})), &renamed), Owner::Elsewhere);
}
