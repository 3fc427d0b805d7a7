//! Tests `lictor top` and `lictor intention suggest` on the pods of the routing test.

use harness::traffic::{describe_rows, parse_rows};

use crate::kubectl::{Cluster, ROUTING_NAMESPACE, eventually};

/// Earlier steps reach this service only through failover and redirects, which have other rows.
const SERVICE: &str = "menu-backup";
const REQUESTS: usize = 25;

pub(crate) fn top_shows_exact_counts(cluster: &Cluster) {
    let line =
        format!("for i in $(seq {REQUESTS}); do timeout 10 wget -qO- http://{SERVICE}; done");
    let responses = cluster.exec(ROUTING_NAMESPACE, "diner", &line);
    assert_eq!(responses, Ok(["backup"; REQUESTS].join("\n")));

    let expected = [format!("diner -> {SERVICE} http route default: requests={REQUESTS}")];
    eventually("top shows every request", 10, || {
        let mut rows = parse_rows(&cluster.lictor(&["top", "-once", "-format=json", SERVICE])?);
        let all_rows = describe_rows(&rows).join("\n");
        rows.retain(|row| row.upstream == SERVICE);
        if describe_rows(&rows) == expected { Ok(()) } else { Err(all_rows) }
    });
}

/// Deletes the intention of an observed pair, so that the default policy denies the pair.
pub(crate) fn suggestion_is_a_valid_resource(cluster: &Cluster) {
    cluster.kubectl(&["-n", ROUTING_NAMESPACE, "delete", "serviceintentions", SERVICE]);
    let resources = eventually("an intention is suggested", 20, || {
        let output =
            cluster.lictor(&["intention", "suggest", "-format=crd", "-include-denied", SERVICE])?;
        if output.contains("diner") { Ok(output) } else { Err(output) }
    });
    let field =
        "jsonpath={.spec.sources[0].name} {.spec.sources[0].action} {.spec.destination.name}";
    let apply = ["-n", ROUTING_NAMESPACE, "apply", "--dry-run=server", "-o", field, "-f", "-"];
    let accepted = cluster.run("kubectl", &apply, &resources);
    assert_eq!(accepted, Ok(format!("diner allow {SERVICE}")), "{resources}");
}
