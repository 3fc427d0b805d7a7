//! Sends the same requests directly and through a pair of sidecars, and compares the results.
//!
//! An unrelated stream through the same sidecars stays open throughout.

use std::{fs, path::Path, process::Command, time::Duration};

use harness::{Process, eventually, tools};
use nix::sys::signal::Signal;
use serde_json::json;

use super::real_clients::{grpcurl, start_etcd};
use crate::{
    rig::{mesh::Mesh, nginx::start_nginx},
    text,
};

/// Returns the status, the end-to-end headers, the trailers and the body of a response.
fn observe(dir: &Path, port: u16, version: &str, request: &[&str]) -> (Vec<String>, Vec<u8>) {
    const PER_HOP: [&str; 4] = ["date:", "connection:", "transfer-encoding:", "keep-alive:"];
    let (body, url) = (dir.join("body"), format!("http://127.0.0.1:{port}{}", request[0]));
    fs::write(&body, "").expect("the directory is writable");
    let mut command = Command::new("curl");
    command.args(["-sg", "--path-as-is", "--noproxy", "*", "-m", "20", "-D", "-", "-o"]).arg(&body);
    let output = command.args([version, &url]).args(&request[1..]).output().expect("curl runs");
    let head = String::from_utf8_lossy(&output.stdout).to_lowercase();
    // The sidecar sends status 100 before the application can reject an upload.
    let is_compared = |line: &&str| {
        let is_interim = line.starts_with("http/") && line.contains(" 100");
        !is_interim && !PER_HOP.iter().any(|it| line.starts_with(it))
    };
    let mut lines: Vec<_> = head
        .lines()
        .map(str::trim)
        .filter(|it| !it.is_empty())
        .filter(is_compared)
        .map(str::to_owned)
        .collect();
    assert!(
        lines.iter().any(|line| line.starts_with("http/")),
        "{version} {request:?} at {port}: {}",
        output.status
    );
    lines.sort();
    // With `--head`, the file has the headers.
    (
        lines,
        if request.contains(&"--head") {
            Vec::new()
        } else {
            fs::read(body).expect("the file exists")
        },
    )
}

#[test]
#[ignore = "needs nginx and curl"]
fn nginx_responds_as_it_does_directly() {
    tools::require(&["nginx", "curl"]);
    let mut mesh = Mesh::start("http");
    let dir = mesh.agent.dir().to_owned();
    let (_nginx, direct) = start_nginx(&dir);
    mesh.write_entry("service-defaults", "site2", json!({ "Protocol": "http2" }));
    mesh.start_sidecar("site2", "site2", direct[1], 1);
    mesh.start_sidecar("site", "site", direct[0], 1);
    let meshed = mesh.start_caller(["site", "site2"]);
    let mut downloads = meshed.map(|client| {
        eventually("the upstream to work", || {
            client.outcome("GET /echo", &[]).starts_with("GET").then_some(())
        });
        let mut download = client.start_request("GET /slow", &[]);
        assert_eq!(download.read_head().unwrap().status(), 200);
        download
    });

    let upload = format!("@{}", dir.join("nginx/files/large").display());
    let common: &[&[&str]] = &[
        &["/large"],
        &["/large", "--head"],
        &["/large", "--range", "70000-200000"],
        &["/text", "--compressed"],
        &["/text", "-H", "if-none-match: *"],
        &["/folder"],
        &["/missing"],
        &["/empty"],
        &["/trailer"],
        &["/text", "-X", "PURGE"],
        &["/echo/a%2Fb//c;d=1?e=%zz&f=[1]|é"],
        &["/echo", "-X", "OPTIONS", "-H", "x-note: é \"a\"", "-H", "cookie: a=1; b=2"],
        &["/echo", "-X", "POST"],
        &["/echo", "-H", "host: run%2Fapi.sock"],
    ];
    let only_http1: &[&[&str]] = &[
        &["/small", "--data-binary", &upload],
        &[r#"/echo?filter={"a":1}&b<c"#],
        &["/echo", "-H", "connection: upgrade", "-H", "upgrade: TLS/1.2"],
        &["/small", "--data-binary", &upload, "-H", "expect:"],
    ];
    for (at, version, extra) in [(0, "--http1.1", only_http1), (1, "--http2-prior-knowledge", &[])]
    {
        for request in common.iter().chain(extra) {
            let [directly, through_mesh] =
                [direct[at], meshed[at].port].map(|port| observe(&dir, port, version, request));
            assert_eq!(through_mesh.0, directly.0, "{version} {request:?}");
            assert!(through_mesh.1 == directly.1, "{version} {request:?}: the bodies differ");
        }
        let stored = format!("/stored{at}");
        observe(&dir, meshed[at].port, version, &[&stored, "-X", "PUT", "--data-binary", &upload]);
        assert!(
            observe(&dir, direct[at], version, &[&stored]).1 == fs::read(&upload[1..]).unwrap()
        );
    }
    for download in &mut downloads {
        download.assert_keeps_receiving();
    }
}

#[test]
#[ignore = "needs etcd, micromamba and a download of grpcurl"]
fn etcd_responds_as_it_does_directly() {
    tools::require(&["etcd"]);
    let mut mesh = Mesh::start("grpc");
    let (mut etcd, direct) = start_etcd(mesh.agent.dir());
    mesh.start_sidecar("etcd", "etcd-1", direct, 1);
    let ports = [direct, mesh.start_caller(["etcd"])[0].port];
    let call = |port, flags: &[&str], method: &str, request: &str| {
        let command = grpcurl(port, method, request);
        let mut arguments: Vec<_> = command.get_args().collect();
        arguments.splice(arguments.len() - 2..arguments.len() - 2, flags.iter().map(AsRef::as_ref));
        text(&Command::new(command.get_program()).args(arguments).output().unwrap())
    };
    let put = |value: &str| json!({ "key": "color", "value": value }).to_string();
    eventually("a call to succeed", || {
        (call(ports[1], &[], "KV/Put", &put("red")).trim() == "{}").then_some(())
    });
    let mut watches = ports.map(|port| {
        let log = mesh.agent.dir().join(format!("watch-{port}.log"));
        let watch = Process::start(
            &mut grpcurl(port, "Watch/Watch", r#"{"create":{"key":"color"}}"#),
            &log,
        );
        eventually("the watch to start", || watch.log().contains("created").then_some(()));
        watch
    });

    let large = json!({ "key": "large", "value": "a".repeat(100_000) }).to_string();
    for (flags, method, request, expected) in [
        (&[][..], "KV/Put", &large[..], "{}"),
        (&[], "KV/Put", "{}", "InvalidArgument"),
        (&[], "KV/DeleteRange", r#"{"key":"missing"}"#, "{}"),
        (&["-authority", "run%2Fetcd.sock"], "KV/Put", &large, "{}"),
        (&["-H", "note-bin: AAEC"], "KV/Put", &large, "{}"),
        (&["-max-time", "2"], "Watch/Watch", r#"{"create":{"key":"silent"}}"#, "DeadlineExceeded"),
    ] {
        for port in ports {
            let output = call(port, flags, method, request);
            // At a deadline, etcd's own error can arrive before the client's.
            let output = output.replace("context deadline exceeded", "DeadlineExceeded");
            assert!(output.contains(expected), "{method} {flags:?} at {port}: {output}");
        }
    }

    call(direct, &[], "KV/Put", &put("green"));
    for watch in &watches {
        eventually("the watch to deliver the change", || {
            watch.log().contains("green").then_some(())
        });
    }
    etcd.signal(Signal::SIGKILL);
    etcd.wait(Duration::from_secs(10));
    for watch in &mut watches {
        watch.wait(Duration::from_secs(10));
        assert!(watch.log().contains("Code: Unavailable"), "{}", watch.log());
    }
}
