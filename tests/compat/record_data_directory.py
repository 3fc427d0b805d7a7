#!/usr/bin/env python3
"""Records a data directory of a released version, for data_directories.rs.

usage: tests/compat/record_data_directory.py BINARY LEVEL    as root; LEVEL is the feature level of BINARY

Runs BINARY as a single server in a new network namespace, writes each kind of record before and after a Raft
snapshot, and kills the server. Creates level-LEVEL.tar.gz and level-LEVEL.json in tests/golden/data-directories.

The test compares the responses for years, so record none that depends on the time, the version or the ports.
"""

import base64
import http.client
import json
import os
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

GOLDENS = Path(__file__).resolve().parents[1] / "golden/data-directories"
NODE = "node1"
HTTP_PORT = 8500
MANAGEMENT_TOKEN = "da7ad1e0-0000-4000-8000-000000000001"
# The number of log entries between two snapshots. The writes after the snapshot must need fewer.
SNAPSHOT_ENTRIES = 200
CENTURY = "876000h"
DEADLINE_SECONDS = 60
JWT_PUBLIC_KEY = """-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE3eR7f6KE/vj4estmDS2Dt/6jBmGB
mU9LZeNISkH4KLNIA57QDE/sNsCPOBuRZtMTQRqcL84/7soH9jbXFKL/ow==
-----END PUBLIC KEY-----
"""


def send(method, path, body=None, token=MANAGEMENT_TOKEN):
    """Returns the status and the JSON body of a response. The body of an error is its text."""
    if body is not None and not isinstance(body, bytes):
        body = json.dumps(body).encode()
    connection = http.client.HTTPConnection("127.0.0.1", HTTP_PORT, timeout=DEADLINE_SECONDS)
    try:
        connection.request(method, path, body, {"X-Consul-Token": token})
        response = connection.getresponse()
        content = response.read()
    finally:
        connection.close()
    if response.status != 200:
        return response.status, content.decode()
    return response.status, json.loads(content or "null")


def call(method, path, body=None, token=MANAGEMENT_TOKEN):
    """Returns the body of a response, and exits unless the request succeeded."""
    status, response = send(method, path, body, token)
    if status != 200 or response is False:
        sys.exit(f"{method} {path}: status {status}: {response}")
    return response


def wait_for(description, condition):
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"waited {DEADLINE_SECONDS} seconds for {description}")
        time.sleep(0.02)


class Reads(dict):
    """The expected status of each GET request to record, by path and token."""

    def add(self, path, status=200, token=MANAGEMENT_TOKEN):
        self[path, token] = status

    def record(self):
        responses = []
        for (path, token), expected in self.items():
            status, body = send("GET", path, token=token)
            if status != expected:
                sys.exit(f"GET {path}: status {status} instead of {expected}: {body}")
            response = {"Path": path, "Status": status}
            if token != MANAGEMENT_TOKEN:
                response["Token"] = token
            # The wording of an error may change. So may the status that a server derives for a config entry.
            if status == 200:
                if path.startswith("/v1/config/"):
                    body.pop("Status", None)
                response["Body"] = body
            responses.append(response)
        return responses


# Each writer runs in the phase "early", before the snapshot, and in the phase "late", after it. In both, it deletes
# a record named "PHASE-deleted". The late phase also changes records of the snapshot.


def write_catalog(phase, reads):
    node, name = f"{phase}-node", f"{phase}-db"
    service = {
        "ID": f"{name}-1", "Service": name, "Tags": ["primary", "v1"], "Address": "192.0.2.11", "Port": 5432,
        "Meta": {"version": "v1"}, "Weights": {"Passing": 5, "Warning": 2}, "EnableTagOverride": True,
        "TaggedAddresses": {"wan": {"Address": "198.51.100.11", "Port": 15432}},
    }
    checks = [
        {"CheckID": "disk", "Name": "Disk space", "Status": "passing", "Notes": "node check", "Output": "42% used"},
        {"CheckID": "lag", "Name": "Lag", "Status": "warning", "ServiceID": service["ID"], "Output": "3 seconds"},
    ]
    host = {
        "Node": node, "Address": "192.0.2.10", "NodeMeta": {"rack": phase}, "TaggedAddresses": {"wan": "198.51.100.10"},
    }
    call("PUT", "/v1/catalog/register", host | {"Service": service, "Checks": checks})
    proxy = {
        "DestinationServiceName": name, "DestinationServiceID": service["ID"], "LocalServicePort": 5432,
        "Upstreams": [{"DestinationName": "cache", "LocalBindPort": 9191}], "Config": {"local_connect_timeout_ms": 900},
    }
    sidecar = {"Kind": "connect-proxy", "Service": f"{name}-proxy", "Port": 21000, "Proxy": proxy}
    call("PUT", "/v1/catalog/register", host | {"Service": sidecar})
    deleted = f"{phase}-deleted"
    call("PUT", "/v1/catalog/register", {"Node": deleted, "Address": "192.0.2.12", "Service": {"Service": deleted}})
    call("PUT", "/v1/catalog/deregister", {"Node": deleted})
    if phase == "late":
        call("PUT", "/v1/catalog/deregister", {"Node": "early-node", "CheckID": "lag"})
    reads.add(f"/v1/catalog/node/{node}")
    reads.add(f"/v1/catalog/service/{deleted}")
    reads.add(f"/v1/health/service/{name}")
    reads.add(f"/v1/health/connect/{name}")


def write_kv_and_sessions(phase, reads):
    prefix = f"/v1/kv/{phase}"
    call("PUT", f"{prefix}/text?flags={2**64 - 1}", f"written {phase}".encode())
    call("PUT", f"{prefix}/binary", bytes(range(256)))
    call("PUT", f"{prefix}/empty", b"")
    call("PUT", f"{prefix}/gr%C3%BC%C3%9Fe%20welt", "grüße".encode())
    for key in ["deleted", "tree/a", "tree/b", "changed", "removed-later"]:
        call("PUT", f"{prefix}/{key}", b"first")
    call("DELETE", f"{prefix}/deleted")
    call("DELETE", f"{prefix}/tree/?recurse")
    value = base64.b64encode(b"atomic").decode()
    call("PUT", "/v1/txn", [{"KV": {"Verb": "set", "Key": f"{phase}/txn/{key}", "Value": value}} for key in "ab"])

    def lock(key, **settings):
        session = {"Name": f"{phase}-{key}", "Node": f"{phase}-node", "NodeChecks": ["disk"]} | settings
        session_id = call("PUT", "/v1/session/create", session)["ID"]
        call("PUT", f"{prefix}/{key}?acquire={session_id}&flags=7", key.encode())
        return session_id

    lock("locked", TTL="24h", LockDelay="5s")
    call("PUT", f"{prefix}/released?release={lock('released')}", b"released")
    call("PUT", f"/v1/session/destroy/{lock('ephemeral', Behavior='delete')}")
    if phase == "late":
        call("PUT", "/v1/kv/early/changed?flags=2", b"second")
        call("DELETE", "/v1/kv/early/removed-later")
    reads.add(f"{prefix}/?recurse")
    reads.add(f"{prefix}/deleted", 404)
    reads.add("/v1/session/list")


def write_intentions(phase, reads):
    exact = f"/v1/connect/intentions/exact?destination={phase}-db&source="
    call("PUT", f"{exact}web", {"Action": "allow", "Description": f"written {phase}"})
    call("PUT", f"{exact}*", {"Action": "deny"})
    call("PUT", f"{exact}{phase}-deleted", {"Action": "allow"})
    call("DELETE", f"{exact}{phase}-deleted")
    with_id = {"SourceName": "web", "DestinationName": f"{phase}-cache", "Action": "allow", "Description": phase}
    call("POST", "/v1/connect/intentions", with_id)
    reads.add("/v1/connect/intentions")
    reads.add(f"/v1/config/service-intentions/{phase}-db")


def write_config_entries(phase, reads):
    name = f"{phase}-api"
    subsets = {version: {"Filter": f"Service.Meta.version == {version}"} for version in ["v1", "v2"]}
    splits = [{"Weight": 90, "ServiceSubset": "v1"}, {"Weight": 10, "ServiceSubset": "v2"}]
    route = {"Match": {"HTTP": {"PathPrefix": "/v2"}}, "Destination": {"ServiceSubset": "v2", "NumRetries": 2}}
    source = {"Name": "web", "Permissions": [{"Action": "allow", "HTTP": {"PathPrefix": "/", "Methods": ["GET"]}}]}
    listener = {"Port": 8080, "Protocol": "http", "Services": [{"Name": name, "Hosts": ["api.example.com"]}]}
    key_set = {"Local": {"JWKS": base64.b64encode(json.dumps({"keys": [public_jwk()]}).encode()).decode()}}
    gateway = f"{phase}-gateway"
    listeners = [{"Name": "http", "Port": 8081, "Protocol": "http"}, {"Name": "tcp", "Port": 8082, "Protocol": "tcp"}]
    leaf = call("GET", f"/v1/agent/connect/ca/leaf/{gateway}")
    certificate = {"Certificate": leaf["CertPEM"], "PrivateKey": leaf["PrivateKeyPEM"]}
    entries = [
        ("proxy-defaults", "global", {"Config": {"local_connect_timeout_ms": 1000}, "Meta": {"written": phase}}),
        ("mesh", "mesh", {"TransparentProxy": {"MeshDestinationsOnly": True}, "Meta": {"written": phase}}),
        ("service-defaults", name, {"Protocol": "http", "Meta": {"owner": phase}}),
        ("service-resolver", name, {"DefaultSubset": "v1", "Subsets": subsets, "ConnectTimeout": "3s"}),
        ("service-splitter", name, {"Splits": splits}),
        ("service-router", name, {"Routes": [route]}),
        ("service-intentions", name, {"Sources": [source]}),
        ("ingress-gateway", f"{phase}-ingress", {"Listeners": [listener]}),
        ("terminating-gateway", f"{phase}-egress", {"Services": [{"Name": f"{phase}-billing"}]}),
        ("exported-services", "default", {"Services": [{"Name": name, "Consumers": [{"Peer": f"{phase}-peer"}]}]}),
        ("jwt-provider", f"{phase}-issuer", {"Issuer": "https://issuer.example.com", "JSONWebKeySet": key_set}),
        ("inline-certificate", f"{phase}-certificate", certificate),
        ("api-gateway", gateway, {"Listeners": listeners}),
        ("http-route", f"{phase}-http", {
            "Parents": [{"Name": gateway, "SectionName": "http"}], "Rules": [{"Services": [{"Name": name}]}],
        }),
        ("tcp-route", f"{phase}-tcp", {
            "Parents": [{"Name": gateway, "SectionName": "tcp"}], "Services": [{"Name": f"{phase}-db"}],
        }),
    ]
    for kind, entry_name, fields in entries:
        named = {} if kind == "mesh" else {"Name": entry_name}
        call("PUT", "/v1/config", {"Kind": kind} | named | fields)
        reads.add(f"/v1/config/{kind}/{entry_name}")
    call("PUT", "/v1/config", {"Kind": "service-defaults", "Name": f"{phase}-deleted", "Protocol": "tcp"})
    call("DELETE", f"/v1/config/service-defaults/{phase}-deleted")
    reads.add(f"/v1/config/service-defaults/{phase}-deleted", 404)


def public_jwk():
    """Returns JWT_PUBLIC_KEY as a JSON Web Key. Its DER encoding ends with the two coordinates."""
    der = base64.b64decode("".join(JWT_PUBLIC_KEY.splitlines()[1:-1]))
    x, y = (base64.urlsafe_b64encode(part).decode().rstrip("=") for part in [der[-64:-32], der[-32:]])
    return {"kty": "EC", "crv": "P-256", "x": x, "y": y}


def write_acls(phase, reads):
    def create(kind, fields, key="ID"):
        created = call("PUT", f"/v1/acl/{kind}", fields)
        reads.add(f"/v1/acl/{kind}/{created[key]}")
        return created

    rules = f'key_prefix "{phase}/" {{ policy = "read" }}\nkey "{phase}/binary" {{ policy = "deny" }}\n'
    policy = create("policy", {"Name": f"{phase}-reader", "Description": "Reads keys", "Rules": rules})
    role = create("role", {
        "Name": f"{phase}-role", "Policies": [{"ID": policy["ID"]}], "ServiceIdentities": [{"ServiceName": "web"}],
    })
    token = create("token", {
        "Description": f"written {phase}", "Roles": [{"ID": role["ID"]}],
        "NodeIdentities": [{"NodeName": f"{phase}-node", "Datacenter": "dc1"}],
    }, "AccessorID")
    reads.add(f"/v1/kv/{phase}/text", token=token["SecretID"])
    reads.add(f"/v1/kv/{phase}/binary", 403, token["SecretID"])
    method = create("auth-method", {
        "Name": f"{phase}-jwt", "Type": "jwt", "MaxTokenTTL": "1h",
        "Config": {
            "JWTValidationPubKeys": [JWT_PUBLIC_KEY], "JWTSupportedAlgs": ["ES256"], "BoundAudiences": ["lictor"],
            "ClaimMappings": {"sub": "name"},
        },
    }, "Name")
    create("binding-rule", {
        "AuthMethod": method["Name"], "BindType": "service", "BindName": "${value.name}",
        "Selector": 'value.name != "admin"',
    })
    # From level 17, the certificates add two holders, and the deletion adds a revocation.
    deleted = call("PUT", "/v1/acl/token", {"ServiceIdentities": [{"ServiceName": f"{phase}-deleted"}]})
    call("GET", "/v1/agent/connect/ca/leaf/web", token=token["SecretID"])
    call("GET", f"/v1/agent/connect/ca/leaf/{phase}-deleted", token=deleted["SecretID"])
    call("DELETE", f"/v1/acl/token/{deleted['AccessorID']}")
    reads.add("/v1/acl/token/self", 403, deleted["SecretID"])
    reads.add("/v1/acl/token/self")


def write_prepared_queries(phase, reads):
    service = {"Service": f"{phase}-db", "Tags": ["primary"], "OnlyPassing": True, "Failover": {"NearestN": 2}}
    call("POST", "/v1/query", {"Name": f"{phase}-query", "Service": service, "DNS": {"TTL": "10s"}})
    template = {"Type": "name_prefix_match", "Regexp": f"^{phase}-any-(.+)$"}
    call("POST", "/v1/query", {"Name": f"{phase}-any-", "Template": template, "Service": {"Service": "${match(1)}"}})
    deleted = call("POST", "/v1/query", {"Name": f"{phase}-deleted", "Service": service})
    call("DELETE", f"/v1/query/{deleted['ID']}")
    reads.add("/v1/query")


def write_cluster_settings(phase, reads):
    # The root is not rotated, because the leader would remove the old root after some days.
    ca = call("GET", "/v1/connect/ca/configuration")
    ca["Config"]["LeafCertTTL"] = {"early": "48h", "late": "36h"}[phase]
    call("PUT", "/v1/connect/ca/configuration", {"Provider": ca["Provider"], "Config": ca["Config"]})
    reads.add("/v1/connect/ca/configuration")
    reads.add("/v1/connect/ca/roots")
    if phase == "early":
        autopilot = call("GET", "/v1/operator/autopilot/configuration")
        call("PUT", "/v1/operator/autopilot/configuration", autopilot | {"MaxTrailingLogs": 300})
        reads.add("/v1/operator/autopilot/configuration")


def write_local_services(phase, reads):
    # TTL checks open no connections on the machine that runs the test.
    def check(check_id):
        return {"CheckID": check_id, "Name": check_id, "TTL": CENTURY}

    name, deleted = f"{phase}-web", f"{phase}-deleted"
    upstreams = [{"DestinationName": f"{phase}-db", "LocalBindPort": 9192}]
    sidecar = {"Port": 21001 if phase == "early" else 21002, "Check": check(f"{name}-proxy")}
    call("PUT", "/v1/agent/service/register", {
        "Name": name, "Port": 8080, "Tags": ["local"], "Meta": {"owner": phase}, "Check": check(name),
        "Connect": {"SidecarService": sidecar | {"Proxy": {"Upstreams": upstreams}}},
    })
    call("PUT", "/v1/agent/check/register", {"Name": f"{phase}-host", "TTL": CENTURY, "Notes": "node check"})
    call("PUT", "/v1/agent/service/register", {"Name": deleted})
    call("PUT", f"/v1/agent/service/deregister/{deleted}")
    reads.add("/v1/agent/services")
    reads.add("/v1/agent/checks")
    reads.add(f"/v1/agent/service/{deleted}", 404)


def write_check_results(phase, reads):
    call("PUT", f"/v1/agent/check/update/{phase}-web", {"Status": "warning", "Output": f"reported {phase}"})


def write_peerings(phase, reads):
    # A peering that waits for its peer opens no connections, and does not expire as a join token does.
    name = f"{phase}-peer"
    request = {"PeerName": name, "Meta": {"owner": phase}, "ServerExternalAddresses": ["192.0.2.20:8503"]}
    call("POST", "/v1/peering/token", request)
    reads.add(f"/v1/peering/{name}")


# The writers, each with the first released feature level that supports it.
WRITERS = [
    (0, write_catalog),
    (0, write_kv_and_sessions),
    (0, write_intentions),
    (0, write_cluster_settings),
    (0, write_local_services),
    (8, write_check_results),
    (8, write_config_entries),
    (8, write_acls),
    (8, write_prepared_queries),
    (17, write_peerings),
]


def shared_config(level):
    """Returns the configuration that the test uses too."""
    config = {"node_name": NODE, "datacenter": "dc1", "server": True, "bootstrap_expect": 1, "bind_addr": "127.0.0.1"}
    if level >= 8:
        config["acl"] = {"enabled": True, "default_policy": "deny", "tokens": {"agent": MANAGEMENT_TOKEN}}
    return config


def recording_config(level):
    """Returns the settings that the test omits, so that their values must come from the data directory."""
    config = {
        "raft_snapshot_threshold": SNAPSHOT_ENTRIES, "raft_snapshot_interval": "1s", "raft_trailing_logs": 1,
        "connect": {"enabled": True, "ca_config": {"root_cert_ttl": CENTURY}},
    }
    if level >= 8:
        config["acl"] = {"tokens": {"initial_management": MANAGEMENT_TOKEN}}
    if level >= 17:
        config["security"] = {"mesh_gateways": ["border"]}
    if level == 17:
        config["security"] |= {"profile": "strict", "except": ["wildcard-links"]}
    return config


def snapshot_indexes(data):
    return sorted(int(path.stem) for path in data.glob("raft/snapshots/*.snap"))


def write_marker(key):
    """Changes a key, and returns the index of the log entry."""
    call("PUT", f"/v1/kv/{key}", str(time.monotonic_ns()).encode())
    return call("GET", f"/v1/kv/{key}")[0]["ModifyIndex"]


def fill(data, level):
    """Writes all records, and returns the responses that show them."""
    reads = Reads()
    writers = [writer for first_level, writer in WRITERS if level >= first_level]
    for writer in writers:
        writer("early", reads)
    last_early_index = write_marker("filler")

    def has_purged_early_entries():
        write_marker("filler")
        # A server purges its log up to the older of two snapshots.
        indexes = snapshot_indexes(data)
        return len(indexes) > 1 and indexes[0] > last_early_index

    wait_for("two snapshots", has_purged_early_entries)
    snapshots = snapshot_indexes(data)
    for writer in writers:
        writer("late", reads)
    if snapshot_indexes(data) != snapshots:
        sys.exit("a snapshot covers late records: raise SNAPSHOT_ENTRIES")
    responses = reads.record()
    if level >= 17:
        # The rest of the report depends on the time and on the version's rules.
        path = "/v1/internal/security"
        responses.append({"Path": path, "Status": 200, "Body": {"Settings": call("GET", path)["Settings"]}})
    return responses


def is_ready(server, data, level):
    if server.poll() is not None:
        sys.exit("the server has exited")
    # Versions before level 9 do not write their level to a file.
    level_file = data / "raft/feature-level"
    if level >= 9 and not (level_file.exists() and level_file.read_text().strip() == str(level)):
        return False
    try:
        return send("GET", "/v1/agent/connect/ca/leaf/probe")[0] == 200
    except ConnectionError:
        return False


def run_server(binary, level, directory):
    """Fills `directory`/data, and returns the responses. Prints the server's log after a failure."""
    (directory / "shared.json").write_text(json.dumps(shared_config(level)))
    (directory / "recording.json").write_text(json.dumps(recording_config(level)))
    command = [binary, "agent", "-config-file=shared.json", "-config-file=recording.json", "-data-dir=data"]
    data, log = directory / "data", directory / "agent.log"
    with log.open("w") as output:
        server = subprocess.Popen(command, cwd=directory, stdout=output, stderr=output)
    try:
        wait_for(f"a server with feature level {level}", lambda: is_ready(server, data, level))
        responses = fill(data, level)
        if level >= 8:
            # The agent saves the results of its checks in the background.
            results = data / "checks.json"
            wait_for("the saved check results", lambda: results.exists() and "reported late" in results.read_text())
        return responses
    except BaseException:
        sys.stderr.write(log.read_text())
        raise
    finally:
        server.kill()
        server.wait()


def drop_proxy_indexes(value):
    """Removes the ModifyIndex of each proxy. An upgrade from level 0 gives the proxy a virtual address."""
    if isinstance(value, dict):
        if value.get("Kind") == "connect-proxy":
            value.pop("ModifyIndex", None)
        value = list(value.values())
    if isinstance(value, list):
        for item in value:
            drop_proxy_indexes(item)


def without_owner(member):
    return member.replace(uid=0, gid=0, uname="", gname="", mtime=int(member.mtime), deep=False)


def main():
    if len(sys.argv) != 3 or not sys.argv[2].isdecimal() or os.geteuid() != 0:
        sys.exit(__doc__)
    binary, level = Path(sys.argv[1]).resolve(), int(sys.argv[2])
    archive = GOLDENS / f"level-{level}.tar.gz"
    if archive.exists():
        sys.exit(f"{archive} exists, and the recording of a release never changes")
    os.unshare(os.CLONE_NEWNET | os.CLONE_NEWUTS)
    socket.sethostname(NODE)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        responses = run_server(binary, level, directory)
        for path in (directory / "data").rglob("*"):
            if path.is_file() and name.encode() in path.read_bytes():
                sys.exit(f"{path} contains a path of this machine")
        GOLDENS.mkdir(exist_ok=True)
        with tarfile.open(archive, "w:gz") as output:
            output.add(directory / "data", "data", filter=without_owner)
    if level == 0:
        drop_proxy_indexes(responses)
    recording = {"Config": shared_config(level), "Token": MANAGEMENT_TOKEN, "Responses": responses}
    text = json.dumps(recording, indent=1, ensure_ascii=False)
    (GOLDENS / f"level-{level}.json").write_text(text + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
