//! Follows the HTTP requests of one instance, and decides whether the default policy avoids it.
//!
//! A response is only recorded when it arrives. The instance's next turn reviews it, because only a
//! pick knows the other instances. An avoided instance gets single trial requests, at growing
//! intervals.

use std::{
    mem,
    time::{Duration, Instant},
};

use rand::{Rng, RngExt as _};

use super::{
    comparison::{Comparison, LATEST, MIN_SLOW_TIME, OVERDUE_TIME},
    samples::{Sample, Samples},
};

/// A request whose caller leaves sooner says nothing about the instance.
const MIN_ABANDONED_TIME: Duration = Duration::from_millis(10);
/// A response after this time is a long poll, if the instance has answered a later request first.
const MIN_LONG_POLL_TIME: Duration = Duration::from_secs(5);
/// The samples of an instance that has not responded for this time are outdated.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(60);
/// The evidence that is needed grows with the request rate, so that an equal instance is avoided at
/// most once in this time.
const FALSE_ALARM_INTERVAL: Duration = Duration::from_secs(200);
const MIN_EVIDENCE: f64 = 30.0;
const MAX_EVIDENCE: f64 = 1e6;
/// An avoided instance returns below this evidence.
const RETURN_EVIDENCE: f64 = 8.0;

/// A pause lasts at least this many of the instance's turns, within the following limits.
const PAUSE_TURNS: u32 = 8;
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_FIRST_PAUSE: Duration = Duration::from_secs(1);
/// With its jitter and the wait for a turn, a recovered instance returns within 30 seconds.
const MAX_PAUSE: Duration = Duration::from_secs(20);
/// The growth of the pause with each trial.
const PAUSE_GROWTH: u32 = 4;
/// The same if the trials fail, or take [`COSTLY_TIME`].
const COSTLY_PAUSE_GROWTH: u32 = 20;
const COSTLY_TIME: Duration = Duration::from_secs(1);
/// A bad trial proves little if this share of the other instances' responses is as bad. The next
/// one then follows after [`SHORT_PAUSE`].
const COMMON_SHARE: f64 = 0.05;
const SHORT_PAUSE: Duration = Duration::from_secs(2);
/// An instance that is avoided again within this many responses continues with its last pause.
const RELAPSE_SAMPLES: usize = 16;
/// One of this many skipped turns checks whether the other instances have become as bad.
const TURNS_PER_REVIEW: u32 = 8;

/// A request to an instance with a backlog is due after this many usual response times. The wait
/// grows by the same factor until the instance responds.
const BACKLOG_WAIT_GROWTH: u32 = 6;

/// The number of unanswered requests whose start is kept.
const MAX_UNANSWERED: usize = 8;
/// The assumed duration of a long poll, from which their share follows.
const LONG_POLL_TIME: Duration = Duration::from_secs(15);

/// What a response says about its instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reply {
    Served,
    /// The instance is overloaded. Load balancing counts this as a failure, but it ejects nothing.
    Throttled,
    ServerError,
}

/// A request that has been sent to an instance.
#[derive(Debug, Clone, Copy)]
pub(super) struct SentRequest {
    number: u64,
    pub(super) at: Instant,
}

/// The requests and responses of one instance.
#[derive(Debug)]
pub(super) struct Responses {
    samples: Samples,
    pub(super) first_request: Instant,
    last_request: SentRequest,
    /// The moving average of the time between requests.
    interval: Duration,
    last_response: Option<Instant>,
    /// The highest number of a request that has ended its wait.
    last_answered: u64,
    waiting: u64,
    /// The starts of the first requests since the last response or decision.
    unanswered: Vec<Instant>,
    /// The requests that were sent despite a backlog, since the last response.
    backlog_requests: u32,
    /// The worst sample since the last review, and the sum of these samples.
    unreviewed: (Sample, Duration),
    /// Requests up to this number began before the last decision, and are not sampled.
    last_decided: u64,
    avoidance: Option<Avoidance>,
    /// The pause of the last avoidance, and the sample count at its end.
    previous: Option<(Duration, usize)>,
}

#[derive(Debug, Clone, Copy)]
struct Avoidance {
    /// The response that has started the avoidance, or that of the last trial.
    bad: Sample,
    trial: Trial,
    pause: Duration,
    next_trial: Instant,
}

/// The state of the last trial request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trial {
    Waiting,
    Answered,
    Reviewed,
}

/// The samples that a pick must compare with those of the other instances.
#[derive(Debug, Clone, Copy)]
pub(super) struct Review {
    pub(super) samples: Samples,
    pub(super) bad: Sample,
    /// Whether `bad` stands for requests that still wait.
    pub(super) is_overdue: bool,
    is_of_trial: bool,
}

impl Responses {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            samples: Samples::default(),
            first_request: now,
            last_request: SentRequest { number: 0, at: now },
            interval: Duration::ZERO,
            last_response: None,
            last_answered: 0,
            waiting: 0,
            unanswered: Vec::with_capacity(MAX_UNANSWERED),
            backlog_requests: 0,
            unreviewed: Default::default(),
            last_decided: 0,
            avoidance: None,
            previous: None,
        }
    }

    pub(super) fn send(&mut self, now: Instant) -> SentRequest {
        let SentRequest { number, at } = self.last_request;
        // The pause before a trial says nothing about the rate.
        if self.avoidance.is_none() {
            let weight = u32::try_from(number.clamp(1, 16)).unwrap_or(1);
            let gap = now.duration_since(at).min(MAX_PAUSE);
            self.interval = (self.interval * (weight - 1) + gap) / weight;
        }
        self.waiting += 1;
        self.unanswered.extend((self.unanswered.len() < MAX_UNANSWERED).then_some(now));
        self.last_request = SentRequest { number: number + 1, at: now };
        self.last_request
    }

    /// Ends the wait of `request`. Without a `reply`, the caller has left.
    pub(super) fn end(&mut self, request: SentRequest, reply: Option<Reply>, now: Instant) {
        let time = now.duration_since(request.at);
        let is_long_poll = request.number < self.last_answered && time >= MIN_LONG_POLL_TIME;
        let sample = match reply {
            Some(Reply::Throttled | Reply::ServerError) => Some(Sample::FAILURE),
            Some(Reply::Served) => (!is_long_poll).then(|| Sample::after(time)),
            None => (time >= MIN_ABANDONED_TIME).then(|| Sample::after(time)),
        };
        self.last_answered = self.last_answered.max(request.number);
        (self.waiting, self.backlog_requests) = (self.waiting - 1, 0);
        if request.number > self.last_decided && !is_long_poll {
            self.unanswered.clear();
        }
        if let Some(sample) = sample.filter(|_| request.number > self.last_decided) {
            self.last_response = Some(now);
            self.samples.push(sample);
            self.mark_unreviewed(sample);
        }
    }

    /// Turns the sample of `request`, or a later one, into a failure.
    pub(super) fn fail_after_headers(&mut self, request: SentRequest) {
        if request.number > self.last_decided {
            self.samples.replace_newest(Sample::FAILURE);
            self.mark_unreviewed(Sample::FAILURE);
        }
    }

    fn mark_unreviewed(&mut self, sample: Sample) {
        match &mut self.avoidance {
            Some(avoidance) => (avoidance.bad, avoidance.trial) = (sample, Trial::Answered),
            None => {
                let (worst, sum) = self.unreviewed;
                self.unreviewed = (worst.max(sample), sum.saturating_add(sample.time()));
            }
        }
    }

    pub(super) fn recent_samples(&self, now: Instant) -> Option<&Samples> {
        let is_recent = self.last_response.is_some_and(|at| now < at + MAX_SAMPLE_AGE);
        is_recent.then_some(&self.samples)
    }

    /// Like [`Self::recent_samples`], but the latest samples of a hung or avoided instance are bad.
    pub(super) fn samples_for_others(&self, now: Instant) -> Option<Samples> {
        let avoided = self.avoidance.map(|avoidance| avoidance.bad);
        let Some(bad) = overdue(&self.unanswered, now).nth(1).max(avoided) else {
            return self.recent_samples(now).copied();
        };
        let mut samples = self.samples;
        (0..LATEST).for_each(|_| samples.push(bad));
        Some(samples)
    }

    /// Returns the number of waiting requests that no later request has overtaken. Long polls and
    /// streams therefore do not count as load.
    pub(super) fn backlog(&self) -> u64 {
        self.last_request.number - self.last_answered
    }

    /// Returns the number of waiting requests that a later one has overtaken, such as long polls.
    pub(super) fn overtaken(&self) -> u64 {
        self.waiting - self.backlog()
    }

    /// Estimates the share of long polls, from the waiting requests that the samples do not explain.
    pub(super) fn long_poll_share(&self) -> f64 {
        if self.overtaken() == 0 {
            return 0.0;
        }
        let served = self.samples.newest_first().filter(|sample| *sample != Sample::FAILURE);
        let explained = served.max().unwrap_or_default().time();
        let waited = self.interval.mul_f64(self.overtaken() as f64).saturating_sub(explained);
        waited.div_duration_f64(LONG_POLL_TIME).min(0.5)
    }

    /// Returns whether the instance gets a request despite its backlog, which may consist of long
    /// polls. `usual` is the response time of another instance.
    pub(super) fn take_backlog_request(&mut self, usual: Duration, now: Instant) -> bool {
        let factor = BACKLOG_WAIT_GROWTH.saturating_pow(self.backlog_requests + 1);
        let is_due = now >= self.last_request.at + usual.saturating_mul(factor).min(MAX_PAUSE);
        self.backlog_requests += u32::from(is_due);
        is_due
    }

    pub(super) fn is_avoided(&self) -> bool {
        self.avoidance.is_some()
    }

    /// Returns the review that is due at this turn, if any. Overdue requests count with the time that
    /// they have waited, because a hung instance may never give a sample.
    pub(super) fn take_review(&mut self, now: Instant, rng: &mut impl Rng) -> Option<Review> {
        let overdue = overdue(&self.unanswered, now);
        let overdue_count = overdue.clone().count();
        let (bad, is_overdue, is_of_trial) = match &mut self.avoidance {
            None if overdue_count > 1 => (overdue.clone().last()?, true, false),
            None if self.unreviewed.1 < MIN_SLOW_TIME => return None,
            None => (mem::take(&mut self.unreviewed).0, false, false),
            Some(avoidance) => {
                let is_overdue = overdue_count > 0 && overdue_count == self.unanswered.len();
                let is_of_trial = avoidance.trial == Trial::Answered
                    || avoidance.trial == Trial::Waiting && is_overdue;
                if is_of_trial {
                    avoidance.trial = Trial::Reviewed;
                } else if !rng.random_ratio(1, TURNS_PER_REVIEW) {
                    return None;
                }
                let least = Sample::after(if is_overdue { OVERDUE_TIME } else { Duration::ZERO });
                (avoidance.bad.max(least), is_overdue, is_of_trial)
            }
        };
        let mut samples = self.samples;
        overdue.filter(|_| is_overdue).for_each(|sample| samples.push(sample.max(bad)));
        Some(Review { samples, bad, is_overdue, is_of_trial })
    }

    /// Starts, continues or ends the avoidance. Returns whether a trial has now shown that the
    /// problem lasts.
    pub(super) fn conclude(&mut self, review: &Review, result: Comparison, now: Instant) -> bool {
        let Some(avoidance) = &mut self.avoidance else {
            let by_rate = FALSE_ALARM_INTERVAL.div_duration_f64(self.interval);
            if result.evidence >= by_rate.clamp(MIN_EVIDENCE, MAX_EVIDENCE) {
                self.samples = review.samples;
                self.avoid(review.bad, now);
            }
            return false;
        };
        if result.evidence < RETURN_EVIDENCE {
            // Older samples would turn the next slow request into a relapse.
            if review.is_of_trial {
                self.samples = Samples::default();
                self.samples.push(review.bad);
            }
            self.previous = Some((avoidance.pause, self.samples.count()));
            self.decide(None);
            return false;
        }
        if result.usual_share >= COMMON_SHARE {
            avoidance.next_trial = avoidance.next_trial.min(self.last_request.at + SHORT_PAUSE);
        }
        review.is_of_trial && avoidance.pause > SHORT_PAUSE
    }

    fn avoid(&mut self, bad: Sample, now: Instant) {
        let first = (self.interval * PAUSE_TURNS).clamp(MIN_PAUSE, MAX_FIRST_PAUSE);
        let relapse =
            self.previous.filter(|(_, count)| self.samples.count() < count + RELAPSE_SAMPLES);
        let pause = relapse.map_or(first, |(pause, _)| pause);
        self.decide(Some(Avoidance {
            bad,
            trial: Trial::Reviewed,
            pause,
            next_trial: now + pause,
        }));
    }

    fn decide(&mut self, avoidance: Option<Avoidance>) {
        (self.avoidance, self.last_decided) = (avoidance, self.last_request.number);
        self.unanswered.clear();
    }

    /// Returns whether an avoided instance gets a trial request. The jitter keeps callers from
    /// returning to it together.
    pub(super) fn take_trial(&mut self, now: Instant, rng: &mut impl Rng) -> bool {
        let due = self.avoidance.as_mut().filter(|avoidance| avoidance.next_trial <= now);
        let Some(avoidance) = due else { return false };
        let is_costly = avoidance.bad.time() >= COSTLY_TIME;
        let grown = avoidance.pause * if is_costly { COSTLY_PAUSE_GROWTH } else { PAUSE_GROWTH };
        avoidance.pause = grown.max(self.interval * PAUSE_TURNS).min(MAX_PAUSE);
        avoidance.trial = Trial::Waiting;
        avoidance.next_trial = now + avoidance.pause.mul_f64(rng.random_range(0.9..1.1));
        true
    }
}

/// Returns the waits of the overdue requests among `starts`, from the longest.
fn overdue(starts: &[Instant], now: Instant) -> impl Iterator<Item = Sample> + Clone {
    let waits = starts.iter().map(move |start| now.duration_since(*start));
    waits.take_while(|wait| *wait >= OVERDUE_TIME).map(Sample::after)
}
