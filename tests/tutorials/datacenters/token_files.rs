//! A command that owns a registration follows the rotation of its token file.

use std::{fs, process::Command};

use harness::{Agent, Process, binary::binary, ports, within};
use serde_json::json;

use super::{
    acl::{primary_with_acls, with_acls},
    holders::ServiceToken,
    member::{LIMIT, MANAGEMENT},
};

#[test]
fn instances_outlast_a_rotation_and_a_restart_of_their_agent() {
    let mut server = primary_with_acls();
    // This client has a data directory. Its start reads the server's port without a token.
    server.restart_with(&json!({"acl": {"tokens": {"default": MANAGEMENT}}}));
    let mut client = Agent::client(&server.agent);
    client.write_config("acl.json", &with_acls(&json!({"tokens": {"agent": MANAGEMENT}})));
    client.process.kill();
    client.restart();
    let (port, program) = (ports::free(), binary("lictor"));
    let application = format!("{} demo app -listen 127.0.0.1:{port}", program.display());
    let gateway = format!("-gateway ingress -register -address 127.0.0.1:{}", ports::free());
    let commands = [
        ("api", format!("run -name api -port {port} -- {application}")),
        ("edge", format!("connect proxy {gateway} -service edge -admin-bind 127.0.0.1:0")),
    ];
    let running = commands.map(|(service, arguments)| {
        let token = ServiceToken::create(&server, service, false);
        let file = client.dir().join(format!("{service}.token"));
        fs::write(&file, &token.secret).unwrap();
        let mut command = Command::new(&program);
        command.args(arguments.split(' ')).env("CONSUL_HTTP_ADDR", client.url(""));
        command.env("CONSUL_HTTP_TOKEN_FILE", &file);
        let process = Process::start(&mut command, &file.with_extension("log"));
        (token, file, process)
    });
    let wait_for_instances = || {
        for (token, ..) in &running {
            let path = format!("/v1/health/service/{}?passing", token.service);
            within(LIMIT, &path, || server.get(&path).get(0).map(drop));
        }
    };
    wait_for_instances();

    // Without saved registrations, the restart alone would make the commands register again.
    assert!(client.dir().join("data/services").read_dir().unwrap().count() >= running.len());
    for (old, file, _) in &running {
        fs::write(file, ServiceToken::create(&server, old.service, false).secret).unwrap();
        old.run(&server, "acl token delete");
    }
    client.process.kill();
    server.must("PUT /v1/catalog/deregister", &json!({"Node": "client"}));
    client.restart();
    wait_for_instances();
}
