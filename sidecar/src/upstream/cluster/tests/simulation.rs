//! Simulates callers with random arrivals, each with its own balancer, on a fake clock.

use rand::RngExt as _;

use super::*;

pub(super) const USUAL: Duration = Duration::from_millis(100);

/// A request, as its instance sees it.
#[derive(Clone, Copy)]
pub(super) struct Arrival {
    pub(super) port: u16,
    /// Seconds since the start of the run.
    pub(super) time: f64,
    pub(super) number: usize,
    /// A uniform random number below 1.
    pub(super) chance: f64,
}

/// The response time, and the reply. Without a reply, the caller gives up after that time.
pub(super) type Answer = (Duration, Option<Reply>);

pub(super) fn served(time: Duration) -> Answer {
    (time, Some(Reply::Served))
}

pub(super) const FAILED: Answer = (MILLISECOND, Some(Reply::ServerError));

pub(super) struct Simulation {
    pub(super) callers: Vec<TestCluster>,
    /// Requests per second, of all callers together.
    rate: f64,
    rng: StdRng,
    now: Instant,
    running: BTreeMap<(Instant, usize), (usize, Attempt, Option<Reply>)>,
    count: usize,
}

pub(super) struct Calls(pub(super) Vec<(Arrival, Answer)>);

impl Simulation {
    pub(super) fn new(callers: u64, weights: &[u32], rate: f64, seed: u64) -> Self {
        let endpoints = Vec::from_iter((1..).zip(weights.iter().copied()));
        let callers = Vec::from_iter((0..callers).map(|number| {
            let mut caller = TestCluster::new(&endpoints);
            caller.rng = StdRng::seed_from_u64(1000 * seed + number + 1);
            caller.selection.kind = CallKind::Request;
            caller
        }));
        let (rng, running) = (StdRng::seed_from_u64(1000 * seed), BTreeMap::new());
        Self { callers, rate, rng, now: Instant::now(), running, count: 0 }
    }

    /// Starts with 20 seconds in which all instances are good.
    pub(super) fn warmed(mut self) -> Self {
        self.run(20, |_| served(USUAL));
        self
    }

    pub(super) fn change_target(&mut self, change: impl Fn(&mut Target)) {
        for caller in &mut self.callers {
            caller.now = self.now;
            caller.change_target(&change);
        }
    }

    /// Moves all but the first `local` instances to another locality.
    pub(super) fn with_locality(mut self, local: usize) -> Self {
        self.change_target(|target| {
            target.backup_endpoints = target.endpoints.split_off(local);
            target.active_target = Some(whole_service("web", None));
        });
        self
    }

    /// Each response time varies by 10%.
    pub(super) fn run(&mut self, seconds: u32, mut answer: impl FnMut(Arrival) -> Answer) -> Calls {
        let (start, mut calls) = (self.now, Vec::new());
        loop {
            self.now += Duration::from_secs_f64(-(1.0 - self.rng.random::<f64>()).ln() / self.rate);
            self.finish_due_requests();
            let time = (self.now - start).as_secs_f64();
            if time >= seconds.into() {
                return Calls(calls);
            }
            let position = self.rng.random_range(0..self.callers.len());
            let TestCluster { cluster, selection, rng, .. } = &mut self.callers[position];
            let mut attempt = cluster.pick(&[], *selection, Scope::All, self.now, rng).unwrap();
            attempt.send_request(self.now);
            self.count += 1;
            let (port, chance) = (attempt.instance.port, self.rng.random());
            let arrival = Arrival { port, time, number: self.count, chance };
            let (duration, reply) = answer(arrival);
            let duration = duration.mul_f64(self.rng.random_range(0.9..1.1));
            self.running.insert((self.now + duration, self.count), (position, attempt, reply));
            calls.push((arrival, (duration, reply)));
        }
    }

    fn finish_due_requests(&mut self) {
        while let Some(due) = self.running.first_entry().filter(|first| first.key().0 <= self.now) {
            let ((end, _), (position, mut attempt, reply)) = due.remove_entry();
            let TestCluster { cluster, rng, .. } = &mut self.callers[position];
            match reply {
                Some(reply) => _ = cluster.record_response(&mut attempt, reply, end, rng),
                None => attempt.end_wait(None, end),
            }
        }
    }
}

impl Calls {
    pub(super) fn count(&self, port: u16) -> usize {
        self.0.iter().filter(|(arrival, _)| arrival.port == port).count()
    }

    pub(super) fn share(&self, port: u16) -> f64 {
        self.count(port) as f64 / self.0.len() as f64
    }

    pub(super) fn p99(&self) -> Duration {
        let mut times = Vec::from_iter(self.0.iter().map(|(_, (time, _))| *time));
        times.sort();
        times[times.len() * 99 / 100]
    }

    /// Asserts that each instance has the share of its weight, within 10%.
    #[track_caller]
    pub(super) fn assert_shares(&self, weights: &[u32], case: &str) {
        let total = f64::from(weights.iter().sum::<u32>());
        let ratio = |(port, weight): (u16, &u32)| self.share(port) * total / f64::from(*weight);
        let ratios = Vec::from_iter((1..).zip(weights).map(ratio));
        assert!(ratios.iter().all(|ratio| (0.9..1.1).contains(ratio)), "{case}: {ratios:.2?}");
    }
}
