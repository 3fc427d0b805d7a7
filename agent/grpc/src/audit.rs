//! Gives each call of a gRPC service an audit record. The record of a stream covers its start.

use std::{
    convert::Infallible,
    task::{Context, Poll},
};

use futures_util::TryFutureExt as _;
use lictor_http::Peer;
use lictor_node::Agent;
use lictor_telemetry::audit::{self, Action, AuditLog, Event, Outcome, Record, Source};
use lictor_transport::listener::Caller;
use tonic::{Code, Status, body::Body, codegen::Service, server::NamedService};

use crate::framing::HttpFuture;

/// These calls send tokens or inline keys to another datacenter.
const SECRET_READS: [&str; 2] =
    ["/lictor.server.v1.Replication/Follow", "/lictor.server.v1.Replication/FollowAcls"];

#[derive(Clone)]
pub(crate) struct Audited<S>(AuditLog, S);

pub(crate) fn audited<S>(agent: &Agent, service: S) -> Audited<S> {
    Audited(agent.audit.clone(), service)
}

/// Records that the current stream may send private keys to a proxy of `service`.
pub(crate) fn note_key_stream(service: &str) {
    audit::note(|record| {
        record.event = Event::SecretRead;
        record.objects.push(Action::Read.on("proxy-keys", service));
    });
}

impl<S: NamedService> NamedService for Audited<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for Audited<S>
where
    S: Service<
            http::Request<Body>,
            Response = http::Response<Body>,
            Error = Infallible,
            Future = HttpFuture,
        >,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = HttpFuture;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.1.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> HttpFuture {
        let Self(log, service) = self;
        if !log.is_enabled() {
            return service.call(request);
        }
        Box::pin(log.scope(begin(&request), service.call(request).inspect_ok(finish)))
    }
}

fn begin(request: &http::Request<Body>) -> Record {
    let (path, extensions) = (request.uri().path(), request.extensions());
    let agent = extensions.get::<Caller>().map(|it| it.address.ip());
    let address = extensions.get::<Peer>().map_or(agent, |it| it.ip());
    let event = if SECRET_READS.contains(&path) { Event::SecretRead } else { Event::Request };
    Record::new(event, path, Source { address, ..Source::default() })
}

fn finish(response: &http::Response<Body>) {
    audit::note(|record| match Status::from_header_map(response.headers()) {
        Some(it) if matches!(it.code(), Code::PermissionDenied | Code::Unauthenticated) => {
            record.deny(it.message())
        }
        Some(_) => record.result = Outcome::Failed,
        None if record.result == Outcome::Denied => {}
        None => record.result = Outcome::Ok,
    });
}
