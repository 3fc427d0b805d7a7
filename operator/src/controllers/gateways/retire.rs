//! Removes the records and corrects the statuses after the Gateway API is turned off or lictor
//! is uninstalled.

use std::{collections::BTreeMap, convert::identity, fmt::Debug, future::pending, sync::Arc};

use kube::{Api, Client, Resource, api::ListParams, core::ApiResource};
use lictor_gateway_api::{
    Policy, Route, ServedObjects,
    objects::{LISTENER_SET, TLS_POLICY},
    retired_statuses,
};
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::{
    discovery::{CLASS_KIND, GATEWAY_KINDS, PAGE_SIZE, POLICY_KIND, discover},
    records::clear,
    report,
    statuses::{plan, send_all},
    view::{CacheOf, View},
};
use crate::{
    context::{Context, rebuild::Stage},
    controllers::backoff,
    servers::Servers,
    watch::cache::object_key,
};

pub const ALL_KINDS: [&str; 9] = [
    CLASS_KIND,
    "Gateway",
    LISTENER_SET,
    "HTTPRoute",
    "GRPCRoute",
    "TCPRoute",
    "TLSRoute",
    TLS_POLICY,
    POLICY_KIND,
];
/// A write is lost if its object has changed since the list.
const MAX_ROUNDS: usize = 5;

/// Stands in for the controller while the feature is off. Never returns.
pub(super) async fn run<S: Servers>(context: Arc<Context<S>>) {
    let Context { servers, config, client, rebuild, .. } = &*context;
    let records = async {
        let (mut backoff, no_problems) =
            (backoff(), report::operations(&config.cluster, &<_>::default()));
        // The other controllers already report unreachable servers.
        while clear(servers, config).await.is_err() || servers.transact(&no_problems).await.is_err()
        {
            sleep(backoff.next_pause()).await;
        }
        rebuild.wait_for(Stage::Gateways).await;
        rebuild.begin_pass(&[Stage::Gateways]).complete();
    };
    tokio::join!(records, retire_until_done(client, &ALL_KINDS), pending::<()>());
}

/// Corrects the statuses of Gateways while only routes on Services are on. Never returns.
pub(super) async fn gateways(client: Client) {
    tokio::join!(retire_until_done(&client, &GATEWAY_KINDS), pending::<()>());
}

async fn retire_until_done(client: &Client, kinds: &[&'static str]) {
    let mut backoff = backoff();
    // The operator has the permissions only if the feature was on before.
    while let Err(error) = Box::pin(retire_statuses(client, kinds)).await
        && !matches!(&error, kube::Error::Api(status) if status.code == 403)
    {
        tracing::warn!(%error, "failed to update the statuses of the Gateway API's objects");
        sleep(backoff.next_pause()).await;
    }
}

pub async fn retire_statuses(client: &Client, kinds: &[&'static str]) -> Result<(), kube::Error> {
    let resources = discover(client, kinds).await?;
    for _ in 0..MAX_ROUNDS {
        let served = kinds.iter().filter_map(|&kind| Some((kind, resources.get(kind)?.clone())));
        let view = &mut View { resources: served.collect(), ..View::default() };
        list(client, view, CLASS_KIND, |it| &mut it.classes, identity).await?;
        list(client, view, "Gateway", |it| &mut it.gateways, identity).await?;
        list(client, view, "HTTPRoute", |it| &mut it.http_routes, Route::from_http).await?;
        list(client, view, "GRPCRoute", |it| &mut it.grpc_routes, Route::from_grpc).await?;
        list(client, view, "TCPRoute", |it| &mut it.tcp_routes, Route::from_tcp).await?;
        list(client, view, "TLSRoute", |it| &mut it.tls_routes, Route::from_tls).await?;
        list(client, view, LISTENER_SET, |it| &mut it.listener_sets, identity).await?;
        list(client, view, TLS_POLICY, |it| &mut it.tls_policies, identity).await?;
        list(client, view, POLICY_KIND, |it| &mut it.access_policies, Policy::of).await?;
        let outputs = retired_statuses(&ServedObjects {
            classes: &view.classes.known,
            gateways: &view.gateways.known,
            listener_sets: &view.listener_sets.known,
            routes: [&view.http_routes, &view.grpc_routes, &view.tcp_routes, &view.tls_routes]
                .map(|it| &it.known),
            tls_policies: &view.tls_policies.known,
            access_policies: &view.access_policies.known,
        });
        let mut attempts = BTreeMap::new();
        while let Some(writes) =
            Some(plan(view, &outputs, &mut attempts)).filter(|it| !it.is_empty())
        {
            send_all(client, writes).await?;
        }
        if attempts.is_empty() {
            break;
        }
    }
    Ok(())
}

async fn list<K, V>(
    client: &Client,
    view: &mut View,
    kind: &str,
    cache: CacheOf<V>,
    keep: fn(K) -> V,
) -> Result<(), kube::Error>
where
    K: Resource<DynamicType = ApiResource> + Clone + Debug + DeserializeOwned,
{
    let Some(resource) = view.resources.get(kind) else { return Ok(()) };
    let (api, mut parameters) =
        (Api::<K>::all_with(client.clone(), resource), ListParams::default().limit(PAGE_SIZE));
    loop {
        let page = api.list(&parameters).await?;
        cache(view).known.extend(page.items.into_iter().map(|it| (object_key(&it), keep(it))));
        parameters.continue_token = page.metadata.continue_.filter(|it| !it.is_empty());
        if parameters.continue_token.is_none() {
            return Ok(());
        }
    }
}
