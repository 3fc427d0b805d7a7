//! Tests of editing the Corefiles of real distributions.

use super::*;

const KUBEADM_COREFILE: &str = "\
.:53 {
    errors
    health {
       lameduck 5s
    }
    kubernetes cluster.local in-addr.arpa ip6.arpa {
       pods insecure
       fallthrough in-addr.arpa ip6.arpa
    }
    forward . /etc/resolv.conf {
       max_concurrent 1000
    }
    cache 30
    reload
}
";
const K3S_COREFILE: &str = "\
.:53 {
    errors
    forward . /etc/resolv.conf
    import /etc/coredns/custom/*.override
}
import /etc/coredns/custom/*.server
";
const FORWARD_BLOCK: &str = "consul:53 {\n    errors\n    cache 1\n    forward . 10.96.0.53\n}\n";

fn forward(address: &str) -> Forward {
    Forward { domain: "consul".to_owned(), address: address.to_owned() }
}

fn texts(corefile: &str, custom: &[(&str, &str)]) -> Texts {
    let custom = custom.iter().map(|(key, text)| ((*key).to_owned(), (*text).to_owned()));
    Texts { corefile: corefile.to_owned(), custom: custom.collect() }
}

/// Adds the operator's forwarding block to a Corefile, in a cluster without a `coredns-custom`
/// ConfigMap.
fn add_block(corefile: &str, address: &str) -> Result<String, String> {
    let edited = edit(&texts(corefile, &[]), Some(&forward(address)));
    edited.map(|edited| edited.corefile).map_err(|refusal| refusal.to_string())
}

fn remove_block(corefile: &str) -> String {
    edit(&texts(corefile, &[]), None).unwrap().corefile
}

#[test]
fn the_block_is_added_updated_and_removed() {
    let first = add_block(KUBEADM_COREFILE, "10.96.0.53").unwrap();
    assert_eq!(first, format!("{KUBEADM_COREFILE}{BEGIN_MARKER}\n{FORWARD_BLOCK}{END_MARKER}\n"));
    let more = format!("{first}example.org {{\n    whoami\n}}\n");
    let second = add_block(&more, "fd00::53").unwrap();
    assert_eq!(second, more.replace("10.96.0.53", "fd00::53"), "updated in place");
    assert_eq!(
        remove_block(&second),
        format!("{KUBEADM_COREFILE}example.org {{\n    whoami\n}}\n")
    );
    assert!(has_reload_plugin(KUBEADM_COREFILE) && !has_reload_plugin(K3S_COREFILE));
}

#[test]
fn recognizes_own_block_without_markers() {
    let first = add_block(KUBEADM_COREFILE, "10.96.0.53").unwrap();
    for lost in [format!("{BEGIN_MARKER}\n"), format!("{END_MARKER}\n")] {
        assert_eq!(add_block(&first.replace(&lost, ""), "10.96.0.53").unwrap(), first);
        assert_eq!(remove_block(&first.replace(&lost, "")), KUBEADM_COREFILE);
    }
    // kubeadm rewrites the whole file without comments.
    let migrated = format!("{KUBEADM_COREFILE}\n{FORWARD_BLOCK}");
    let again = add_block(&migrated, "10.96.0.99").unwrap();
    assert_eq!(again.matches("consul:53 {").count(), 1);
    assert!(again.contains("forward . 10.96.0.99") && again.contains(BEGIN_MARKER), "{again}");
    assert_eq!(remove_block(&migrated), migrated, "without markers, ownership is unknown");
}

#[test]
fn keeps_foreign_block_for_domain() {
    for foreign in [
        "consul {\n    forward . 10.96.0.53\n}\n",
        "example.org, Consul.:53 {\n    whoami\n}\n",
        "dns://consul:53 {\n    errors\n    cache 30\n    forward . 10.1.1.1\n}\n",
    ] {
        let error = add_block(&format!("{KUBEADM_COREFILE}{foreign}"), "10.96.0.53").unwrap_err();
        let expect = "Corefile, line 16: dns://consul.:53 is served by a block that the operator";
        assert!(error.starts_with(expect), "{error}");
    }
    for other in ["consul:5353 {\n}\n", "tls://consul {\n}\n", "web.consul {\n}\n"] {
        add_block(&format!("{KUBEADM_COREFILE}{other}"), "10.96.0.53").unwrap();
    }
}

#[test]
fn rejects_invalid_corefile() {
    let check = |corefile: &str, expect: &str| {
        let error = add_block(corefile, "10.96.0.53").unwrap_err();
        assert!(error.starts_with("Corefile, line ") && error.contains(expect), "{error}");
    };
    check(".:53 {\n    errors\n", "line 1: the brace of this block is not closed");
    check(".:53 {\n    errors }\n", "line 2: a closing brace needs a line of its own");
    check(".:53 {\n}\n}\n", "line 3: a server block needs braces");
    check(".:53\nerrors\n", "line 1: a server block needs braces");
    check("a, {\n}\n", "line 1: a zone is missing after the comma");
    check("a {\n    log \"{\n}\n", "line 2: this quote is not closed");
    check("a {\n}\nb A.:53 {\n}\n", "line 3: A.:53 is defined twice");
    check("(s) {\n}\n(s) {\n}\n", "line 3: (s) is defined twice");
    check("{$ZONE}:53 {\n}\n", "line 1: the zone {$ZONE}:53 is taken from the environment");
    check("import a b\n", "line 1: import takes one file or snippet");
    check("import zones/*.conf\n", "line 1: cannot determine the zones of import zones/*.conf");
}

#[test]
fn accepts_valid_corefile_syntax() {
    for corefile in [
        "",
        "# only a comment",
        "a b,\nc {\n}\n",
        "a\n{\n    errors\n    log\n    {\n        class error\n    }\n}",
        "a {\n    log \"} {\" # }\n    file a#} b\n}\n",
        "(snippet) {\n    cache 30 }\na {\n    import snippet\n}\n",
        "a {\n    view one {\n        expr true\n    }\n}\na {\n    whoami\n}\n",
        ". {\n    bind 10.0.0.1\n}\n. {\n    bind 10.0.0.2\n}\n",
        "\u{feff}.:53 {\r\n    errors\r\n}\r\n",
    ] {
        let with = add_block(corefile, "10.96.0.53").unwrap();
        let line = if corefile.is_empty() || corefile.ends_with('\n') { "" } else { "\n" };
        assert_eq!(remove_block(&with), format!("{corefile}{line}"));
    }
}

#[test]
fn uses_custom_configmap_when_imported() {
    let of_user = [("corp.server", "corp {\n}\n"), ("log.override", "log")];
    let before = texts(K3S_COREFILE, &of_user);
    let after = edit(&before, Some(&forward("10.96.0.53"))).unwrap();
    assert_eq!(after.corefile, K3S_COREFILE);
    assert_eq!(after.custom["lictor.server"], FORWARD_BLOCK);
    assert_eq!(edit(&after, Some(&forward("10.96.0.53"))).unwrap(), after);
    assert_eq!(edit(&after, None).unwrap(), before);
    let taken = texts(K3S_COREFILE, &[("corp.server", "\nconsul {\n}\n")]);
    let refusal = edit(&taken, Some(&forward("10.96.0.53"))).unwrap_err();
    assert_eq!((refusal.file.as_str(), refusal.line), ("corp.server", 2));
    // Older releases wrote the block into the Corefile.
    let moved =
        texts(&format!("{K3S_COREFILE}{BEGIN_MARKER}\n{FORWARD_BLOCK}{END_MARKER}\n"), &of_user);
    assert_eq!(edit(&moved, Some(&forward("10.96.0.53"))).unwrap(), after);
}

#[test]
fn block_uses_port_of_root_zone() {
    let gardener = add_block(".:8053 {\n    errors\n}\n", "10.96.0.53").unwrap();
    assert!(gardener.contains("consul:8053 {"), "{gardener}");
}

#[test]
fn adds_updates_and_removes_stub_domain() {
    let edit = |text: &str, own, address: Option<&str>| {
        edit_stub_domains(text, own, address.map(forward).as_ref())
    };
    let read = |text: Option<String>| -> Value { serde_json::from_str(&text.unwrap()).unwrap() };
    let first = edit("", None, Some("10.96.0.53")).unwrap();
    assert_eq!(read(first.clone()), json!({"consul": ["10.96.0.53"]}));
    let first = first.unwrap();
    assert_eq!(edit(&first, Some("consul"), Some("10.96.0.53")), Ok(None));
    assert_eq!(edit(&first, Some("consul"), None), Ok(Some(String::new())));
    let corp = r#"{"corp": ["10.0.0.1"], "consul": ["10.9.9.9"]}"#;
    let moved = edit(corp, Some("consul"), Some("10.96.0.53")).unwrap();
    assert_eq!(read(moved), json!({"corp": ["10.0.0.1"], "consul": ["10.96.0.53"]}));
    let refusal = edit(corp, None, Some("10.96.0.53")).unwrap_err().to_string();
    assert!(refusal.contains("10.9.9.9") && refusal.contains("did not write"), "{refusal}");
    assert_eq!(edit(corp, None, None), Ok(None));
    assert!(edit("[]", None, Some("10.96.0.53")).is_err());
}
