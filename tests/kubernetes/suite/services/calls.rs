//! Makes calls from pods and checks which pods and ports respond.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic, thread,
};

use crate::kubectl::{Cluster, eventually};

/// The placeholder that is recorded as the response of a failed call.
pub(super) const FAILURE: &str = "failed";
/// Number of calls to each target URL. With this many calls, a random choice between two pods picks
/// only one of them once in 500,000 samples.
const CALLS_PER_TARGET: u32 = 20;

/// Repeated calls from one pod, and their expected responses.
pub(super) struct Case {
    pub(super) what: &'static str,
    pub(super) caller: &'static str,
    /// Shell words that expand to URLs without a scheme. `$blue`, `$green`, `$grey`, `$red` and
    /// `$bare` are the addresses of those pods in the caller's namespace.
    pub(super) targets: &'static str,
    pub(super) expected: Expected,
}

/// The responses to the calls of a case. A response has the form `POD:PORT`.
#[derive(Debug, Clone, Copy)]
pub(super) enum Expected {
    /// Each of these responses occurs, and no other.
    All(&'static [&'static str]),
    /// All calls get the same response, which is one of these.
    OneOf(&'static [&'static str]),
    /// Every call fails.
    Failure,
}

/// The distinct responses of each case, by the index of the case.
type ResponsesByCase = BTreeMap<usize, BTreeSet<String>>;

/// Returns a case whose caller is the pod `buyer` on node1.
pub(super) const fn case(what: &'static str, targets: &'static str, expected: Expected) -> Case {
    Case { what, caller: "buyer", targets, expected }
}

/// `in_url` puts IPv6 addresses in brackets, which must not expand as file patterns.
const PRELUDE: &str =
    "set -f; in_url() { for ip; do case $ip in *:*) echo [$ip] ;; *) echo $ip ;; esac; done; }";

impl Case {
    pub(super) const fn called_by(self, caller: &'static str) -> Self {
        Self { caller, ..self }
    }

    /// Returns a shell command that prints `index` and the response of each call.
    fn shell_command(&self, index: usize) -> String {
        // Kubernetes drops some packets instead of rejecting them. Calls that must fail therefore
        // have a short timeout, and all wait for it at the same time.
        let must_fail = matches!(self.expected, Expected::Failure);
        let (seconds, separator) = if must_fail { (2, "&") } else { (5, ";") };
        let targets = self.targets;
        format!(
            "for target in {targets}; do for i in $(seq {CALLS_PER_TARGET}); do \
             response=$(timeout {seconds} wget -qO- http://$target 2>/dev/null) || \
             {{ echo {index} {FAILURE}; break; }}; echo {index} $response; done {separator} done\n"
        )
    }
}

impl Expected {
    /// Returns whether `found` has no wrong response. Expected responses may be missing.
    fn allows_responses(self, found: &BTreeSet<String>) -> bool {
        let (allowed, limit) = match self {
            Self::All(all) => (all, all.len()),
            Self::OneOf(any) => (any, 1),
            Self::Failure => return found.iter().eq([FAILURE]),
        };
        (1..=limit).contains(&found.len())
            && found.iter().all(|one| allowed.contains(&one.as_str()))
    }

    fn is_satisfied_by(self, found: &BTreeSet<String>) -> bool {
        self.allows_responses(found) && !matches!(self, Self::All(all) if found.len() < all.len())
    }
}

/// Waits until every case has its expected responses in each of the namespaces. Then repeats the
/// calls without a retry, so that an intermittent error cannot pass as a delayed update.
pub(super) fn assert_expected_responses(cluster: &Cluster, namespaces: &[&str], cases: &[Case]) {
    eventually("the expected pods and ports respond", 60, || {
        check_responses_in_namespaces(cluster, namespaces, cases, Expected::is_satisfied_by)
    });
    check_responses_in_namespaces(cluster, namespaces, cases, Expected::allows_responses)
        .unwrap_or_else(|error| panic!("the responses changed: {error}"));
}

/// Makes the calls of `cases` in all namespaces concurrently, and checks the responses. The error
/// shows their responses side by side.
fn check_responses_in_namespaces(
    cluster: &Cluster,
    namespaces: &[&str],
    cases: &[Case],
    is_correct: fn(Expected, &BTreeSet<String>) -> bool,
) -> Result<(), String> {
    let samples: Vec<ResponsesByCase> = thread::scope(|scope| {
        let mut threads = Vec::new();
        for namespace in namespaces {
            threads.push(scope.spawn(move || collect_responses(cluster, namespace, cases)));
        }
        let results = threads.into_iter().map(|thread| thread.join());
        results
            .map(|result| result.unwrap_or_else(|cause| panic::resume_unwind(cause)))
            .collect::<Result<_, String>>()
    })?;
    let none = BTreeSet::new();
    let mut report = Vec::new();
    for (index, Case { what, caller, targets, expected }) in cases.iter().enumerate() {
        let found: Vec<_> = samples.iter().map(|one| one.get(&index).unwrap_or(&none)).collect();
        if !found.iter().all(|responses| is_correct(*expected, responses)) {
            report.push(format!("\n{what}: {caller} calls {targets}\n  expected: {expected:?}"));
            let rows = namespaces.iter().zip(found);
            report.extend(rows.map(|(namespace, found)| format!("\n  {namespace}: {found:?}")));
        }
    }
    if report.is_empty() { Ok(()) } else { Err(report.concat()) }
}

/// Makes the calls of all cases, with one `kubectl exec` for each caller.
fn collect_responses(
    cluster: &Cluster,
    namespace: &str,
    cases: &[Case],
) -> Result<ResponsesByCase, String> {
    let assignments = "jsonpath={range .items[*]}{.metadata.name}=$(in_url {.status.podIP});{end}";
    let pods = ["get", "pods", "blue", "green", "grey", "red", "bare", "-o", assignments];
    let variables = cluster.try_kubectl(&[&["-n", namespace], &pods[..]].concat())?;
    let mut scripts: BTreeMap<&str, String> = BTreeMap::new();
    for (index, case) in cases.iter().enumerate() {
        scripts.entry(case.caller).or_default().push_str(&case.shell_command(index));
    }
    let mut sample = ResponsesByCase::new();
    for (caller, script) in scripts {
        let output =
            cluster.exec(namespace, caller, &format!("{PRELUDE}\n{variables}\n{script}wait"))?;
        for line in output.lines() {
            let (index, response) = line.split_once(' ').unwrap_or((line, ""));
            let index = index.parse().map_err(|_| format!("unexpected output: {line}"))?;
            sample.entry(index).or_default().insert(response.to_owned());
        }
    }
    Ok(sample)
}
