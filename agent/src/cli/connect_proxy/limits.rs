//! Flags that limit the memory and the connections of a proxy.

use lictor_sidecar::config::Limits;

#[derive(Debug, clap::Args)]
pub(crate) struct LimitFlags {
    /// Memory limit in MiB, including socket buffers; the control group's limit or the machine's
    /// memory by default
    #[arg(long, value_parser = clap::value_parser!(u32).range(16..=1 << 24))]
    memory_mib: Option<u32>,
    /// Maximum number of inbound connections, and of connections to each upstream; 10000 by default
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1 << 24))]
    max_connections: Option<u32>,
}

impl LimitFlags {
    pub(crate) fn is_any_set(&self) -> bool {
        self.memory_mib.is_some() || self.max_connections.is_some()
    }

    /// Returns the memory limit of the process in bytes, or 0 if it is unknown.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let detect = lictor_runtime::memory::memory_bytes;
        self.memory_mib.map_or_else(detect, |mib| u64::from(mib) << 20)
    }

    pub(crate) fn limits(&self) -> Limits {
        let defaults = Limits::default();
        let given = self.max_connections.map(|count| count as usize);
        Limits { max_connections: given.unwrap_or(defaults.max_connections), ..defaults }
    }
}

#[cfg(test)]
mod tests {
    use lictor_cli::go_flags::parse;

    use super::*;

    #[test]
    fn flags_set_the_limits() {
        let flags: LimitFlags = parse(&["-memory-mib=64", "-max-connections=500"]).unwrap();
        assert_eq!((flags.memory_bytes(), flags.limits().max_connections), (64 << 20, 500));
        assert_eq!(parse::<LimitFlags>(&[]).unwrap().limits().max_connections, 10_000);
        assert!(parse::<LimitFlags>(&["-max-connections=0"]).is_err());
    }
}
