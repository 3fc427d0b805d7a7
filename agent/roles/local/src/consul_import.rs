//! Converts the services, checks and TTL results in a Consul agent's data directory to this agent's
//! own files. Consul's files are only read.
//!
//! Consul stores every check in its own file, so each one becomes a standalone check. The converted
//! files are restored like any others, which applies the rules for script checks at every start.

mod formats;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
};

use lictor_api::{CheckId, ServiceId, types::agent::ServiceDefinition};
use lictor_config::RuntimeConfig;

use crate::{
    check_states::{self, CheckState},
    error::PersistError,
    persist::{FileOperation, PersistedCheck, RegistrationFiles, io_error},
    registration::CheckPolicy,
    sidecar::sidecar_id,
    state::Registration,
};
use formats::ImportedService;

/// Maximum size of one of Consul's files.
const MAX_FILE_BYTES: u64 = 4 << 20;
/// Length of the file names that Consul 1.10 and earlier use, which are MD5 sums.
const MD5_NAME_LENGTH: usize = 32;

/// The outcome of [`import_registrations`].
#[derive(Debug, Default)]
pub struct ImportReport {
    pub services: usize,
    pub checks: usize,
    /// Files that have no effect, each with the reason. A reason never contains a token.
    pub unused: Vec<(PathBuf, String)>,
}

/// Returns whether the directory has a service or check in Consul's format.
pub fn has_consul_registrations(data_dir: &Path) -> bool {
    let has_file = |name: &str, is_consuls: fn(&[u8]) -> bool| {
        let paths = list_files(&data_dir.join(name)).unwrap_or_default();
        paths
            .iter()
            .any(|path| read_file(path).is_ok_and(|read| read.is_ok_and(|it| is_consuls(&it))))
    };
    has_file("services", formats::is_service_file) || has_file("checks", formats::is_check_file)
}

/// Converts the registrations in `consul_dir` and writes them to `target_dir`.
///
/// # Errors
/// Fails on any I/O error, because skipping such a file would lose a valid registration. Files with
/// unusable content are listed in the report instead.
pub fn import_registrations(
    consul_dir: &Path,
    target_dir: &Path,
    config: &RuntimeConfig,
) -> Result<ImportReport, PersistError> {
    // Script checks are converted even if they are disabled, so that enabling them later works.
    let policy = CheckPolicy {
        local_scripts: true,
        remote_scripts: true,
        max_output_bytes: config.check_output.max_bytes,
        is_ipv6_node: config.advertise_addr.is_ipv6(),
    };
    let mut report = ImportReport::default();
    let services = report.read_services(&consul_dir.join("services"), policy)?;
    let mut known = configured_service_ids(config);
    known.extend(services.keys().cloned());
    let checks = report.read_checks(&consul_dir.join("checks"), policy, &known, config)?;
    let results = report.read_results(&consul_dir.join("checks/state"))?;
    (report.services, report.checks) = (services.len(), checks.len());

    let services = attach_sidecars(services).map(|it| FileOperation::StoreService(Box::new(it)));
    let checks = checks.into_values().map(|it| FileOperation::StoreCheck(Box::new(it)));
    RegistrationFiles::open(target_dir)?.commit(services.chain(checks).collect())?;
    check_states::save_imported(target_dir, results)
        .map_err(io_error("writing check results to", target_dir))?;
    Ok(report)
}

impl ImportReport {
    fn read_services(
        &mut self,
        directory: &Path,
        policy: CheckPolicy,
    ) -> Result<BTreeMap<ServiceId, ImportedService>, PersistError> {
        let mut services = BTreeMap::new();
        for (path, mut service) in
            self.decode_files(directory, |it| formats::service(it, policy))?
        {
            // Old versions do not record whether a proxy came from `sidecar_service`.
            service.is_sidecar |= path.file_name().is_some_and(|it| it.len() == MD5_NAME_LENGTH);
            let id = service.definition.id.clone();
            if services.contains_key(&id) {
                self.unused.push((path, format!("another file defines the service {id:?}")));
                continue;
            }
            services.insert(id, service);
        }
        Ok(services)
    }

    fn read_checks(
        &mut self,
        directory: &Path,
        policy: CheckPolicy,
        services: &BTreeSet<ServiceId>,
        config: &RuntimeConfig,
    ) -> Result<BTreeMap<CheckId, PersistedCheck>, PersistError> {
        let mut checks = BTreeMap::new();
        for (path, persisted) in self.decode_files(directory, |it| formats::check(it, policy))? {
            let (id, service) = (persisted.check.id.clone(), &persisted.check.service_id);
            if !service.is_empty() && !services.contains(service) {
                let reason = format!("the service {service:?} of check {id:?} is not registered");
                self.unused.push((path, reason));
                continue;
            }
            if checks.contains_key(&id) {
                self.unused.push((path, format!("another file defines the check {id:?}")));
                continue;
            }
            if !persisted.check.args.is_empty() && !config.enable_remote_script_checks {
                let reason = format!("the script check {id:?} needs enable_script_checks to run");
                self.unused.push((path, reason));
            }
            checks.insert(id, persisted);
        }
        Ok(checks)
    }

    fn read_results(
        &mut self,
        directory: &Path,
    ) -> Result<BTreeMap<CheckId, CheckState>, PersistError> {
        let results = self.decode_files(directory, formats::ttl_result)?;
        Ok(results.into_iter().map(|(_, result)| result).collect())
    }

    /// Decodes each file in a directory, and records the files that cannot be decoded.
    fn decode_files<T>(
        &mut self,
        directory: &Path,
        decode: impl Fn(&[u8]) -> Result<T, String>,
    ) -> Result<Vec<(PathBuf, T)>, PersistError> {
        let mut decoded = Vec::new();
        for path in list_files(directory).map_err(io_error("listing", directory))? {
            let content = read_file(&path).map_err(io_error("reading", &path))?;
            match content.and_then(|bytes| decode(&bytes)) {
                Ok(value) => decoded.push((path, value)),
                Err(reason) => self.unused.push((path, reason)),
            }
        }
        Ok(decoded)
    }
}

/// Lists a directory's entries in name order, without subdirectories. A missing directory is empty.
fn list_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| !path.is_dir());
    paths.sort();
    Ok(paths)
}

/// Returns a file's content, or the reason why the file cannot be a registration.
fn read_file(path: &Path) -> io::Result<Result<Vec<u8>, String>> {
    // Consul ignores these too. The service in such a file may have been deregistered long ago.
    if path.extension().is_some_and(|extension| extension == "tmp") {
        return Ok(Err("it is a temporary file from an interrupted write".to_owned()));
    }
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > MAX_FILE_BYTES {
        return Ok(Err(format!("it is not a regular file of at most {MAX_FILE_BYTES} bytes")));
    }
    fs::read(path).map(Ok)
}

/// Returns the IDs of the services and sidecars that the configuration defines.
fn configured_service_ids(config: &RuntimeConfig) -> BTreeSet<ServiceId> {
    let mut ids = BTreeSet::new();
    for service in &config.services {
        let id = ServiceId::from(if service.id.is_empty() { &*service.name } else { &*service.id });
        if service.connect.as_ref().is_some_and(|connect| connect.sidecar_service.is_some()) {
            ids.insert(sidecar_id(&id));
        }
        ids.insert(id);
    }
    ids
}

/// Pairs each service with its sidecar, so that deregistering the service removes both.
fn attach_sidecars(
    mut services: BTreeMap<ServiceId, ImportedService>,
) -> impl Iterator<Item = Registration> {
    // A service's ID is a prefix of its sidecar's ID, so the service comes first.
    std::iter::from_fn(move || {
        let (id, service) = services.pop_first()?;
        let proxy_id = sidecar_id(&id);
        let is_attached = services
            .get(&proxy_id)
            .is_some_and(|proxy| proxy.is_sidecar && is_proxy_for(&proxy.definition, &id));
        let sidecar = if is_attached { services.remove(&proxy_id) } else { None };
        Some(Registration { service: service.definition, sidecar: sidecar.map(|it| it.definition) })
    })
}

fn is_proxy_for(definition: &ServiceDefinition, service: &ServiceId) -> bool {
    definition.proxy.as_ref().is_some_and(|proxy| proxy.is_sidecar_of(service, None))
}
