//! Runs both programs while their inputs change, and compares their files after each step.
//!
//! `LICTOR_TEMPLATE_SEED` selects other steps, and `LICTOR_TEMPLATE_ROUNDS` sets the number of
//! rounds. A round changes each input once.

use std::{
    env, fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use harness::{Process, wait::pause};
use serde_json::json;
use tempfile::TempDir;

use super::{
    Servers,
    inputs::{Evidence, Inputs},
};

/// The names of the templates in `files/`.
const FILES: [&str; 8] =
    ["database", "firewall", "haproxy", "hosts", "nginx", "settings", "status", "tenants"];

const STEP_TIMEOUT: Duration = Duration::from_secs(30);

struct Program {
    process: Process,
    /// The length of the log before the current step.
    log_offset: usize,
    dir: TempDir,
}

impl Program {
    fn start(mut command: Command) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("compat/template/files");
        let templates = FILES.map(
            |file| json!({ "source": sources.join(format!("{file}.ctmpl")), "destination": file }),
        );
        // Secrets are polled. A deleted secret is retried until a later step writes it again.
        let retry = json!({ "attempts": 0, "backoff": "250ms", "max_backoff": "250ms" });
        let vault = json!({ "default_lease_duration": "1s", "retry": retry });
        let config = json!({ "template": templates, "vault": vault });
        fs::write(dir.path().join("config.json"), config.to_string()).unwrap();
        command.arg("-config=config.json").current_dir(dir.path());
        let process = Process::start(&mut command, &dir.path().join("log"));
        Self { process, log_offset: 0, dir }
    }

    fn read(&self, file: &str) -> Option<String> {
        fs::read_to_string(self.dir.path().join(file)).ok()
    }

    fn shows(&self, evidence: &Evidence) -> bool {
        match evidence {
            Evidence::Contains { file, revision } => {
                self.read(file).is_some_and(|text| text.contains(revision.as_str()))
            }
            Evidence::Lacks { file, revision } => {
                self.read(file).is_some_and(|text| !text.contains(revision.as_str()))
            }
            Evidence::Logged(text) => {
                self.process.log().get(self.log_offset..).is_some_and(|log| log.contains(*text))
            }
        }
    }
}

/// Describes all missing evidence and all unequal files.
fn differences(programs: &[Program; 2], evidence: &[Evidence]) -> Vec<String> {
    let mut found = Vec::new();
    // The evidence is checked first. Otherwise the comparison could read two outdated files.
    for (name, program) in ["consul-template", "lictor"].into_iter().zip(programs) {
        let missing = evidence.iter().filter(|evidence| !program.shows(evidence));
        found.extend(missing.map(|evidence| format!("{name} does not meet {evidence:?}")));
    }
    for file in FILES {
        let [expected, actual] = programs.each_ref().map(|program| program.read(file));
        if expected.is_none() || expected != actual {
            let [expected, actual] =
                [expected, actual].map(|text| text.unwrap_or_else(|| "(no file)".to_owned()));
            found.push(format!(
                "--- {file} from consul-template\n{expected}\n--- {file} from lictor\n{actual}"
            ));
        }
    }
    found
}

/// Waits until both programs have processed the last step and have written equal files.
fn wait_until_equal(programs: &[Program; 2], evidence: &[Evidence], seed: u64, steps: &[String]) {
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        let found = differences(programs, evidence);
        if found.is_empty() {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "LICTOR_TEMPLATE_SEED={seed} fails after these steps:\n{}\n\n{}",
            steps.join("\n"),
            found.join("\n")
        );
        pause(Duration::from_millis(10));
    }
}

fn setting(name: &str, default: u64) -> u64 {
    env::var(name).map_or(default, |text| {
        text.parse().unwrap_or_else(|_| panic!("{name} is '{text}'; use a whole number"))
    })
}

#[test]
#[ignore = "needs go, micromamba and downloads of consul-template and Vault"]
fn files_stay_equal_while_inputs_change() {
    let seed = setting("LICTOR_TEMPLATE_SEED", 1);
    let servers = Servers::start();
    let mut inputs = Inputs::create(&servers, seed);
    let mut programs = servers.commands().map(Program::start);
    wait_until_equal(&programs, &[], seed, &inputs.steps);
    for round in 0..setting("LICTOR_TEMPLATE_ROUNDS", 6) {
        // With any seed, the first three rounds change, remove and add inputs of every kind.
        let removal = match round {
            0 => 0.0,
            1 => 1.0,
            _ => 0.4,
        };
        for input in inputs.shuffled() {
            for program in &mut programs {
                program.log_offset = program.process.log().len();
            }
            let evidence = inputs.change(input, removal);
            wait_until_equal(&programs, &evidence, seed, &inputs.steps);
        }
    }
}
