//! Tests of the `acl` commands and of the permissions that each command needs.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Command, Output},
    time::Duration,
};

use harness::{Agent, binary::binary, ports, process::Process, wait::within};
use serde_json::json;

/// Secret of the ACL bootstrap token that the commands in `tests/golden/acl.txt` use.
const MANAGEMENT_TOKEN: &str = "11111111-1111-4111-8111-111111111111";

/// Runs the shell commands in `tests/golden/acl.txt`, which start with `$`. Compares their output
/// with the output recorded in that file.
#[test]
#[ignore = "needs grep"]
fn acl_commands_match_golden_transcript() {
    let agent = Agent::dev(json!({ "acl": { "enabled": true, "default_policy": "deny" } }));
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/acl.txt");
    let kept = fs::read_to_string(&path).unwrap();
    std::os::unix::fs::symlink(binary("lictor"), agent.dir().join("lictor")).unwrap();
    let search = format!("{}:{}", agent.dir().display(), std::env::var("PATH").unwrap());
    let mut ids = BTreeMap::new();
    let mut transcript = String::new();
    for line in kept.lines().filter(|line| line.starts_with(['$', '#'])) {
        if !transcript.is_empty() {
            transcript.push('\n');
        }
        transcript += &format!("{line}\n");
        let Some(command) = line.strip_prefix("$ ") else { continue };
        let output = Command::new("sh")
            .args(["-c", &format!("exec 2>&1; {command}")])
            .current_dir(agent.dir())
            .env("PATH", &search)
            .env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http))
            .env("CONSUL_HTTP_TOKEN", MANAGEMENT_TOKEN)
            .output()
            .unwrap();
        for line in String::from_utf8(output.stdout).unwrap().lines() {
            transcript += &format!("{}\n", mask_varying_values(line, &mut ids));
        }
    }
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(&path, &transcript).unwrap();
    }
    let different = transcript.lines().zip(kept.lines()).find(|(new, old)| new != old);
    assert!(
        transcript == kept,
        "first difference: {different:?}; run with UPDATE_GOLDEN=1 to update"
    );
}

/// Replaces values that differ between runs: times and hashes with `...`, and UUIDs with a sequence
/// number.
fn mask_varying_values(line: &str, ids: &mut BTreeMap<String, usize>) -> String {
    for label in [
        "Create Time:",
        "Expiration Time:",
        "Hash:",
        "Create Index:",
        "Modify Index:",
        "reset index:",
    ] {
        if let Some(at) = line.find(label) {
            return format!("{}{label} ...", &line[..at]);
        }
    }
    let is_uuid = |word: &&str| word.len() == 36 && word.matches('-').count() == 4;
    let words = line.split(|c: char| !c.is_ascii_hexdigit() && c != '-').filter(is_uuid);
    let mut normalized = line.to_owned();
    for word in words.filter(|word| !word.starts_with("00000000") && !word.starts_with("11111111"))
    {
        let next = ids.len() + 1;
        let number = ids.entry(word.to_owned()).or_insert(next);
        normalized = normalized.replace(word, &format!("<uuid {number}>"));
    }
    normalized
}

#[test]
fn init_creates_working_cluster_that_denies_by_default() {
    let dir = tempfile::tempdir().unwrap();
    let (http, gossip) = (ports::free(), ports::free());
    let lictor = |arguments: &[&str], token: bool| -> Output {
        let mut command = Command::new(binary("lictor"));
        command.args(arguments).current_dir(dir.path());
        command.env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{http}"));
        if token {
            command.env("CONSUL_HTTP_TOKEN_FILE", dir.path().join("cluster/management.token"));
        }
        command.output().unwrap()
    };
    let text = |output: &Output| {
        let (stdout, stderr) = (&output.stdout, &output.stderr);
        String::from_utf8_lossy(&[&stdout[..], &stderr[..]].concat()).into_owned()
    };
    let join = format!("127.0.0.1:{gossip}");
    let init = ["init", "-clients", "1", "-retry-join", &join, "cluster"];
    let made = lictor(&init, false);
    assert!(made.status.success(), "{}", text(&made));
    let again = text(&lictor(&init, false));
    assert!(again.contains("cluster exists already; nothing was changed"), "{again}");

    let start = |name: &str, http: u16, gossip: u16| {
        let folder = dir.path().join("cluster").join(name);
        // Both agents run on this host, so override the ports. All other settings come from `init`.
        let here = json!({ "bind_addr": "127.0.0.1", "ports": {
            "http": http, "dns": ports::free(), "grpc_tls": -1, "server": ports::free(),
            "serf_lan": gossip, "serf_wan": -1,
        }});
        fs::write(folder.join("here.json"), here.to_string()).unwrap();
        let mut command = Command::new(binary("lictor"));
        command.args(["agent", "-config-dir", "."]).current_dir(&folder);
        Process::start(&mut command, &folder.join("agent.log"))
    };
    let server = start("server-1", http, gossip);
    let client = start("client-1", ports::free(), ports::free());
    within(Duration::from_secs(30), "both agents to be in the catalog", || {
        let nodes = text(&lictor(&["catalog", "nodes"], true));
        ["server-1", "client-1"].iter().all(|name| nodes.contains(name)).then_some(())
    });
    let denied = text(&lictor(&["kv", "put", "a", "b"], false));
    assert!(denied.contains("Permission denied"), "{denied}");
    let allowed = text(&lictor(&["kv", "put", "a", "b"], true));
    assert!(allowed.contains("Success!"), "{allowed}");
    for log in [server.log(), client.log()] {
        assert!(!log.contains("[ERROR]") && !log.contains("open door"), "{log}");
    }
}

#[test]
fn rotation_replaces_the_configured_management_token_and_its_file() {
    let tokens = json!({ "initial_management": MANAGEMENT_TOKEN });
    let agent = Agent::dev(
        json!({ "acl": { "enabled": true, "default_policy": "deny", "tokens": tokens } }),
    );
    let run = |arguments: &str| -> Option<String> {
        let mut command = Command::new(binary("lictor"));
        command.args(arguments.split(' ')).current_dir(agent.dir());
        command.env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http));
        let output = command.env("CONSUL_HTTP_TOKEN_FILE", "link").output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    };
    let works = |secret: &str| run(&format!("acl token list -token {}", secret.trim())).is_some();
    let file = agent.dir().join("management.token");
    fs::write(&file, MANAGEMENT_TOKEN).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
    std::os::unix::fs::symlink(&file, agent.dir().join("link")).unwrap();
    within(Duration::from_secs(30), "the management token", || run("acl token list"));

    // A directory in the place of the temporary file makes the write fail, even for root.
    let obstacle = agent.dir().join("management.token.new");
    fs::create_dir(&obstacle).unwrap();
    let before = run("acl token list").unwrap();
    assert_eq!(run("acl token rotate"), None);
    assert_eq!(run("acl token list"), Some(before));
    fs::remove_dir(obstacle).unwrap();

    let printed = run("acl token rotate").unwrap();
    let second = fs::read_to_string(&file).unwrap();
    assert!(works(&second) && !printed.contains(second.trim()), "{printed}");
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o640);

    let other = run("acl token create -policy-name global-management -format json").unwrap();
    let other: serde_json::Value = serde_json::from_str(&other).unwrap();
    let [accessor, secret] = ["AccessorID", "SecretID"].map(|key| other[key].as_str().unwrap());
    let printed = run(&format!("acl token rotate -accessor-id {accessor}")).unwrap();
    let third = printed.lines().find_map(|line| line.strip_prefix("SecretID:")).unwrap();
    assert!(works(third) && !works(secret));
    assert_eq!(fs::read_to_string(&file).unwrap(), second);
    // The leader has seen several ACL changes since it could have recreated the first token.
    assert!(!works(MANAGEMENT_TOKEN));
}

/// Secret of a token with the `global-read-only` policy.
const READ_ONLY_TOKEN: &str = "22222222-2222-4222-8222-222222222222";

#[test]
fn command_permissions_match_table() {
    let agent = Agent::dev(json!({ "acl": { "enabled": true, "default_policy": "deny" } }));
    let run = |secret: &str, arguments: &str| {
        let line = format!("exec 2>&1 </dev/null; {} {arguments}", binary("lictor").display());
        let output = Command::new("sh")
            .args(["-c", &line])
            .current_dir(agent.dir())
            .env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", agent.ports.http))
            .env("CONSUL_HTTP_TOKEN", secret)
            .output()
            .unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    let secret = agent.dir().join("secret");
    fs::write(&secret, MANAGEMENT_TOKEN).unwrap();
    fs::write(agent.dir().join("ca.json"), r#"{"Provider":"consul","Config":{}}"#).unwrap();
    let entry = "Kind = \"service-defaults\"\nName = \"web\"\n";
    fs::write(agent.dir().join("entry.hcl"), entry).unwrap();
    fs::write(agent.dir().join("key.ctmpl"), "{{keyOrDefault `k` ``}}").unwrap();
    let key = rcgen::KeyPair::generate().unwrap().public_key_pem();
    let method = json!({ "JWTValidationPubKeys": [key] });
    fs::write(agent.dir().join("method.json"), method.to_string()).unwrap();
    let made = run("", &format!("acl bootstrap {}", secret.display()));
    assert!(made.contains(MANAGEMENT_TOKEN), "{made}");
    let policy = "00000000-0000-0000-0000-000000000002";
    let made = run(
        MANAGEMENT_TOKEN,
        &format!("acl token create -secret {READ_ONLY_TOKEN} -policy-id {policy}"),
    );
    assert!(made.contains(READ_ONLY_TOKEN), "{made}");

    run(MANAGEMENT_TOKEN, "acl auth-method create -name used -type jwt -config @method.json");
    let rule =
        "acl binding-rule create -method used -bind-type service -bind-name web -format json";
    let rule: serde_json::Value = serde_json::from_str(&run(MANAGEMENT_TOKEN, rule)).unwrap();
    let rule = rule["ID"].as_str().unwrap();
    let of =
        |method: &str| run(MANAGEMENT_TOKEN, &format!("acl binding-rule list -method {method}"));
    assert!(of("used").contains(rule) && !of("other").contains(rule));

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("security/cli.txt");
    let kept = fs::read_to_string(&path).unwrap();
    let is_row =
        |line: &&str| ["- ", "ok ", "none ", "? "].iter().any(|cell| line.starts_with(cell));
    let asked = |row: &str| row.get(15..).unwrap_or_default().to_owned();
    let rows: Vec<String> = kept.lines().filter(is_row).map(asked).collect();
    let list = run("", "help -all");
    let commands = list.lines().filter_map(|line| line.strip_prefix("    ")?.split("  ").next());
    let commands: Vec<&str> = commands.collect();
    let of_row = |row: &String| {
        let is_of = |command: &&&str| format!("{row} ").starts_with(&format!("{command} "));
        commands.iter().filter(is_of).max_by_key(|command| command.len()).copied()
    };
    let with_row: BTreeSet<&str> = rows.iter().filter_map(of_row).collect();
    let missing: Vec<_> = commands.iter().filter(|name| !with_row.contains(*name)).collect();
    assert!(missing.is_empty(), "tests/security/cli.txt has no row for {missing:?}");

    let mut found = String::new();
    for line in kept.lines() {
        if !is_row(&line) || line.starts_with("none") {
            found += &format!("{line}\n");
            continue;
        }
        let command = asked(line);
        for secret in ["", READ_ONLY_TOKEN, MANAGEMENT_TOKEN] {
            let output = run(secret, &command.replace("RULE", rule));
            let refused = output.contains("Unexpected response code: 403");
            assert!(!output.contains("Usage: "), "{command}: {output}");
            found += if refused { "-    " } else { "ok   " };
        }
        found += &format!("{command}\n");
    }
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        return fs::write(&path, &found).unwrap();
    }
    let different = found.lines().zip(kept.lines()).find(|(new, old)| new != old);
    assert!(found == kept, "first difference: {different:?}; run with UPDATE_GOLDEN=1 to update");
}
