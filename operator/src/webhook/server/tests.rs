//! Tests of the webhook's endpoints.

mod protection;

use json_patch::Patch;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};
use tokio_util::sync::CancellationToken;

use super::{super::pods::MAX_OBJECTS, *};
use crate::{metrics, net, webhook::certs};

fn request(annotations: Value) -> Value {
    json!({
        "kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1",
        "request": {
            "uid": "u-1",
            "kind": {"group": "", "version": "v1", "kind": "Pod"},
            "resource": {"group": "", "version": "v1", "resource": "pods"},
            "namespace": "shop", "operation": "CREATE", "userInfo": {},
            "object": {
                "apiVersion": "v1", "kind": "Pod",
                "metadata": {"generateName": "web-", "annotations": annotations},
                "spec": {
                    "serviceAccountName": "web", "containers": [{"name": "app", "image": "x"}],
                },
            },
            "oldObject": null,
        },
    })
}

fn webhook() -> Webhook {
    Webhook::new(Arc::new(Config::for_tests()))
}

fn respond(request: &Value) -> AdmissionResponse {
    webhook().review(&serde_json::to_vec(request).unwrap(), false).response.unwrap()
}

/// Returns the webhook's response for a pod that is injected by default rather than by annotation.
fn respond_by_default(request: &Value) -> AdmissionResponse {
    webhook().review(&serde_json::to_vec(request).unwrap(), true).response.unwrap()
}

/// Applies the response's patch to the request's pod.
fn apply_response_patch(request: &Value, response: &AdmissionResponse) -> Value {
    let patch: Patch = serde_json::from_slice(response.patch.as_ref().unwrap()).unwrap();
    let mut pod = request["request"]["object"].clone();
    json_patch::patch(&mut pod, &patch).unwrap();
    pod
}

#[test]
fn an_opted_in_pod_is_patched() {
    let request = request(json!({"lictor.dev/connect-inject": "true"}));
    let response = respond(&request);
    assert!(response.allowed);
    assert_eq!(response.uid, "u-1");
    let pod = apply_response_patch(&request, &response);
    assert_eq!(pod["spec"]["initContainers"][0]["name"], "lictor-sidecar");
    assert_eq!(response.warnings, None);
}

#[test]
fn default_injection_skips_only_opted_out_and_unsupported_pods() {
    let plain = request(json!({}));
    assert!(respond_by_default(&plain).patch.is_some());
    let no = request(json!({"lictor.dev/connect-inject": "false"}));
    let response = respond_by_default(&no);
    assert_eq!((response.patch, response.warnings), (None, None));
    let mut on_host = plain.clone();
    on_host["request"]["object"]["spec"]["hostNetwork"] = true.into();
    let response = respond_by_default(&on_host);
    assert!(response.allowed && response.patch.is_none());
    assert!(response.warnings.unwrap()[0].starts_with("lictor: no sidecar: hostNetwork"));
    let mut busy = plain;
    busy["request"]["object"]["spec"]["containers"][0]["ports"] = json!([{"containerPort": 20000}]);
    let response = respond_by_default(&busy);
    assert!(!response.allowed && response.result.message.ends_with("connect-inject: \"false\""));
}

#[test]
fn rejection_names_the_annotation_the_value_and_an_example() {
    for (name, value, quoted) in [
        ("sidecar-proxy-memory-limit", "128MB", "128MB"),
        ("connect-service-upstreams", "db", "db"),
        ("connect-service", "a b", "a b"),
        ("connect-service-port", "nosuch", "nosuch"),
        ("service-meta-a.b", "blue", "blue"),
        ("proxy-config-map", "{timeout: 1}", "{timeout: 1}"),
        ("proxy-config-map", r#"{"max_inbound_connections": "many"}"#, "many"),
        ("proxy-config-map", r#"{"local_idle_timeout_ms": -1}"#, "-1"),
        ("proxy-config-map", r#"{"tracing_sample_percent": 101}"#, "101"),
    ] {
        let response = respond_by_default(&request(json!({format!("lictor.dev/{name}"): value})));
        let message = &response.result.message;
        let (error, example) = message.split_once("; a valid example is ").expect(message);
        assert!(!response.allowed && error.contains(name) && error.contains(quoted), "{message}");
        let example: Value = serde_yaml::from_str(example).unwrap();
        let mut corrected = request(example);
        corrected["request"]["object"]["spec"]["containers"][0]["ports"] =
            json!([{"name": "http", "containerPort": 80}]);
        assert!(respond_by_default(&corrected).allowed, "{message}");
    }
}

/// Returns a webhook whose namespace `shop` has these labels.
fn webhook_with_labels(labels: &Value) -> Webhook {
    let namespace = json!({"metadata": {"name": "shop", "labels": labels}});
    let (store, mut writer) = kube::runtime::reflector::store();
    writer.apply_watcher_event(&watcher::Event::Apply(serde_json::from_value(namespace).unwrap()));
    Webhook { namespaces: Some(store), ..webhook() }
}

#[test]
fn invalid_injection_label_rejects_the_pods_of_its_namespace() {
    let webhook = webhook_with_labels(&json!({"lictor.dev/connect-inject": "enabled"}));
    let body = serde_json::to_vec(&request(json!({}))).unwrap();
    let message = webhook.review(&body, true).response.unwrap().result.message;
    assert!(message.contains("label connect-inject of namespace shop: \"enabled\""), "{message}");
}

#[test]
fn warns_about_a_workload_whose_pods_will_be_rejected() {
    let typo = json!({"lictor.dev/sidecar-proxy-memory-limit": "128MB"});
    let mut review = request(typo);
    let template = review["request"]["object"].take();
    let deployment = json!({"template": template});
    for spec in [json!({"jobTemplate": {"spec": deployment}}), deployment] {
        review["request"]["object"] = json!({"metadata": {}, "spec": spec});
        let warnings = |label: &str| {
            let webhook = webhook_with_labels(&json!({"lictor.dev/connect-inject": label}));
            let response =
                webhook.admit_resource(&decode_request(review.to_string().as_bytes()).unwrap());
            assert!(response.allowed && response.patch.is_none());
            response.warnings.unwrap_or_default().concat()
        };
        assert!(
            warnings("true").contains("will be rejected: sidecar-proxy-memory-limit: \"128MB\"")
        );
        assert_eq!(warnings("false"), "");
    }
}

#[test]
fn warns_about_settings_of_a_workload_that_have_no_effect() {
    let (injecting, transparent) = ("lictor.dev/connect-inject", "lictor.dev/transparent-proxy");
    let unknown_key = json!({"lictor.dev/proxy-config-map": r#"{"timeout": 5}"#});
    for (label, annotations, expected) in [
        (injecting, unknown_key, "\"timeout\" has no effect"),
        (transparent, json!({}), "its pods get no sidecar"),
        ("team", json!({transparent: "true"}), "its pods get no sidecar"),
    ] {
        let mut review = request(annotations);
        let template = review["request"]["object"].take();
        review["request"]["object"] = json!({"metadata": {}, "spec": {"template": template}});
        let webhook = webhook_with_labels(&json!({label: "true"}));
        let response =
            webhook.admit_resource(&decode_request(review.to_string().as_bytes()).unwrap());
        let warnings = response.warnings.unwrap_or_default().concat();
        assert!(warnings.contains(expected), "{label}: {warnings}");
    }
}

#[test]
fn warns_about_a_misplaced_or_misspelled_request_for_a_sidecar() {
    for (field, key, expected) in [
        ("labels", "lictor.dev/connect-inject", "not a label"),
        ("annotations", "lictor.dev/conect-inject", "conect-inject"),
    ] {
        let mut review = request(json!({}));
        let mut template = review["request"]["object"].take();
        template["metadata"][field] = json!({key: "true"});
        review["request"]["object"] = json!({"metadata": {}, "spec": {"template": template}});
        let request = decode_request(review.to_string().as_bytes()).unwrap();
        let warnings = webhook_with_labels(&json!({})).admit_resource(&request).warnings;
        assert!(warnings.unwrap_or_default().concat().contains(expected), "{key}");
    }
}

#[test]
fn pod_without_cluster_dns_gets_server_ip() {
    let service = json!({
        "metadata": {"name": "lictor-server", "namespace": "lictor"},
        "spec": {"clusterIP": "fd00::1"},
    });
    let (store, mut writer) = kube::runtime::reflector::store();
    writer.apply_watcher_event(&kube::runtime::watcher::Event::Apply(
        serde_json::from_value::<Service>(service).unwrap(),
    ));
    let webhook = Webhook { servers: Some(store), ..webhook() };
    let servers = |policy: &str| {
        let mut request = request(json!({"lictor.dev/connect-inject": "true"}));
        request["request"]["object"]["spec"]["dnsPolicy"] = policy.into();
        let body = serde_json::to_vec(&request).unwrap();
        let pod = apply_response_patch(&request, &webhook.review(&body, false).response.unwrap());
        let env = pod["spec"]["initContainers"][0]["env"].as_array().unwrap().clone();
        let servers = env.into_iter().find(|variable| variable["name"] == "LICTOR_SERVERS");
        servers.unwrap()["value"].as_str().unwrap().to_owned()
    };
    assert_eq!(servers("ClusterFirst"), "lictor-server.lictor.svc:8503");
    for policy in ["None", "Default"] {
        assert_eq!(servers(policy), "[fd00::1]:8503,lictor-server.lictor.svc:8503");
    }
}

#[test]
fn the_label_of_a_namespace_makes_its_pods_transparent() {
    let labeled = |value: &str| {
        let webhook =
            webhook_with_labels(&json!({"consul.hashicorp.com/transparent-proxy": value}));
        let request = request(json!({"lictor.dev/connect-inject": "true"}));
        let response = webhook.review(&serde_json::to_vec(&request).unwrap(), false);
        (request, response.response.unwrap())
    };
    let (request, response) = labeled("true");
    let pod = apply_response_patch(&request, &response);
    assert_eq!(pod["spec"]["initContainers"][1]["name"], "lictor-redirect");
    let (_, response) = labeled("yes");
    let label = "label transparent-proxy of namespace shop";
    assert_eq!(
        response.result.message,
        format!("lictor: {label}: \"yes\" is not \"true\" or \"false\"")
    );
}

#[test]
fn a_bad_annotation_is_a_400_that_names_it() {
    let response = respond(&request(json!({"lictor.dev/connect-inject": "yes"})));
    assert!(!response.allowed);
    assert_eq!(response.result.code, 400);
    let expected = "lictor: connect-inject: \"yes\" is not a boolean; a valid example is \
                    lictor.dev/connect-inject: \"true\"";
    assert_eq!(response.result.message, expected);
}

#[test]
fn denies_pod_with_too_many_objects() {
    let mut request = request(json!({"lictor.dev/connect-inject": "true"}));
    request["request"]["object"]["spec"]["volumes"] = vec![json!({}); MAX_OBJECTS].into();
    let response = respond(&request);
    assert_eq!(response.result.message, "lictor: the pod has more than 5000 JSON objects");
    assert!(!respond_by_default(&request).allowed);
}

#[test]
fn skips_unannotated_and_excluded_pods() {
    assert_eq!(respond(&request(json!({}))).patch, None);
    let mut excluded = request(json!({"lictor.dev/connect-inject": "true"}));
    excluded["request"]["namespace"] = "kube-system".into();
    let response = respond(&excluded);
    assert!(response.allowed && response.patch.is_none());
}

#[test]
fn warns_about_conflicting_and_ignored_annotations() {
    let response = respond(&request(json!({
        "lictor.dev/connect-inject": "true", "consul.hashicorp.com/connect-inject": "false",
        "consul.hashicorp.com/consul-dns": "true",
        "lictor.dev/connect-service-upstreams": "db:5432:dc9?mesh_gateway_mode=local",
    })));
    let warnings = response.warnings.unwrap();
    assert_eq!(warnings.len(), 2, "{warnings:?}");
}

#[test]
fn ignores_consul_annotations_when_configured() {
    let mut config = Config::for_tests();
    config.inject.ignore_consul_annotations = true;
    let webhook = Webhook::new(Arc::new(config));
    let respond = |annotations| {
        let body = serde_json::to_vec(&request(annotations)).unwrap();
        webhook.review(&body, false).response.unwrap()
    };
    assert!(respond(json!({"consul.hashicorp.com/connect-inject": "true"})).patch.is_none());
    let both = json!({
        "lictor.dev/connect-inject": "true", "consul.hashicorp.com/connect-inject": "false",
    });
    assert_eq!(respond(both).warnings, None);
}

#[test]
fn denies_malformed_review() {
    assert!(!webhook().review(b"{}", false).response.unwrap().allowed);
    assert!(!webhook().review(b"not json", true).response.unwrap().allowed);
}

#[tokio::test]
async fn serves_reviews_over_tls() {
    let authorities = certs::Authorities::generate().unwrap();
    let names = ["lictor-webhook.lictor.svc".to_owned()];
    let leaf = Arc::new(certs::ServedLeaf::default());
    leaf.set(authorities.leaf(&names).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let stop = CancellationToken::new();
    let webhook = Arc::new(webhook());
    let server = tokio::spawn(net::serve(
        listener,
        Some(leaf.acceptor()),
        webhook,
        lictor_runtime::Tasks::until(stop.clone()),
    ));

    let connector = certs::tests::connector(&authorities.bundle());
    let name = "lictor-webhook.lictor.svc".try_into().unwrap();
    let stream = TcpStream::connect(address).await.unwrap();
    let mut stream = connector.connect(name, stream).await.unwrap();
    let body = request(json!({"lictor.dev/connect-inject": "true"})).to_string();
    let head = format!(
        "POST /mutate?timeout=5s HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(body.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n"), "{response}");
    assert!(response.contains("\"patchType\":\"JSONPatch\""), "{response}");
    stop.cancel();
    server.await.unwrap();
}

/// Starts the webhook without TLS.
async fn start_plaintext_webhook(stop: &CancellationToken) -> std::net::SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let webhook = Arc::new(webhook());
    tokio::spawn(net::serve(listener, None, webhook, lictor_runtime::Tasks::until(stop.clone())));
    address
}

/// Sends an admission review followed by `bytes` spaces, and returns the response.
async fn send_padded_review(stream: &mut TcpStream, bytes: usize) -> String {
    let review = request(json!({"lictor.dev/connect-inject": "true"})).to_string();
    send(stream, review + &" ".repeat(bytes)).await
}

async fn send(stream: &mut TcpStream, body: String) -> String {
    post_to_path(stream, "/mutate", body).await
}

async fn post_to_path(stream: &mut TcpStream, path: &str, body: String) -> String {
    let head = format!("POST {path} HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n", body.len());
    stream.write_all(format!("{head}Connection: close\r\n\r\n{body}").as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn slow_large_bodies_do_not_block_small_reviews() {
    let stop = CancellationToken::new();
    let _stop = stop.clone().drop_guard();
    let address = start_plaintext_webhook(&stop).await;
    let mut slow = Vec::new();
    for _ in 0..MAX_LARGE_BODIES * 4 {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let head =
            format!("POST /mutate HTTP/1.1\r\nHost: x\r\nContent-Length: {MAX_BODY_BYTES}\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.write_all(&vec![b' '; SMALL_BODY_BYTES + 1]).await.unwrap();
        slow.push(stream);
    }
    let response = send_padded_review(&mut TcpStream::connect(address).await.unwrap(), 0).await;
    assert!(response.contains("\"patchType\":\"JSONPatch\""), "{response}");
}

#[tokio::test]
async fn rejects_body_with_too_many_values() {
    let stop = CancellationToken::new();
    let _stop = stop.clone().drop_guard();
    let mut request = request(json!({"lictor.dev/connect-inject": "true"}));
    request["request"]["object"]["spec"]["x"] = vec![0; MAX_COMMAS + 1].into();
    let mut stream = TcpStream::connect(start_plaintext_webhook(&stop).await).await.unwrap();
    let response = send(&mut stream, request.to_string()).await;
    assert!(response.starts_with("HTTP/1.1 413 "), "{response}");
}

#[test]
fn the_time_of_each_review_is_measured() {
    let recorded = metrics::capture_metrics(async {
        let stop = CancellationToken::new();
        let _stop = stop.clone().drop_guard();
        send_padded_review(
            &mut TcpStream::connect(start_plaintext_webhook(&stop).await).await.unwrap(),
            0,
        )
        .await;
    });
    assert!(recorded.contains("lictor_operator_webhook_latency_seconds_count 1"), "{recorded}");
}

#[tokio::test]
async fn large_review_releases_its_permit() {
    let stop = CancellationToken::new();
    let _stop = stop.clone().drop_guard();
    let address = start_plaintext_webhook(&stop).await;
    for _ in 0..=MAX_LARGE_BODIES {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let response = send_padded_review(&mut stream, SMALL_BODY_BYTES * 4).await;
        assert!(response.contains("\"patchType\":\"JSONPatch\""), "{response}");
    }
}

#[tokio::test]
async fn a_custom_resource_is_reviewed_at_its_own_path() {
    let stop = CancellationToken::new();
    let _stop = stop.clone().drop_guard();
    let mut review = request(json!({}));
    review["request"]["kind"]["kind"] = "ServiceDefaults".into();
    review["request"]["object"] = json!({
        "apiVersion": "consul.hashicorp.com/v1alpha1", "kind": "ServiceDefaults",
        "metadata": {"name": "web"}, "spec": {"balanceInboundConnections": "exact_balance"},
    });
    let mut stream = TcpStream::connect(start_plaintext_webhook(&stop).await).await.unwrap();
    let response = post_to_path(&mut stream, "/check?timeout=2s", review.to_string()).await;
    let body: Value = serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
    let response = &body["response"];
    assert_eq!((&response["uid"], &response["allowed"]), (&json!("u-1"), &json!(true)));
    assert!(response["patch"].is_null() && response["patchType"].is_null(), "{response}");
    assert!(response["warnings"][0].as_str().unwrap().contains("not applied"), "{response}");
}

#[test]
fn the_sidecars_token_has_the_configured_audience() {
    let config = Config { audience: "mesh".to_owned(), ..Config::for_tests() };
    let request = request(json!({"lictor.dev/connect-inject": "true"}));
    let review = Webhook::new(Arc::new(config)).review(request.to_string().as_bytes(), false);
    let pod = apply_response_patch(&request, &review.response.unwrap());
    let token = &pod["spec"]["volumes"][0]["projected"]["sources"][0]["serviceAccountToken"];
    assert_eq!(token["audience"], "mesh");
}
