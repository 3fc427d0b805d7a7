use lictor_api::types::config_entry::{ConfigEntry, MeshGatewaySettings, list, text};
use lictor_core::{
    fsm::{self, Command, ConfigEntryCommand},
    state::{State, watch::ChangedTopics},
};
use serde_json::{Map, Value};

use super::{check::check_change, *};

/// Validates and applies entries in order, and stops at the first rejected entry.
fn apply_entries(entries: &[Value]) -> Result<State, String> {
    let mut state = State::default();
    for entry in entries {
        let entry = ConfigEntry::read(entry.clone()).map_err(|error| error.to_string())?;
        let command = upsert_command(entry);
        check_change(&state, &command, |_, _, _| false).map_err(|error| error.to_string())?;
        apply(&mut state, command);
    }
    Ok(state)
}

fn upsert_command(entry: ConfigEntry) -> Command {
    Command::ConfigEntry(Box::new(ConfigEntryCommand::Upsert { entry, expected: None }))
}

fn apply(state: &mut State, command: Command) {
    let index = state.index + 1;
    fsm::apply(state, index, command, &mut ChangedTopics::default());
}

fn compile_web_chain(entries: &[Value], overrides: &ChainOverrides) -> Value {
    let state = apply_entries(entries).unwrap();
    let location = Location { datacenter: "dc1", trust_domain: "1.consul" };
    json!(compile(&state.config_entries, "web", location, overrides).unwrap())
}

fn http(service: &str) -> Value {
    json!({ "Kind": "service-defaults", "Name": service, "Protocol": "http" })
}

fn splitter(service: &str, splits: Value) -> Value {
    json!({ "Kind": "service-splitter", "Name": service, "Splits": splits })
}

/// The cases come from the tests of Consul's Go client.
#[test]
fn chain_matches_consuls_response() {
    let expected = |timeout: &str, mode: Value| {
        json!({
            "ServiceName": "web", "Namespace": "default", "Partition": "default",
            "Datacenter": "dc1", "Protocol": "tcp",
            "StartNode": "resolver:web.default.default.dc1",
            "Nodes": { "resolver:web.default.default.dc1": {
                "Type": "resolver", "Name": "web.default.default.dc1",
                "Resolver": { "ConnectTimeout": timeout, "Target": "web.default.default.dc1" } } },
            "Targets": { "web.default.default.dc1": {
                "ID": "web.default.default.dc1", "Service": "web", "Namespace": "default",
                "Partition": "default", "Datacenter": "dc1", "ConnectTimeout": timeout,
                "MeshGateway": mode, "Subset": {}, "TransparentProxy": {},
                "SNI": "web.default.dc1.internal.1.consul",
                "Name": "web.default.dc1.internal.1.consul" } },
        })
    };
    let mut default = expected("5s", json!({}));
    default["Default"] = true.into();
    default["Nodes"]["resolver:web.default.default.dc1"]["Resolver"]["Default"] = true.into();
    assert_eq!(compile_web_chain(&[], &ChainOverrides::default()), default);

    let resolver = [json!({"Kind": "service-resolver", "Name": "web", "ConnectTimeout": "33s"})];
    assert_eq!(
        compile_web_chain(&resolver, &ChainOverrides::default()),
        expected("33s", json!({}))
    );

    let overrides = ChainOverrides {
        mesh_gateway: MeshGatewaySettings { mode: "local".to_owned() },
        protocol: "grpc".to_owned(),
        connect_timeout: GoDuration::from_secs(22),
    };
    let mut customized = expected("22s", json!({ "Mode": "local" }));
    customized["CustomizationHash"] = "98809527".into();
    customized["Protocol"] = "grpc".into();
    assert_eq!(compile_web_chain(&resolver, &overrides), customized);
}

#[test]
fn compiles_router_with_nested_splitters() {
    let entries = [
        json!({"Kind": "proxy-defaults", "Config": {"protocol": "http"}}),
        json!({"Kind": "service-resolver", "Name": "web", "DefaultSubset": "v1",
            "Subsets": {"v1": {"Filter": "Service.Meta.v == 1"}, "v2": {}}}),
        json!({"Kind": "service-resolver", "Name": "old", "Redirect": {"Service": "api"}}),
        splitter(
            "shop",
            json!([{"Weight": 50, "Service": "api", "RequestHeaders": {"Set": {"a": "below"}},
                    "ResponseHeaders": {"Set": {"a": "below"}}},
                {"Weight": 50, "Service": "old"}]),
        ),
        splitter(
            "web",
            json!([{"Weight": 90}, {"Weight": 10, "Service": "shop",
                "RequestHeaders": {"Set": {"a": "above", "b": "above"}},
                "ResponseHeaders": {"Set": {"a": "above"}}}]),
        ),
        json!({"Kind": "service-router", "Name": "web", "Routes": [
            {"Match": {"HTTP": {"PathPrefix": "/v2"}}, "Destination": {"ServiceSubset": "v2"}}]}),
    ];
    let chain = compile_web_chain(&entries, &ChainOverrides::default());
    let router = &chain["Nodes"]["router:web.default.default"];
    assert_eq!(chain["StartNode"], "router:web.default.default");
    assert_eq!(router["Routes"][0]["NextNode"], "resolver:v2.web.default.default.dc1");
    assert_eq!(router["Routes"][1]["NextNode"], "splitter:web.default.default");
    let splitter = &chain["Nodes"]["splitter:web.default.default"];
    let shares = list(splitter, "Splits").iter().map(|split| {
        let headers = &split["Definition"]["RequestHeaders"]["Set"];
        format!("{} {} {headers}", split["Weight"], text(split, "NextNode"))
    });
    assert_eq!(
        shares.collect::<Vec<_>>(),
        [
            "90 resolver:v1.web.default.default.dc1 null",
            r#"5 resolver:api.default.default.dc1 {"a":"below","b":"above"}"#,
            r#"5 resolver:api.default.default.dc1 {"a":"above","b":"above"}"#,
        ]
    );
    assert_eq!(splitter["Splits"][1]["Definition"]["ResponseHeaders"]["Set"]["a"], "above");
    let subset = &chain["Targets"]["v1.web.default.default.dc1"];
    assert_eq!(subset["Subset"]["Filter"], "Service.Meta.v == 1");
    assert_eq!(subset["SNI"], "v1.web.default.dc1.internal.1.consul");
    let targets = chain["Targets"].as_object().unwrap();
    assert_eq!(targets.len(), 3, "{targets:?}");
}

#[test]
fn compiles_failover_targets() {
    let resolver = json!({"Kind": "service-resolver", "Name": "web", "Failover": {
        "*": {"Targets": [{"Service": "b"}, {"Datacenter": "dc2"}, {"Datacenter": "dc1"}]}}});
    let chain = compile_web_chain(&[resolver], &ChainOverrides::default());
    let node = &chain["Nodes"]["resolver:web.default.default.dc1"];
    let others = json!(["b.default.default.dc1", "web.default.default.dc2"]);
    assert_eq!(node["Resolver"]["Failover"]["Targets"], others);
    assert_eq!(chain["Targets"].as_object().map(Map::len), Some(3));
}

#[test]
fn rejects_conflicting_entries() {
    let redirect = |from: &str, to: &str| json!({"Kind": "service-resolver", "Name": from, "Redirect": {"Service": to}});
    let listener = |protocol: &str| {
        json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [
            {"Port": 80, "Protocol": protocol, "Services": [{"Name": "a"}]}]})
    };
    let ingress = listener("http");
    let permissions = json!([{"Action": "allow", "HTTP": {"PathExact": "/"}}]);
    let intentions = json!({"Kind": "service-intentions", "Name": "a",
        "Sources": [{"Name": "b", "Permissions": permissions}]});
    let all_of = |service: &str| json!([{"Weight": 100, "Service": service}]);
    for (entries, text) in [
        (
            vec![splitter("a", all_of("a"))],
            "discovery chain \"a\" uses a protocol \"tcp\" that does not permit advanced routing \
             or splitting behavior; set Protocol = \"http\" in a service-defaults entry named \
             \"a\"",
        ),
        (
            vec![http("a"), splitter("a", json!([{"Weight": 50}, {"Weight": 50, "Service": "b"}]))],
            "discovery chain \"a\" uses inconsistent protocols; service \"b\" has \"tcp\" which is \
             not \"http\"; set Protocol = \"http\" in a service-defaults entry named \"b\"",
        ),
        (
            vec![http("b"), redirect("a", "b")],
            "discovery chain \"a\" uses inconsistent protocols; service \"b\" has \"http\" which \
             is not \"tcp\"; set Protocol = \"http\" in a service-defaults entry named \"a\"",
        ),
        (
            vec![http("a"), http("b"), splitter("a", all_of("b")), splitter("b", all_of("a"))],
            "detected circular reference: [splitter:a.default.default -> \
             splitter:b.default.default -> splitter:a.default.default]",
        ),
        (
            vec![redirect("a", "b"), redirect("b", "a")],
            "detected circular resolver redirect: [a.default.default.dc1 -> \
             b.default.default.dc1 -> a.default.default.dc1]",
        ),
        (
            vec![json!({"Kind": "service-resolver", "Name": "a",
                "Redirect": {"Service": "b", "ServiceSubset": "v1"}})],
            "service \"b\" does not have a subset named \"v1\"; add it to Subsets in a \
             service-resolver entry named \"b\", or remove the references to it",
        ),
        (
            vec![
                json!({"Kind": "service-defaults", "Name": "a", "ExternalSNI": "a.example"}),
                json!({"Kind": "service-resolver", "Name": "a", "Redirect": {"Datacenter": "dc2"}}),
            ],
            "service \"a\" has an external SNI set; cannot define redirects for external services",
        ),
        (
            vec![ingress.clone()],
            "service \"a\" has protocol \"tcp\", which does not match defined listener protocol \
             \"http\"",
        ),
        (
            vec![listener("tcp"), http("a"), splitter("a", all_of("a"))],
            "service \"a\" has protocol \"http\", which does not match defined listener protocol \
             \"tcp\"",
        ),
        (
            vec![intentions.clone()],
            "service \"a\" has protocol \"tcp\", which is incompatible with L7 intentions \
             permissions; set Protocol = \"http\" in a service-defaults entry named \"a\"",
        ),
        (
            vec![http("a"), intentions, json!({"Kind": "service-defaults", "Name": "A"})],
            "service \"a\" has protocol \"tcp\", which is incompatible with L7 intentions \
             permissions; set Protocol = \"http\" in a service-defaults entry named \"a\"; to \
             make this change anyway, first change or delete the service-intentions entry \"a\"",
        ),
        (
            vec![http("a"), ingress, json!({"Kind": "terminating-gateway", "Name": "in"})],
            "cannot create a \"terminating-gateway\" config entry with name \"in\", a \
             \"ingress-gateway\" config entry with that name already exists",
        ),
    ] {
        assert_eq!(apply_entries(&entries).err().as_deref(), Some(text));
    }
}

/// Tests two small configurations that would expand to a huge discovery chain. The first has 40
/// splitters that each point twice at the next splitter, which would produce 2^40 splits. The
/// second has 1,000 failover datacenters that would each get a copy of a large filter expression.
#[test]
fn rejects_chains_above_the_size_limit() {
    let defaults = json!({"Kind": "proxy-defaults", "Config": {"protocol": "http"}});
    let mut state = apply_entries(&[defaults]).unwrap();
    for number in 0..40 {
        let next = format!("s{}", number + 1);
        let splits = json!([{"Weight": 50, "Service": next}, {"Weight": 50, "Service": next}]);
        let entry = ConfigEntry::try_from(splitter(&format!("s{number}"), splits)).unwrap();
        apply(&mut state, upsert_command(entry));
    }
    let location = Location { datacenter: "dc1", trust_domain: "" };
    let error =
        compile(&state.config_entries, "s0", location, &ChainOverrides::default()).unwrap_err();
    let text = "discovery chain \"s0\" would have more than 1048576 bytes";
    assert_eq!(error.to_string(), text);

    let datacenters: Vec<String> = (0..1000).map(|number| format!("d{number}")).collect();
    let resolver = json!({"Kind": "service-resolver", "Name": "s0", "DefaultSubset": "v1",
        "Subsets": {"v1": {"Filter": "x".repeat(100_000)}},
        "Failover": {"*": {"Datacenters": datacenters}}});
    assert_eq!(apply_entries(&[resolver]).err().as_deref(), Some(text));
}

#[test]
fn permissive_mode_can_be_enabled_only_while_the_mesh_entry_allows_it() {
    use serde_json::json;
    let mesh = |allows: bool| json!({"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": allows});
    for (kind, name) in [("service-defaults", "web"), ("proxy-defaults", "global")] {
        let entry = |mode: &str| json!({"Kind": kind, "Name": name, "MutualTLSMode": mode});
        let rejection = |entries: &[Value]| apply_entries(entries).err().unwrap_or_default();
        let expected = "first set AllowEnablingPermissiveMutualTLS=true";
        assert!(rejection(&[entry("permissive")]).contains(expected));
        assert!(rejection(&[mesh(false), entry("strict"), entry("permissive")]).contains(expected));
        assert_eq!(
            rejection(&[mesh(true), entry("permissive"), mesh(false), entry("permissive")]),
            ""
        );
    }
}

#[test]
fn qualified_service_differs_from_a_subset_of_the_same_spelling() {
    let splits = json!([{ "Weight": 50, "Service": "api.prod" },
        { "Weight": 50, "Service": "prod", "ServiceSubset": "api" }]);
    let subset = json!({ "Kind": "service-resolver", "Name": "prod", "Subsets": { "api": {} } });
    let entries = [http("web"), http("prod"), http("api.prod"), subset, splitter("web", splits)];
    let chain = compile_web_chain(&entries, &ChainOverrides::default());
    let targets = chain["Targets"].as_object().unwrap().values();
    let names: Vec<&str> = targets.map(|target| text(target, "SNI")).collect();
    assert_eq!(names.len(), 2, "{chain}");
    assert!(names.contains(&"api.prod.dc1.internal.1.consul"), "{names:?}");
    assert!(names.contains(&"api.prod.default.dc1.internal.1.consul"), "{names:?}");
}
