//! Resolves the host names in `recursors`.

use std::{mem, time::Duration};

use lictor_api::{error::chain, resolve::lookup_with_port};
use lictor_config::build::recursor_host;
use tokio::time::{Instant, timeout_at};

/// Time limit for all lookups together, so that an unreachable DNS server cannot block a reload.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Replaces each host name with one of its addresses, preferably IPv4. A name that cannot be
/// resolved is removed with a warning.
pub(super) async fn resolve_host_names(recursors: &mut Vec<String>, warnings: &mut Vec<String>) {
    let deadline = Instant::now() + LOOKUP_TIMEOUT;
    for entry in mem::take(recursors) {
        let Some((host, port)) = recursor_host(&entry) else {
            recursors.push(entry);
            continue;
        };
        let cause = match timeout_at(deadline, lookup_with_port(host, port)).await {
            Ok(Ok(addresses)) => {
                let preferred = addresses.into_iter().min_by_key(|address| address.is_ipv6());
                recursors.extend(preferred.map(|address| address.to_string()));
                continue;
            }
            Ok(Err(error)) => chain(&error),
            Err(_) => "the lookup timed out".to_owned(),
        };
        warnings.push(format!("the recursor {entry:?} is skipped until the next reload: {cause}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn host_names_become_addresses_in_place() {
        let mut recursors = ["localhost", "::1", "localhost:5353"].map(str::to_owned).to_vec();
        let mut warnings = Vec::new();
        resolve_host_names(&mut recursors, &mut warnings).await;
        assert_eq!(recursors, ["127.0.0.1:53", "::1", "127.0.0.1:5353"]);
        assert!(warnings.is_empty(), "{warnings:?}");
    }
}
