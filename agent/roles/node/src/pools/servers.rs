//! Derives the list of known servers from the members of the gossip pools.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use lictor_api::contract::{ROLE_SERVER, TAG_CLUSTER, TAG_ROLE};
use lictor_membership::{Member, Pool};
use lictor_transport::servers::{KnownServer, Servers};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::cluster::ClusterSelector;

/// Returns the live servers: this datacenter's from the LAN pool, and other datacenters' from the
/// WAN pool. LAN servers of clusters other than `cluster` are excluded.
///
/// A new server advertises no cluster ID yet. When this agent is a server, such servers are always
/// returned, so that they can be added to Raft. On a client agent, they are returned only if no
/// other server is known.
fn known_servers(
    lan: &[Member],
    wan: &[Member],
    cluster: &str,
    is_server: bool,
) -> Vec<KnownServer> {
    let with_cluster_id =
        |id| lan.iter().filter(move |it| it.tag(TAG_CLUSTER) == id).filter_map(known_server);
    let mut own: Vec<KnownServer> = with_cluster_id(cluster).collect();
    if !cluster.is_empty() && (is_server || own.is_empty()) {
        own.extend(with_cluster_id(""));
    }
    let is_own = |server: &KnownServer| own.iter().any(|own| own.datacenter == server.datacenter);
    let others = wan.iter().filter_map(known_server).filter(|server| !is_own(server));
    let others = others.collect::<Vec<_>>();
    own.into_iter().chain(others).collect()
}

/// Returns the live WAN members that use this datacenter's name but belong to another cluster.
/// `own` holds this server's WAN tags.
pub(super) fn namesakes(wan: &[Member], own: &BTreeMap<String, String>) -> Vec<Member> {
    let (Some(datacenter), Some(cluster)) = (own.get("dc"), own.get(TAG_CLUSTER)) else {
        return Vec::new();
    };
    let is_other = |member: &&Member| !["", cluster].contains(&member.tag(TAG_CLUSTER));
    let servers =
        wan.iter().filter(|member| member.is_alive() && member.datacenter() == datacenter);
    servers.filter(is_other).cloned().collect()
}

fn known_server(member: &Member) -> Option<KnownServer> {
    let address = member.server_address().filter(|_| member.is_alive())?;
    let datacenter = member.datacenter().to_owned();
    let suffix = format!(".{datacenter}");
    let expect = match (member.tag("bootstrap"), member.tag("expect")) {
        ("1", _) => 1,
        (_, expect) => expect.parse().unwrap_or(0),
    };
    Some(KnownServer {
        name: member.name.strip_suffix(&suffix).unwrap_or(&member.name).to_owned(),
        datacenter,
        id: member.node_id().to_owned(),
        address,
        expect,
        started: member.started(),
    })
}

/// Keeps `servers` in sync with the pools. A client agent stores its chosen cluster ID in `file`.
pub(super) async fn follow(
    lan: Option<Pool>,
    wan: Option<Pool>,
    servers: Arc<Servers>,
    file: Option<PathBuf>,
    shutdown: CancellationToken,
) {
    let members = |pool: &Option<Pool>| pool.as_ref().map(Pool::members).unwrap_or_default();
    let tag = |name: &str| lan.as_ref().and_then(|pool| pool.tags().remove(name));
    let is_server = tag(TAG_ROLE).is_some_and(|role| role == ROLE_SERVER);
    let mut chosen = ClusterSelector::open(file).await;
    let mut reported: Vec<String> = Vec::new();
    let mut changes = (lan.as_ref().map(Pool::changes), wan.as_ref().map(Pool::changes));
    loop {
        let (own, present) = (tag(TAG_CLUSTER), members(&lan));
        if own.is_none() {
            chosen.update(&present).await;
        }
        let cluster = own.as_deref().unwrap_or(chosen.id());
        // A server's cluster ID comes from its own data, never from gossip.
        servers.set_cluster(if is_server && own.is_none() { "" } else { cluster });
        servers.replace(known_servers(&present, &members(&wan), cluster, is_server));
        let others = wan.as_ref().map(|pool| namesakes(&pool.members(), &pool.tags()));
        let others = others.unwrap_or_default();
        for server in others.iter().filter(|server| !reported.contains(&server.name)) {
            tracing::error!(target: "agent.server", server = server.name, address = %server.address, "a server of another cluster uses this datacenter's name: requests from other datacenters may reach either cluster; change the datacenter setting of one of them");
        }
        reported = others.into_iter().map(|server| server.name).collect();
        let changed = async {
            tokio::select! {
                true = wait_for_member_change(&mut changes.0) => {}
                true = wait_for_member_change(&mut changes.1) => {}
                else => std::future::pending().await,
            }
        };
        let retry = chosen.next_update().filter(|_| own.is_none());
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = changed => {}
            () = sleep_until(retry.unwrap_or_else(Instant::now)), if retry.is_some() => {}
        }
    }
}

/// Waits until the pool's member list changes. Returns false if the pool is disabled or has
/// stopped.
async fn wait_for_member_change(changes: &mut Option<watch::Receiver<Arc<Vec<Member>>>>) -> bool {
    match changes {
        Some(changes) => changes.changed().await.is_ok(),
        None => false,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use lictor_membership::MemberStatus;

    use super::*;

    pub(in super::super) fn server(name: &str, cluster: &str, status: MemberStatus) -> Member {
        let tags = [("role", "consul"), ("dc", "dc1"), ("port", "8300"), (TAG_CLUSTER, cluster)];
        Member {
            name: name.to_owned(),
            address: ([10, 0, 0, 1], 8301).into(),
            status,
            tags: Arc::new(tags.map(|(k, v)| (k.to_owned(), v.to_owned())).into()),
            protocol: 2,
            delegate: 4,
        }
    }

    #[test]
    fn finds_other_clusters_with_same_datacenter_name() {
        use MemberStatus::{Alive, Failed};
        let wan = [server("a", "x", Alive), server("new", "", Alive), server("b", "y", Alive)];
        let wan = [&wan[..], &[server("gone", "y", Failed)]].concat();
        let own = |datacenter: &str| -> BTreeMap<String, String> {
            let tags = [("dc", datacenter), (TAG_CLUSTER, "x")];
            tags.map(|(tag, value)| (tag.to_owned(), value.to_owned())).into()
        };
        assert_eq!(namesakes(&wan, &own("dc1")), wan[2..3]);
        assert!(namesakes(&wan, &own("dc2")).is_empty());
        assert!(namesakes(&wan, &BTreeMap::new()).is_empty(), "this server has no cluster ID yet");
    }

    #[test]
    fn client_uses_server_without_cluster_id_only_as_fallback() {
        use MemberStatus::{Alive, Failed};
        let names = |own, cluster, is_server| {
            let lan = [server("a", "x", own), server("b", "y", Alive), server("new", "", Alive)];
            let known = known_servers(&lan, &[], cluster, is_server);
            known.into_iter().map(|server| server.name).collect::<Vec<_>>()
        };
        assert_eq!(names(Alive, "x", false), ["a"]);
        assert_eq!(names(Alive, "x", true), ["a", "new"]);
        assert_eq!(names(Failed, "x", false), ["new"]);
        assert_eq!(names(Failed, "", true), ["new"]);
    }
}
