//! Receives the key reports of local Envoys, and adds each one to the requests of its xDS stream.
//!
//! A report arrives on another connection, and a script cannot read the ACL token. So each stream has
//! a random ticket. Only an authorized stream gets the script that contains it.

use std::{
    collections::HashMap,
    future::ready,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use lictor_xds::{KeyReport, Request};
use prost::Message as _;
use tokio::sync::mpsc;
use tonic::{Status, body::Body};

use super::Opening;
use crate::framing::{Handler, HttpFuture, stream_response};

/// Envoy repeats a report while the failure lasts.
const MAX_QUEUED_REPORTS: usize = 32;

type SendersByTicket = HashMap<String, mpsc::Sender<KeyReport>>;

#[derive(Clone, Default)]
pub(crate) struct KeyReports(Arc<Mutex<SendersByTicket>>);

/// Keeps a ticket valid until it is dropped.
struct Subscription {
    all: KeyReports,
    ticket: String,
    reports: mpsc::Receiver<KeyReport>,
}

impl KeyReports {
    pub(super) fn attach(&self, Opening { node, first, mut rest }: Opening) -> Opening {
        let ticket = format!("{:032x}", rand::random::<u128>());
        let (sender, reports) = mpsc::channel(MAX_QUEUED_REPORTS);
        self.senders().insert(ticket.clone(), sender);
        // Protobuf merges concatenated messages.
        let addition = Request { report_ticket: ticket.clone(), ..Request::default() };
        let first = [&*first, &addition.encode_to_vec()].concat().into();
        let mut subscription = Subscription { all: self.clone(), ticket, reports };
        let rest = stream::poll_fn(move |cx| match rest.poll_next_unpin(cx) {
            Poll::Pending => subscription.poll_request(cx).map(|it| it.map(Ok)),
            ready => ready,
        });
        Opening { node, first, rest: rest.boxed() }
    }

    fn receive(&self, request: &http::Request<Body>) -> Result<(), Status> {
        if request.uri().path() != KeyReport::PATH {
            return Err(Status::unimplemented(format!("the only method is {}", KeyReport::PATH)));
        }
        let denied =
            || Status::permission_denied("a report needs the ticket of an open xDS stream");
        let value = request.headers().get(KeyReport::HEADER).and_then(|it| it.to_str().ok());
        let (ticket, report) = value.and_then(KeyReport::parse).ok_or_else(denied)?;
        let sent = self.senders().get(ticket).ok_or_else(denied)?.try_send(report);
        sent.map_err(|_| Status::resource_exhausted("the stream has too many queued reports"))
    }

    fn senders(&self) -> MutexGuard<'_, SendersByTicket> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Handler for KeyReports {
    const NAME: &'static str = KeyReport::SERVICE;

    fn handle(self, request: http::Request<Body>) -> HttpFuture {
        let respond = |()| stream_response(stream::iter([Ok(Vec::new())]).boxed());
        Box::pin(ready(Ok(self.receive(&request).map_or_else(Status::into_http, respond))))
    }
}

impl Subscription {
    fn poll_request(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let encode = |it| Request { key_report: Some(it), ..Request::default() }.encode_to_vec();
        self.reports.poll_recv(cx).map(|report| report.map(|it| encode(it).into()))
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.all.senders().remove(&self.ticket);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tonic::Code;

    use super::*;

    #[test]
    fn report_reaches_only_the_open_stream_of_its_ticket() {
        let all = KeyReports::default();
        let [mut own, mut other] = [(); 2].map(|()| {
            let rest = stream::pending().boxed();
            all.attach(Opening { node: <_>::default(), first: Bytes::new(), rest })
        });
        let send = |ticket: &str| {
            let request = http::Request::post(KeyReport::PATH);
            let request = request.header(KeyReport::HEADER, format!("{ticket} 1f missing"));
            all.receive(&request.body(Body::empty()).unwrap()).map_err(|it| it.code())
        };
        let ticket = Request::decode(&*own.first).unwrap().report_ticket;
        assert_eq!([send(""), send(&ticket[1..])], [Err(Code::PermissionDenied); 2]);
        assert!((0..MAX_QUEUED_REPORTS).all(|_| send(&ticket).is_ok()));
        assert_eq!(send(&ticket), Err(Code::ResourceExhausted));
        let received = own.rest.next().now_or_never().flatten().unwrap().unwrap();
        assert!(Request::decode(received).unwrap().key_report.is_some());
        assert!(other.rest.next().now_or_never().is_none());
        drop(own);
        assert_eq!(send(&ticket), Err(Code::PermissionDenied));
    }
}
