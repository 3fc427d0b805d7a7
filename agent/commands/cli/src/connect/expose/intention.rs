//! Allows a gateway to call an exposed service, unless an intention restricts these calls.

use std::collections::BTreeMap;

use anyhow::Context;
use http::Method;
use lictor_api::{
    client::{Answer, Client},
    contract::SOURCE_TYPE_CONSUL,
    namespace::Pattern,
    types::intention::{Intention, IntentionAction},
};

use crate::output;

#[derive(Debug, PartialEq)]
enum Decision<'a> {
    Create,
    AlreadyAllowed,
    /// A new intention would override this deny, or these L7 permissions.
    Keep(&'a Intention),
}

pub(super) async fn allow(client: &Client, gateway: &str, service: &str) -> anyhow::Result<()> {
    let query = [("by", "destination"), ("name", service)];
    let matches: BTreeMap<String, Vec<Intention>> = client
        .get_json("/v1/connect/intentions/match", &query)
        .await
        .context("Error looking up existing intention")?;
    let intentions = Vec::from_iter(matches.into_values().flatten());
    match decide(&intentions, gateway, service) {
        Decision::Create => {
            create(client, gateway, service).await.context("Error upserting intention")?;
            output::print_line(format!(
                "Successfully set up intention for {gateway:?} -> {service:?}"
            ));
        }
        Decision::AlreadyAllowed => {
            output::print_line(format!("Intention already exists for {gateway:?} -> {service:?}"));
        }
        Decision::Keep(kept) => output::print_error_line(warning(kept, gateway, service)),
    }
    Ok(())
}

/// `intentions` are those whose destination matches `service`.
fn decide<'a>(intentions: &'a [Intention], gateway: &str, service: &str) -> Decision<'a> {
    let matching = intentions.iter().filter(|it| Pattern::parse(&it.source()).matches(gateway));
    let Some(applied) = matching.max_by_key(|it| it.precedence) else { return Decision::Create };
    let is_between = |source: &str, destination: &str| {
        applied.source_name.eq_ignore_ascii_case(source)
            && applied.destination_name.eq_ignore_ascii_case(destination)
    };
    match applied.action {
        Some(IntentionAction::Allow) if is_between(gateway, service) => Decision::AlreadyAllowed,
        Some(IntentionAction::Allow) => Decision::Create,
        // This deny is a default policy, not a decision about the gateway or the service.
        Some(IntentionAction::Deny) if is_between("*", "*") => Decision::Create,
        Some(IntentionAction::Deny) | None => Decision::Keep(applied),
    }
}

fn warning(kept: &Intention, gateway: &str, service: &str) -> String {
    let name = format!("{:?} -> {:?}", kept.source_name, kept.destination_name);
    match kept.action {
        Some(_) => format!(
            "Warning: the intention {name} denies the gateway's calls and was kept. To allow them, \
             run: lictor intention create -replace {gateway} '{service}'"
        ),
        None => format!(
            "Warning: the intention {name} has L7 permissions and was kept. They decide which \
             requests of the gateway reach the service."
        ),
    }
}

/// Uses POST, which fails instead of replacing an intention that was created after the lookup.
async fn create(client: &Client, gateway: &str, service: &str) -> anyhow::Result<()> {
    let body = serde_json::to_vec(&Intention {
        source_name: gateway.to_owned(),
        destination_name: service.to_owned(),
        source_type: SOURCE_TYPE_CONSUL.to_owned(),
        action: Some(IntentionAction::Allow),
        ..Intention::default()
    })?;
    let sent = client.send(Method::POST, "/v1/connect/intentions", &[], body.into()).await;
    output::print_response_warning(&sent.and_then(Answer::success)?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALLOW: Option<IntentionAction> = Some(IntentionAction::Allow);
    const DENY: Option<IntentionAction> = Some(IntentionAction::Deny);
    const L7: Option<IntentionAction> = None;

    fn intention(source: &str, destination: &str, action: Option<IntentionAction>) -> Intention {
        Intention {
            source_name: source.to_owned(),
            destination_name: destination.to_owned(),
            action,
            precedence: u32::from(source != "*") + 2 * u32::from(destination != "*"),
            ..Intention::default()
        }
    }

    #[test]
    fn denies_and_l7_permissions_are_kept() {
        for (source, destination, action) in [
            ("edge", "web", DENY),
            ("edge", "web", L7),
            ("edge", "*", DENY),
            ("*", "web", DENY),
            ("*", "web", L7),
        ] {
            let intentions = [intention("*", "*", ALLOW), intention(source, destination, action)];
            assert_eq!(decide(&intentions, "edge", "web"), Decision::Keep(&intentions[1]));
        }
    }

    #[test]
    fn allow_is_created_once() {
        let mut intentions = vec![intention("*", "*", DENY), intention("other", "web", DENY)];
        assert_eq!(decide(&[], "edge", "web"), Decision::Create);
        assert_eq!(decide(&intentions, "edge", "web"), Decision::Create);
        intentions.push(intention("edge", "web", ALLOW));
        assert_eq!(decide(&intentions, "edge", "web"), Decision::AlreadyAllowed);
    }
}
