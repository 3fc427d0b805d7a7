//! The check of `lictor doctor` for intentions with a namespace wildcard that misses its services.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{
    client::Client,
    contract::{META_K8S_CLUSTER, SIDECAR_PROXY_SUFFIX},
    namespace::{Pattern, namespace_of},
    types::intention::{Intention, IntentionAction},
};
use serde::de::IgnoredAny;

use crate::diagnosis::{
    Finding, Verdict, fetch, fetch_unfiltered,
    owners::{NameOwners, conversion_commands},
    shell_quote,
};

/// Maximum number of namespaces that get a warning of their own.
const MAX_NAMESPACES_LISTED: usize = 10;

/// The intentions that name a namespace as `*.NAMESPACE`, and the names that they can match.
#[derive(Debug, Default)]
pub(super) struct NamespaceWildcards {
    intentions: Vec<Intention>,
    /// All catalog names. `None` if the token may not read all of them.
    services: Option<Vec<String>>,
    pub(super) owners: NameOwners,
}

impl NamespaceWildcards {
    /// A failed request is treated as an empty list, because other `lictor doctor` checks report
    /// unresponsive servers.
    pub(super) async fn fetch(client: &Client) -> Self {
        let filter = r#"SourceName contains "*." or DestinationName contains "*.""#;
        let query = [("filter", filter), ("stale", "")];
        let (intentions, services, owners) = tokio::join!(
            fetch::<Vec<Intention>>(client, "/v1/connect/intentions", &query, ""),
            fetch_unfiltered::<BTreeMap<String, IgnoredAny>>(client, "/v1/catalog/services", ""),
            NameOwners::fetch(client),
        );
        let services = services.ok().map(|services| services.into_keys().collect());
        Self { intentions: intentions.unwrap_or_default(), services, owners }
    }

    /// Returns one warning for each namespace that has plain names or no services.
    pub(super) fn warnings(&self) -> Vec<Finding> {
        let mut by_namespace: BTreeMap<&str, Vec<&Intention>> = BTreeMap::new();
        for intention in &self.intentions {
            for namespace in checked_namespaces(intention) {
                by_namespace.entry(namespace).or_default().push(intention);
            }
        }
        let populated = self.populated_namespaces();
        let mut warnings = by_namespace.iter().filter_map(|(namespace, intentions)| {
            let is_empty = populated.as_ref().is_some_and(|all| !all.contains(*namespace));
            self.warning(namespace, intentions, is_empty)
        });
        let mut findings = Vec::from_iter(warnings.by_ref().take(MAX_NAMESPACES_LISTED));
        let more = warnings.count();
        if more > 0 {
            let text = format!("{more} more namespace wildcards miss their services");
            let mend = "compare lictor intention list with lictor claims";
            findings.push(Finding::new(Verdict::Warning, "intention", text, mend));
        }
        findings
    }

    /// Returns the lowercase namespaces that have services. Claims count too, because a workload
    /// may be scaled to zero.
    fn populated_namespaces(&self) -> Option<BTreeSet<String>> {
        // A pod that is not an instance registers only its proxy.
        let registered = self.services.as_ref()?.iter();
        let registered = registered.map(|it| it.strip_suffix(SIDECAR_PROXY_SUFFIX).unwrap_or(it));
        let names = registered.chain(self.owners.services());
        Some(names.map(|name| namespace_of(name).to_ascii_lowercase()).collect())
    }

    fn warning(
        &self,
        namespace: &str,
        intentions: &[&Intention],
        is_empty: bool,
    ) -> Option<Finding> {
        let (first, others) = intentions.split_first()?;
        let (source, destination) = (&first.source_name, &first.destination_name);
        let (problem, mend) = match self.owners.first_plain_name(namespace) {
            Some(name) => (
                format!("does not match the plain names of namespace {namespace}, such as {name}"),
                format!(
                    "name each service, or convert the namespace: {}",
                    conversion_commands(namespace)
                ),
            ),
            None if is_empty => ("matches no service".to_owned(), self.removal_advice(first)),
            None => return None,
        };
        let more = match others.len() {
            0 => String::new(),
            count => format!(" (and {count} more)"),
        };
        let text =
            format!("*.{namespace} in the intention {source} => {destination}{more} {problem}");
        Some(Finding::new(Verdict::Warning, "intention", text, mend))
    }

    fn removal_advice(&self, intention: &Intention) -> String {
        let (source, destination) = (&intention.source_name, &intention.destination_name);
        if is_from_operator(intention) {
            let list = self.owners.list_resources_command(destination);
            return format!("correct the namespace in its ServiceIntentions resource: {list}");
        }
        format!(
            "if the namespace is misspelled or gone: lictor intention delete {} {}",
            shell_quote(source),
            shell_quote(destination)
        )
    }
}

/// Returns the namespaces of an intention's wildcards. The operator's deny sources are skipped,
/// because it writes them in advance, so that a namespace stays denied after its conversion.
fn checked_namespaces(intention: &Intention) -> BTreeSet<&str> {
    let is_exempt = is_from_operator(intention) && intention.action == Some(IntentionAction::Deny);
    let source = Pattern::parse(&intention.source_name)
        .namespace()
        .filter(|_| !is_exempt && intention.source_peer.is_empty());
    source.into_iter().chain(Pattern::parse(&intention.destination_name).namespace()).collect()
}

fn is_from_operator(intention: &Intention) -> bool {
    intention.meta.contains_key(META_K8S_CLUSTER)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn intention(source: &str, destination: &str, action: IntentionAction) -> Intention {
        Intention {
            source_name: source.to_owned(),
            destination_name: destination.to_owned(),
            action: Some(action),
            ..Intention::default()
        }
    }

    fn from_operator(intention: Intention) -> Intention {
        Intention { meta: [(META_K8S_CLUSTER.to_owned(), "k".to_owned())].into(), ..intention }
    }

    fn cluster(intentions: Vec<Intention>) -> NamespaceWildcards {
        let services = ["consul", "api.prod", "backup.jobs-sidecar-proxy", "cart"];
        let claims = [("*.prod", "prod"), ("*.new", "new"), ("web.idle", "idle"), ("cart", "shop")];
        NamespaceWildcards {
            intentions,
            services: Some(services.map(str::to_owned).into()),
            owners: NameOwners::from_pairs(&claims),
        }
    }

    #[test]
    fn wildcards_with_services_cause_no_warning() {
        let sources = ["*", "*.default", "*.prod", "*.jobs", "*.idle", "web.gone"];
        let intentions = sources.map(|it| intention(it, "*.prod", IntentionAction::Allow));
        assert_eq!(cluster(intentions.into()).warnings(), []);
    }

    #[test]
    fn warns_once_for_each_plain_or_empty_namespace() {
        let warnings = cluster(vec![
            intention("*.shop", "api.prod", IntentionAction::Deny),
            intention("cart", "*.shop", IntentionAction::Allow),
            intention("*.new", "*.new", IntentionAction::Allow),
        ])
        .warnings();
        let [empty, plain] = &warnings[..] else { panic!("{warnings:?}") };
        assert_eq!(empty.text, "*.new in the intention *.new => *.new matches no service");
        assert!(empty.mend.ends_with("lictor intention delete '*.new' '*.new'"), "{empty:?}");
        assert!(plain.text.contains("(and 1 more) does not match the plain names"), "{plain:?}");
        assert!(plain.mend.ends_with("lictor claims qualify shop"), "{plain:?}");
    }

    #[test]
    fn skips_only_the_deny_sources_of_the_operator() {
        let warnings = |source: &str, destination: &str, action| {
            cluster(vec![from_operator(intention(source, destination, action))]).warnings()
        };
        assert_eq!(warnings("*.shop", "api.prod", IntentionAction::Deny), []);
        assert_eq!(warnings("*.gone", "api.prod", IntentionAction::Deny), []);
        assert_eq!(warnings("*", "*.shop", IntentionAction::Deny).len(), 1);
        let allowed = warnings("*.gone", "api.prod", IntentionAction::Allow);
        assert!(allowed[0].mend.ends_with("kubectl -n prod get serviceintentions"), "{allowed:?}");
    }

    #[test]
    fn hidden_services_do_not_make_a_namespace_empty() {
        let cluster = cluster(vec![intention("*.gone", "cart", IntentionAction::Allow)]);
        assert_eq!(NamespaceWildcards { services: None, ..cluster }.warnings(), []);
    }

    #[test]
    fn limits_the_number_of_warnings() {
        let all = (0..25).map(|n| intention(&format!("*.n{n}"), "cart", IntentionAction::Allow));
        let warnings = cluster(all.collect()).warnings();
        assert_eq!(warnings.len(), MAX_NAMESPACES_LISTED + 1);
        assert!(warnings[MAX_NAMESPACES_LISTED].text.starts_with("15 more"), "{warnings:?}");
    }
}
