//! `lictor.traffic.v1` on a server: the streams on which sidecars report their traffic.
//!
//! INVARIANT: no report is read before its sender is authorized. The node, proxy ID and service of
//! a report come from the registration that the caller was authorized for, and never directly from
//! the request. A stream ends at the first report after its caller has lost permission.
//!
//! INVARIANT: a series with a linked service reaches the leader only if its sender is a terminating
//! gateway that may act for that service.

use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use lictor_api::{
    contract::META_K8S_CLUSTER,
    mesh::v1::watch_request::Subject,
    spiffe::is_service_name,
    traffic::{
        MAX_SERIES_PER_REPORT,
        v1::{Instruction, Reporter, TrafficReport, traffic_server},
    },
    types::catalog::ServiceKind,
};
use lictor_core::{
    acl::Access,
    feature_level::PLAINTEXT_CALLS_LEVEL,
    state::{WatchSet, catalog::fold},
};
use lictor_mesh::security::links::grants_server_certificate;
use lictor_node::Agent;
use lictor_runtime::accept::Slot;
use lictor_server::{Server, traffic::RoundParticipant};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::{
    ResponseFuture, ResponseStream,
    address_names::AddressNames,
    admission::Admission,
    gateway,
    identity::{self, Requester},
    subject::{self, Target},
};

/// The server's implementation of the gRPC service that receives traffic reports.
pub(super) struct Traffic {
    agent: Arc<Agent>,
    shutdown: CancellationToken,
    admission: Admission,
    names: Arc<AddressNames>,
}

impl Traffic {
    pub(super) fn new(agent: Arc<Agent>, shutdown: CancellationToken) -> Self {
        Self {
            admission: Admission::for_traffic(agent.clone()),
            agent,
            shutdown,
            names: Arc::default(),
        }
    }

    fn handle_report(
        &self,
        request: Request<Streaming<TrafficReport>>,
    ) -> ResponseFuture<'_, ResponseStream<Instruction>> {
        Box::pin(async move {
            let slot = self.admission.admit_stream(&request)?;
            let (metadata, extensions, incoming) = request.into_parts();
            let head = Request::from_parts(metadata, extensions, ());
            let requester = self.admission.identify(&head).await?;
            let claimed = Reporter::read_from(head.metadata())?;
            // Reject unauthorized callers before the lookup, which may wait for a registration.
            identity::authorize(&self.agent, &requester, &claimed.service)?;
            let requested = match &requester {
                Requester::Pod { .. } => Subject::SidecarFor(claimed.service),
                Requester::Other(..) if claimed.proxy_id.is_empty() => {
                    Subject::Service(claimed.service)
                }
                Requester::Other(..) => Subject::ProxyId(claimed.proxy_id),
            };
            let target =
                subject::find(&self.agent, &requester, Some(requested), &claimed.node).await?;
            let server = self.admission.server()?.clone();
            let reports = Box::new(ReportStream {
                agent: self.agent.clone(),
                names: self.names.clone(),
                rounds: server.join_traffic_rounds(),
                server,
                shutdown: self.shutdown.clone(),
                requester,
                target,
                sequence_id: claimed.sequence_id,
                incoming,
                _slot: slot,
            });
            let instructions = stream::try_unfold(reports, async |mut reports| {
                Ok(reports.next_instruction().await?.map(|instruction| (instruction, reports)))
            });
            Ok(Response::new(instructions.boxed()))
        })
    }
}

impl traffic_server::Traffic for Traffic {
    type ReportStream = ResponseStream<Instruction>;

    fn report<'a: 'b, 'b>(
        &'a self,
        request: Request<Streaming<TrafficReport>>,
    ) -> ResponseFuture<'b, Self::ReportStream> {
        self.handle_report(request)
    }
}

/// The state of one sidecar's stream of reports.
struct ReportStream {
    agent: Arc<Agent>,
    server: Arc<Server>,
    shutdown: CancellationToken,
    requester: Requester,
    target: Target,
    sequence_id: u64,
    incoming: Streaming<TrafficReport>,
    names: Arc<AddressNames>,
    rounds: RoundParticipant,
    _slot: Slot,
}

impl ReportStream {
    /// Waits for a round, or for a report and its delivery to the leader. Returns `None` once the
    /// sidecar has ended its stream.
    async fn next_instruction(&mut self) -> Result<Option<Instruction>, Status> {
        let stopping = || Status::unavailable("the server is stopping");
        let report = tokio::select! {
            biased;
            () = self.shutdown.cancelled() => return Err(stopping()),
            round = self.rounds.next_round() => {
                return Ok(Some(Instruction { round, ..Instruction::default() }));
            }
            report = self.incoming.message() => report?,
        };
        let Some(mut report) = report else { return Ok(None) };
        let reporter = self.authorize(&mut report)?;
        let cluster = cluster_for_lookups(&self.agent, &self.target);
        let supports_lookups = cluster.is_some();
        if !report.lookups.is_empty() {
            let unsupported = || Status::unavailable("this stream supports no address lookups");
            let cluster = cluster.ok_or_else(unsupported)?;
            let names = self.names.find(&self.agent, cluster, &report.lookups);
            return Ok(Some(Instruction {
                names: Box::pin(names).await,
                ..Instruction::default()
            }));
        }
        report.series.retain(|series| supports_lookups || !series.is_plaintext);
        let (acknowledged, round) = (report.sequence, report.round);
        // Boxed, so that the future of an idle stream stays small.
        let submitted = Box::pin(self.server.submit_traffic_report(reporter, report));
        self.shutdown.run_until_cancelled(submitted).await.ok_or_else(stopping)?;
        if round != 0 {
            self.rounds.record_answer(round);
        }
        Ok(Some(Instruction { acknowledged, supports_lookups, ..Instruction::default() }))
    }

    /// Returns the proxy that the caller may report for now. Removes the series of linked services
    /// that it may not report for.
    fn authorize(&mut self, report: &mut TrafficReport) -> Result<Reporter, Status> {
        let state = self.agent.store.snapshot();
        self.target = self.target.follow(&state, &mut WatchSet::default())?;
        let service = self.target.subject().service().to_owned();
        let caller = identity::authorize(&self.agent, &self.requester, &service)?;
        let terminating = self.target.registration().filter(|it| {
            it.kind == ServiceKind::TerminatingGateway
                && gateway::authorize(&self.agent, &self.requester, &state, &self.target).is_ok()
        });
        let terminating = terminating.map(|it| fold(&it.service));
        let may_act_for = |name: &str| {
            // The link has the spelling that ACL rules and certificates use.
            let is_linked =
                terminating.as_ref().zip(state.catalog.link(name)).is_some_and(|(key, link)| {
                    link.name.as_str() == name && link.linked_by.contains(key)
                });
            is_linked
                && is_service_name(name)
                && caller.as_ref().is_none_or(|it| {
                    it.may(&Access::Leaf { service: name })
                        || grants_server_certificate(&state, it, name)
                })
        };
        report.series.truncate(MAX_SERIES_PER_REPORT);
        report.series.retain(|series| {
            series.linked_service.is_empty()
                || series.is_inbound && may_act_for(&series.linked_service)
        });
        let (node, proxy_id) = match &self.target {
            Target::Service(_) => Default::default(),
            Target::Proxy { node, registration } | Target::Pod { node, registration, .. } => {
                (node.to_string(), registration.id.to_string())
            }
        };
        Ok(Reporter { proxy_id, service, node, sequence_id: self.sequence_id })
    }
}

/// Only pods may look up addresses, because no ACL token filters their view of the catalog. An older
/// leader would count plaintext calls as calls with mTLS.
fn cluster_for_lookups<'a>(agent: &Agent, target: &'a Target) -> Option<&'a String> {
    let Target::Pod { registration, .. } = target else { return None };
    let is_supported = agent.store.snapshot().cluster.feature_level >= PLAINTEXT_CALLS_LEVEL;
    registration.meta.get(META_K8S_CLUSTER).filter(|_| is_supported)
}
