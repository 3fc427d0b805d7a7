//! Decides whether the responses of an instance are worse than those of the other instances.
//!
//! One slow or failed response proves little, because long polls and broken routes reach every
//! instance. It therefore counts by how rare such a response is at the others. The product of these
//! factors is a likelihood ratio, as in a CUSUM test. See docs/development/internals/balancing.md.

use std::time::Duration;

use super::samples::{Sample, Samples};

/// An instance's own response resembles the bad one from this percentage of its time.
const OWN_PERCENT: u32 = 80;
/// The same for another instance. The difference is the margin for unequal machines.
const OTHERS_PERCENT: u32 = 40;
/// The number of samples that show the present state of an instance.
pub(super) const LATEST: usize = 4;
/// The estimate of a share starts with one bad response among this many.
const PRIOR_SAMPLES: u32 = 12;
/// A request that waits this long may be a long poll, or may hang.
pub(super) const OVERDUE_TIME: Duration = Duration::from_secs(1);
/// Slow responses count once they add up to this time, so that scheduling delays do not.
pub(super) const MIN_SLOW_TIME: Duration = Duration::from_millis(200);

/// The samples of the instances that could take over.
#[derive(Debug, Default)]
pub(super) struct Others {
    pub(super) samples: Vec<Samples>,
    /// Whether an instance has no recent sample.
    pub(super) has_unknown: bool,
    /// The highest share of long polls at an instance. They leave no samples.
    pub(super) long_poll_share: f64,
}

/// How an instance compares with the others, for responses that are as bad as a given one.
#[derive(Debug, Clone, Copy)]
pub(super) struct Comparison {
    /// The share of such responses at the other instances, overall or lately, whichever is higher.
    pub(super) usual_share: f64,
    /// How much likelier the instance's samples are if it is worse than the others.
    pub(super) evidence: f64,
}

impl Comparison {
    /// The result if no other instance is better.
    pub(super) const ALIKE: Self = Self { usual_share: 1.0, evidence: 0.0 };
}

impl Others {
    pub(super) fn compare(mut self, own: &Samples, bad: Sample) -> Comparison {
        let is_as_bad = |sample: &Sample| *sample >= bad.percent(OTHERS_PERCENT);
        // Instances with the same problem must not hide each other.
        self.samples.retain(|other| !other.newest_first().take(LATEST).all(|of| is_as_bad(&of)));
        // An unknown instance is probably as good as this one was.
        let was_better = || {
            let mut oldest = own.newest_first().rev().take(LATEST);
            own.count() > 2 * LATEST && !oldest.any(|sample| is_as_bad(&sample))
        };
        let is_promising = self.has_unknown && (bad == Sample::FAILURE || was_better());
        if self.samples.is_empty() && !is_promising {
            return Comparison::ALIKE;
        }
        // The numbers of bad samples and of all samples, up to each age.
        let (mut counts, mut total) = (Vec::<(u32, u32)>::new(), (0, 0));
        let mut rings = Vec::from_iter(self.samples.iter().map(Samples::newest_first));
        loop {
            for sample in rings.iter_mut().filter_map(Iterator::next) {
                total = (total.0 + u32::from(is_as_bad(&sample)), total.1 + 1);
            }
            if counts.last().unwrap_or(&(0, 0)) == &total {
                break;
            }
            counts.push(total);
        }
        let is_overdue = bad != Sample::FAILURE && bad.time() >= OVERDUE_TIME;
        let long_poll_share = if is_overdue { self.long_poll_share } else { 0.0 };
        let overall_share = share(total).max(long_poll_share);
        // A problem that has just begun at all instances is rare only in the older samples.
        let share_within = |age: usize| {
            counts.get(age.max(LATEST - 1)).copied().map_or(0.0, share).max(overall_share)
        };
        let least_share = share((total.0 + 1, total.1 + PRIOR_SAMPLES));
        let evidence = strongest_evidence(own, bad, |age| share_within(age).max(least_share));
        Comparison { usual_share: share_within(0), evidence }
    }
}

fn share((bad, all): (u32, u32)) -> f64 {
    f64::from(bad) / f64::from(all.max(1))
}

/// Tries each sample as the start of the problem. `share_within` gives the share of bad responses
/// at the other instances since a sample of that age.
fn strongest_evidence(own: &Samples, bad: Sample, share_within: impl Fn(usize) -> f64) -> f64 {
    let (mut bad_count, mut good_count, mut lost) = (0, 0, Duration::ZERO);
    let mut strongest = 0.0_f64;
    for (age, sample) in own.newest_first().enumerate() {
        if sample < bad.percent(OWN_PERCENT) {
            good_count += 1;
            continue;
        }
        bad_count += 1;
        lost += sample.time();
        if lost >= MIN_SLOW_TIME {
            // The alternative is an instance with a bad response in every second call.
            let ratio = (0.5 / share_within(age)).powi(bad_count) * 0.5_f64.powi(good_count);
            strongest = strongest.max(ratio);
        }
    }
    strongest
}
