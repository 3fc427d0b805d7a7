use lictor_api::{
    error::chain,
    types::{agent::AgentService, catalog::ServiceKind},
};
use lictor_cli::go_flags::parse;

use super::{
    GatewayKind::{Api, Ingress, Mesh, Terminating},
    *,
};

fn definition(service: &str, words: &[&str]) -> Result<Value, String> {
    let flags: GatewayFlags = parse(words).unwrap();
    let built = flags.address().and_then(|address| {
        let kind = flags.kind().unwrap_or(Ingress);
        flags.definition(kind, service, "edge-1", address.unwrap_or_default())
    });
    built.map(|built| built.service).map_err(|error| chain(error.as_ref()))
}

fn services(rows: &[(ServiceKind, &str, &str, u16)]) -> Services {
    let service = |&(kind, id, name, port): &(ServiceKind, &str, &str, u16)| {
        let service =
            AgentService { kind, id: id.into(), service: name.into(), port, ..Default::default() };
        (id.to_owned(), service)
    };
    rows.iter().map(service).collect()
}

#[test]
fn address_selects_advertised_ip_health_listener_and_check() {
    for (text, advertised, listener, check) in [
        (":9000", None, "127.0.0.1:9000", "127.0.0.1:9000"),
        ("0.0.0.0:9000", None, "0.0.0.0:9000", "127.0.0.1:9000"),
        ("127.0.0.2", Some("127.0.0.2"), "127.0.0.2:8443", "127.0.0.2:8443"),
        ("{{ `127.0.0.2` }}:9000", Some("127.0.0.2"), "127.0.0.2:9000", "127.0.0.2:9000"),
        ("[2001:db8::1]:9000", Some("2001:db8::1"), "127.0.0.1:9000", "127.0.0.1:9000"),
    ] {
        let address = GatewayAddress::parse(text).unwrap();
        let ip = address.advertised_ip().map(|ip| ip.to_string());
        assert_eq!(ip.as_deref(), advertised, "{text}");
        assert_eq!(address.health_listener().to_string(), listener, "{text}");
        assert_eq!(address.check_target().to_string(), check, "{text}");
    }
}

#[test]
fn default_registration_has_a_tcp_check_on_port_8443() {
    let check = json!({
        "Name": "ingress-gateway listening",
        "TCP": "127.0.0.1:8443",
        "Interval": "10s",
        "DeregisterCriticalServiceAfter": "6h0m0s",
    });
    let expected = json!({
        "Kind": "ingress-gateway", "ID": "edge-1", "Name": "edge", "Port": 8443, "Check": check,
    });
    assert_eq!(definition("edge", &[]).unwrap(), expected);
}

#[test]
fn bind_addresses_allow_an_advertised_address_behind_nat() {
    let words = [
        "-address=[2001:db8::1]:9000",
        "-bind-address=lan=127.0.0.2:80",
        "-bind-address=all=:81",
        "-deregister-after-critical=90s",
    ];
    let definition = definition("edge", &words).unwrap();
    let addresses = json!({
        "lan": { "Address": "127.0.0.2", "Port": 80 },
        "all": { "Address": "0.0.0.0", "Port": 81 },
    });
    let config = &definition["Proxy"]["Config"];
    assert_eq!(config["envoy_gateway_bind_addresses"], addresses);
    assert_eq!(config["envoy_gateway_no_default_bind"], true);
    assert_eq!(definition["Address"], "2001:db8::1");
    assert_eq!(definition["Check"]["DeregisterCriticalServiceAfter"], "1m30s");
}

#[test]
fn check_of_a_mesh_gateway_connects_to_a_socket_that_it_binds() {
    for (flags, expected) in [
        ("-address=:9000", "127.0.0.1:9000"),
        ("-address=127.0.0.2:9000", "127.0.0.2:9000"),
        ("-address=[2001:db8::1]:443 -bind-address=a=:9000", "127.0.0.1:9000"),
        ("-address=127.0.0.2:9000 -bind-address=a=127.0.0.3", "127.0.0.3:9000"),
        ("-address=:9000 -bind-address=a=:443 -bind-address=b=127.0.0.2:9000", "127.0.0.2:9000"),
    ] {
        let words = Vec::from_iter(flags.split(' ').chain(["-gateway=mesh"]));
        assert_eq!(definition("edge", &words).unwrap()["Check"]["TCP"], expected, "{flags}");
    }
    let any_ipv6 = definition("edge", &["-gateway=mesh", "-address=[::]:9000"]).unwrap();
    let expected = json!({ "default": { "Address": "::", "Port": 9000 } });
    assert_eq!(any_ipv6["Proxy"]["Config"][BIND_ADDRESSES_KEY], expected);
}

#[test]
fn unreachable_registered_address_gets_a_warning() {
    for (kind, words, expected) in [
        (Terminating, "-address=127.0.0.2:80 -bind-address=wan=127.0.0.2:81", "lan=127.0.0.2:80"),
        (Terminating, "-address=127.0.0.2:80 -bind-address=wan=127.0.0.3:80", "lan=127.0.0.2:80"),
        (Mesh, "-address=:80 -bind-address=wan=:81", "lan=0.0.0.0:80"),
        (Mesh, "-address=127.0.0.1:80", "loopback address 127.0.0.1"),
        (Mesh, "-address=127.0.0.1:80 -wan-address=dc1.example.com", ""),
        (Mesh, "-address=[2001:db8::1]:443 -bind-address=a=:80", ""),
        (Terminating, "-address=127.0.0.2:80 -bind-address=a=:81 -bind-address=b=:80", ""),
        (Ingress, "-address=127.0.0.2:80 -bind-address=a=127.0.0.3", ""),
    ] {
        let flags: GatewayFlags = parse(&Vec::from_iter(words.split(' '))).unwrap();
        let address = flags.address().unwrap().unwrap();
        let warnings = flags.definition(kind, "edge", "edge", address).unwrap().warnings.concat();
        assert!(warnings.contains(expected), "{words}: {warnings}");
        assert_eq!(warnings.is_empty(), expected.is_empty(), "{words}: {warnings}");
    }
}

#[test]
fn wan_address_need_not_be_local() {
    for (text, address, port) in [
        ("dc1.example.com:443", "dc1.example.com", 443),
        ("[2001:db8::1]:443", "2001:db8::1", 443),
        ("{{ `192.0.2.1` }}", "192.0.2.1", 9000),
    ] {
        let wan = format!("-wan-address={text}");
        let words = ["-gateway=mesh", "-address=127.0.0.2:9000", wan.as_str()];
        let expected = json!({
            "lan": { "Address": "127.0.0.2", "Port": 9000 },
            "wan": { "Address": address, "Port": port },
        });
        assert_eq!(definition("edge", &words).unwrap()["TaggedAddresses"], expected);
    }
}

#[test]
fn invalid_flags_name_the_value_and_the_fix() {
    for (words, expected) in [
        (&["-address=edge.example:80"][..], "\"edge.example\" is not an IP address"),
        (&["-address=:0"], "-address \":0\": the port must be from 1 to 65535"),
        (&["-address={{ GetInterfaceIP `absent` }}:80"], "matches no address"),
        (&["-address=[2001:db8::1]:80"], "add -bind-address lan=0.0.0.0:80"),
        (&["-bind-address=127.0.0.1:80"], "expected NAME=IP:PORT"),
        (&["-bind-address=a=:80", "-bind-address=a=:81"], "\"a\" is used twice"),
        (&["-gateway=mesh", "-bind-address=a=[2001:db8::1]:80"], "not an address of this machine"),
        (&["-wan-address=0.0.0.0:443"], "cannot connect to \"0.0.0.0\""),
        (&["-wan-address=:443"], "write an IP address or a host name"),
        (&["-wan-address=https://dc1.example.com"], "without a scheme"),
    ] {
        let message = definition("edge", words).unwrap_err();
        assert!(message.contains(expected), "{words:?}: {message}");
    }
    assert!(definition("my edge", &[]).unwrap_err().starts_with("-service \"my edge\""));
}

#[test]
fn finds_the_only_matching_gateway() {
    let services = services(&[
        (ServiceKind::IngressGateway, "edge-1", "edge", 1),
        (ServiceKind::IngressGateway, "edge-2", "edge", 2),
        (ServiceKind::IngressGateway, "main", "ingress-gateway", 3),
        (ServiceKind::ApiGateway, "shop-1", "shop", 4),
    ]);
    for (kind, name, id, expected) in [
        (Ingress, None, None, Ok("main")),
        (Api, None, None, Ok("shop-1")),
        (Ingress, None, Some("edge-2"), Ok("edge-2")),
        (Ingress, Some("edge"), None, Err("\"edge-2\" (service \"edge\"). Select one")),
        (Api, Some("edge"), None, Err("No api-gateway named \"edge\"")),
        (Api, None, Some("main"), Err("The agent has ID \"shop-1\"")),
    ] {
        match (instances::find(&services, kind, name, id), expected) {
            (Ok(found), Ok(id)) => assert_eq!(found.id, id),
            (Err(error), Err(text)) => assert!(error.to_string().contains(text), "{error}"),
            (found, _) => panic!("expected {expected:?}: {found:?}"),
        }
    }
}

#[tokio::test]
async fn registration_conflicts_only_with_running_gateways_and_other_kinds() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let running = listener.local_addr().unwrap().port();
    // A socket that is bound but not listening refuses connections and reserves the port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let crashed = socket.local_addr().unwrap().port();
    let mut services = services(&[
        (ServiceKind::IngressGateway, "running", "edge", running),
        (ServiceKind::IngressGateway, "crashed", "edge", crashed),
        (ServiceKind::MeshGateway, "with-nat", "mesh", crashed),
        (ServiceKind::Typical, "web", "web", 0),
    ]);
    let bind_address = format!("-bind-address=lan=:{running}");
    let with_nat = definition("mesh", &["-gateway=mesh", bind_address.as_str()]).unwrap();
    services.get_mut("with-nat").unwrap().proxy =
        serde_json::from_value(with_nat["Proxy"].clone()).unwrap();
    for (kind, id, port, expected) in [
        (Ingress, "running", running, Some("is already running")),
        (Ingress, "crashed", crashed, None),
        (Ingress, "running", crashed, Some("its own ID with -proxy-id")),
        (Ingress, "crashed", 1, None),
        (Ingress, "new", crashed, None),
        (Ingress, "new", running, Some("\"running\" already uses")),
        (Ingress, "web", 1, Some("kind is not ingress-gateway")),
        (Mesh, "with-nat", crashed, Some("is already running")),
        (Terminating, "new", crashed, None),
        (Terminating, "new", running, Some("Another program already listens")),
    ] {
        let target = SocketAddr::from(([127, 0, 0, 1], port));
        match (instances::check_conflicts(&services, kind, id, target).await, expected) {
            (Ok(()), None) => {}
            (Err(error), Some(text)) => assert!(error.to_string().contains(text), "{error}"),
            (checked, _) => panic!("{id}: expected {expected:?}: {checked:?}"),
        }
    }
}
