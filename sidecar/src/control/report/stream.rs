//! Sends the sequence of reports.
//!
//! INVARIANT: at most one report is unacknowledged. It is repeated with the same sequence number
//! and counts on the next stream, so the leader counts each call once.

use std::{mem, time::Duration};

use lictor_api::traffic::v1::{Reporter, Series, TrafficReport};
use lictor_runtime::Backoff;
use lictor_sidecar_base::target::Bind;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until},
};
use tonic::Status;

use super::{
    client::{RESPONSE_TIMEOUT, ReportClient, timed_out},
    lookups::Lookups,
    schedule::Schedule,
    status::StatusTracker,
};
use crate::control::{problems, state::State};

/// The part of a proxy's reporting that outlives a stream.
pub(super) struct ReportSender<'a> {
    state: &'a State,
    pub(super) status: StatusTracker,
    schedule: Schedule,
    /// Whether the latest report had problems.
    has_problems: bool,
    /// The sequence number of the latest report.
    sequence: u64,
    /// The unacknowledged report, and the time that its ages refer to.
    in_flight: Option<(TrafficReport, Instant)>,
}

/// The reasons for the next report. No report is due if none is set.
#[derive(Default, PartialEq)]
struct Triggers {
    is_new_stream: bool,
    is_status_due: bool,
    is_scheduled: bool,
    /// The latest unanswered round, or 0.
    round: u64,
}

impl<'a> ReportSender<'a> {
    pub(super) fn new(state: &'a State) -> Self {
        let (status, schedule) = (StatusTracker::new(state), Schedule::new());
        Self { state, status, schedule, has_problems: false, sequence: 0, in_flight: None }
    }

    /// Opens a stream, and sends reports until it fails. Each acknowledgment resets `backoff`.
    pub(super) async fn stream_reports(
        &mut self,
        client: &ReportClient<'_>,
        backoff: &mut Backoff,
    ) -> Result<!, Status> {
        // Room for one report and one batch of lookups.
        let (reports, receiver) = mpsc::channel(2);
        let mut lookups = Lookups::new(&self.state.peer_names);
        let mut instructions = Box::pin(client.open_stream(receiver)).await?;
        let mut triggers = Triggers { is_new_stream: true, ..Triggers::default() };
        let mut deadline = self.send_in_flight(&reports);
        loop {
            if self.in_flight.is_none() && triggers != Triggers::default() {
                self.build_report(&mem::take(&mut triggers), &client.reporter);
                deadline = self.send_in_flight(&reports);
            }
            let is_idle = self.in_flight.is_none();
            let waits_for_status = is_idle && self.status.is_enabled(&client.reporter);
            tokio::select! {
                instruction = instructions.message() => {
                    let Some(instruction) = instruction? else {
                        return Err(Status::unavailable("the server ended the stream"));
                    };
                    if !is_idle && instruction.acknowledged == self.sequence {
                        self.clear_in_flight();
                        backoff.reset_delay();
                    }
                    if instruction.round != 0 {
                        triggers.round = instruction.round;
                    }
                    lookups.receive(instruction);
                }
                message = lookups.next_message() => drop(reports.try_send(message)),
                () = sleep_until(deadline), if !is_idle => return Err(timed_out()),
                () = self.status.wait_until_due(), if waits_for_status => {
                    triggers.is_status_due = true;
                }
                () = self.schedule.wait_until_due(self.state), if is_idle => {
                    triggers.is_scheduled = true;
                }
            }
        }
    }

    pub(super) fn clear_in_flight(&mut self) {
        self.in_flight = None;
        self.state.delivery.send_modify(|delivery| delivery.has_calls_in_flight = false);
    }

    /// Moves the new calls into the report in flight.
    fn build_report(&mut self, triggers: &Triggers, reporter: &Reporter) {
        let Triggers { is_new_stream, is_status_due, round, .. } = *triggers;
        let includes_open = self.schedule.take_open_connections_turn(is_new_stream || round != 0);
        let series = self.state.traffic.take_series(includes_open, std::time::Instant::now());
        let has_calls = series.iter().any(|it| it.calls > 0);
        self.state.delivery.send_modify(|delivery| delivery.has_calls_in_flight = has_calls);
        // A reader needs the current problems, also from a new leader.
        let problems = problems::current(self.state);
        let had_problems = mem::replace(&mut self.has_problems, !problems.is_empty());
        let has_status = is_new_stream || is_status_due || had_problems || self.has_problems;
        let status = if has_status { self.status.take_with(reporter, problems) } else { None };
        let public_port = match &self.state.listeners.borrow().public {
            Some(Ok(Bind::Tcp(address))) => address.port().into(),
            _ => 0,
        };
        self.sequence += 1;
        let (sequence, lookups) = (self.sequence, Vec::new());
        let report = TrafficReport { sequence, round, series, status, lookups, public_port };
        self.in_flight = Some((report, Instant::now()));
    }

    /// Sends the unacknowledged report, if any. Returns the deadline for its acknowledgment.
    fn send_in_flight(&self, reports: &mpsc::Sender<TrafficReport>) -> Instant {
        if let Some((report, built)) = &self.in_flight {
            let mut report = report.clone();
            add_to_ages(&mut report.series, built.elapsed());
            if self.state.replaced.is_cancelled() {
                report.status = None;
            }
            // This fails only on a broken stream, whose response has the reason.
            drop(reports.try_send(report));
        }
        Instant::now() + RESPONSE_TIMEOUT
    }
}

fn add_to_ages(series: &mut [Series], delay: Duration) {
    let millis = u32::try_from(delay.as_millis()).unwrap_or(u32::MAX);
    let older = |age: u32| age.saturating_add(millis);
    for series in series.iter_mut().filter(|it| it.calls > 0) {
        series.first_call_age_ms = older(series.first_call_age_ms);
        series.last_success_age_ms = series.last_success_age_ms.map(older);
        series.last_failure_age_ms = series.last_failure_age_ms.map(older);
    }
}
