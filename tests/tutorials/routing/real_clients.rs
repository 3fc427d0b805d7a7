//! Sends requests through a pair of sidecars with curl, nghttp2, grpcurl and h2spec.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use harness::{Process, eventually, fetch, ports, tools};
use serde_json::json;

use crate::{
    rig::mesh::{CALLER, Mesh, Pair},
    text,
};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tutorials/routing");

/// The h2spec cases that fail, each as `SECTION: DESCRIPTION` with the reason.
const EXPECTED_H2SPEC_FAILURES: &[(&str, &str)] = &[(
    "http2/3.5: Sends invalid connection preface",
    "The port also serves HTTP/1.1, so the sidecar responds with status 400 before it closes.",
)];

#[test]
#[ignore = "needs curl, nghttp and h2load"]
fn curl_and_nghttp2_reach_an_http1_application() {
    tools::require(&["curl", "nghttp", "h2load"]);
    let pair = Pair::start();
    let url = format!("http://127.0.0.1:{}/", pair.client.port);
    // The upload exceeds the flow control windows, and makes curl send `Expect: 100-continue`.
    let upload: Vec<u8> = (0..251).cycle().take(3 << 20).collect();
    let file = pair.mesh.agent.dir().join("upload").display().to_string();
    fs::write(&file, &upload).unwrap();

    // `--http2` offers an upgrade to h2c, which the sidecar ignores.
    for (flag, version) in [
        ("--http1.0", "1"),
        ("--http1.1", "1.1"),
        ("--http2", "1.1"),
        ("--http2-prior-knowledge", "2"),
    ] {
        let flags = ["-sS", "--noproxy", "*", "-m", "20", "-w", " %{http_version}", flag, &url];
        let output = tools::must("curl", &flags);
        assert!(output.starts_with(&format!("api-1 {version}")), "{flag}: {output}");
        tools::must("curl", &[&flags[..], &["--data-binary", &format!("@{file}")]].concat());
        assert!(pair.application.take_last_request().body == upload, "{flag}");
    }

    assert_eq!(tools::must("nghttp", &["--timeout=20", "--data", &file, &url]), "api-1");
    assert!(pair.application.take_last_request().body == upload, "nghttp");

    for flags in [&["--max-concurrent-streams=10"][..], &["--h1"]] {
        let common = ["--requests=500", "--clients=4", "--connection-inactivity-timeout=20", &url];
        let report = tools::must("h2load", &[flags, &common[..]].concat());
        assert!(report.contains("status codes: 500 2xx"), "{report}");
        assert_eq!(pair.application.take_requests().len(), 500, "{flags:?}");
    }
}

/// Starts etcd as a gRPC server, and returns its process and client port.
pub(super) fn start_etcd(dir: &Path) -> (Process, u16) {
    let port = ports::free();
    let [clients, peers] = [port, ports::free()].map(|port| format!("http://127.0.0.1:{port}"));
    let mut command = Command::new("etcd");
    command.arg("--data-dir").arg(dir.join("etcd"));
    command.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
    command.args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers]);
    command.args(["--initial-cluster", &format!("default={peers}")]);
    let process = Process::start(&mut command, &dir.join("etcd.log"));
    eventually("etcd to be healthy", || {
        fetch::get(&format!("{clients}/health")).contains("true").then_some(())
    });
    (process, port)
}

/// Returns the command that calls a method of etcd at `port`.
pub(super) fn grpcurl(port: u16, method: &str, request: &str) -> Command {
    let mut command = Command::new(tools::from_conda("grpcurl", "1.9.3"));
    command.args(["-plaintext", "-max-time", "60", "-d", request]);
    command.args(["-import-path", FIXTURES, "-proto", "etcd.proto"]);
    command.args([format!("127.0.0.1:{port}"), format!("etcdserverpb.{method}")]);
    command
}

#[test]
#[ignore = "needs etcd, micromamba and a download of grpcurl"]
fn grpcurl_calls_and_streams_until_an_intention_denies() {
    tools::require(&["etcd"]);
    let mut mesh = Mesh::start("grpc");
    let deny = json!({ "Action": "deny", "HTTP": { "PathExact": "/etcdserverpb.KV/DeleteRange" } });
    let sources = json!([{ "Name": CALLER, "Permissions": [deny] }]);
    mesh.write_entry("service-intentions", "etcd", json!({ "Sources": sources }));
    let (_etcd, port) = start_etcd(mesh.agent.dir());
    mesh.start_sidecar("etcd", "etcd-1", port, 1);
    let [client] = mesh.start_caller(["etcd"]);
    let grpcurl = |method: &str, request: &str| grpcurl(client.port, method, request);
    let call = |method: &str, request: &str| text(&grpcurl(method, request).output().unwrap());

    eventually("a unary call to succeed", || {
        (call("KV/Put", r#"{"key":"color","value":"red"}"#).trim() == "{}").then_some(())
    });
    // The application's own error status must arrive unchanged.
    let error = call("KV/Put", "{}");
    assert!(error.contains("Code: InvalidArgument"), "{error}");
    let denial = call("KV/DeleteRange", r#"{"key":"color"}"#);
    assert!(denial.contains("Code: PermissionDenied"), "{denial}");

    let mut command = grpcurl("Watch/Watch", r#"{"create":{"key":"color"}}"#);
    let watch = Process::start(&mut command, &mesh.agent.dir().join("watch.log"));
    eventually("the watch to start", || watch.log().contains("created").then_some(()));
    for color in ["green", "blue"] {
        let request = json!({ "key": "color", "value": color }).to_string();
        assert_eq!(call("KV/Put", &request).trim(), "{}");
        eventually("the stream to deliver the change", || {
            watch.log().contains(color).then_some(())
        });
    }
}

/// Returns the failed cases of a JUnit report as `SECTION: DESCRIPTION`.
fn failed_h2spec_cases(report: &str) -> BTreeSet<String> {
    let attribute = |case: &str, name: &str| {
        let (_, rest) = case.split_once(&format!("{name}=\"")).unwrap();
        rest.split_once('"').unwrap().0.replace("&#34;", "\"")
    };
    (report.split("<testcase ").skip(1))
        .filter(|case| case.contains("<failure>") || case.contains("<error>"))
        .map(|case| format!("{}: {}", attribute(case, "package"), attribute(case, "classname")))
        .collect()
}

#[test]
#[ignore = "needs Go and a download of h2spec"]
fn h2spec_fails_only_in_explained_cases() {
    tools::require(&["go"]);
    // These settings equal those of tests/kubernetes/tools.sh, so both share Go's build cache.
    let install = format!(
        "CGO_ENABLED=0 go build -C '{FIXTURES}/h2spec' -trimpath -o \"$PWD/h2spec\" \
         github.com/summerwind/h2spec/cmd/h2spec"
    );
    let program = tools::installed("h2spec-2.2.1", &install).join("h2spec");
    let pair = Pair::start();
    let file = pair.mesh.agent.dir().join("h2spec.xml");
    let mut command = Command::new(program);
    command.args(["--host", "127.0.0.1", "--port", &pair.client.port.to_string()]);
    let output = text(&command.arg("--junit-report").arg(&file).output().unwrap());
    let report = fs::read_to_string(&file).unwrap_or_else(|error| panic!("{error}: {output}"));
    assert!(report.matches("<testcase ").count() > 140, "{output}");

    let expected: BTreeSet<String> =
        EXPECTED_H2SPEC_FAILURES.iter().map(|&(case, _reason)| case.to_owned()).collect();
    let details = output.split_once("Failures:").map_or("", |(_, details)| details);
    assert_eq!(failed_h2spec_cases(&report), expected, "{details}");
}
