//! The listeners of a Kubernetes Gateway that share a TLS port.

use lictor_api::mesh::v1::{self, listener_section::Mode};

use super::hosts::{HostMap, HostPattern};
use crate::error::InvalidRule;

/// A compiled list of [`v1::ListenerSection`]s.
#[derive(Debug, Clone, Default)]
pub struct Sections {
    by_host: HostMap<Section>,
    count: usize,
    has_https: bool,
    has_tls_routes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Section {
    position: usize,
    mode: Mode,
}

impl Sections {
    /// # Errors
    /// A host is invalid, or a mode is unknown.
    pub fn compile(messages: &[v1::ListenerSection]) -> Result<Self, InvalidRule> {
        let mut sections = Self { count: messages.len(), ..Self::default() };
        for (position, message) in messages.iter().enumerate() {
            let mode = Mode::try_from(message.mode).map_err(|_| {
                InvalidRule(format!("the host {:?} needs a newer gateway", message.host))
            })?;
            sections.by_host.insert(HostPattern::parse(&message.host)?, Section { position, mode });
            sections.has_https |= mode == Mode::Https;
            sections.has_tls_routes |= mode != Mode::Https;
        }
        Ok(sections)
    }

    /// Returns whether the server name decides how a connection is served.
    pub fn has_tls_routes(&self) -> bool {
        self.has_tls_routes
    }

    /// Returns whether the port serves any HTTP requests.
    pub fn serves_http(&self) -> bool {
        self.has_https || self.count == 0
    }

    /// Returns the mode for a server name or for a host pattern. HTTPS takes the names without a
    /// section, because its routes depend only on the `host` header.
    pub fn mode(&self, name: &str) -> Option<Mode> {
        let own = self.by_host.find(name).map(|section| section.mode);
        own.or(self.serves_http().then_some(Mode::Https))
    }

    /// Returns whether a request for `host` needs another connection than one with `server_name`.
    pub fn is_misdirected(&self, server_name: Option<&str>, host: &str) -> bool {
        if self.count < 2 && !self.has_tls_routes {
            return false;
        }
        let Some(wanted) = self.by_host.find(host) else { return false };
        let other = server_name.filter(|name| *name != host);
        wanted.mode != Mode::Https
            || other.and_then(|name| self.by_host.find(name)).is_some_and(|it| it != wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compile(sections: &[(&str, Mode)]) -> Sections {
        let message = |(host, mode): &(&str, Mode)| v1::ListenerSection {
            host: (*host).to_owned(),
            mode: (*mode).into(),
        };
        Sections::compile(&Vec::from_iter(sections.iter().map(message))).unwrap()
    }

    #[test]
    fn request_is_misdirected_only_between_listeners() {
        let sections = compile(&[
            ("*.test", Mode::Https),
            ("admin.test", Mode::Https),
            ("db.test", Mode::Passthrough),
        ]);
        for (server_name, host, expected) in [
            (Some("a.test"), "b.test:443", false),
            (Some("admin.test"), "ADMIN.test.", false),
            (Some("a.test"), "admin.test", true),
            (Some("admin.test"), "a.test", true),
            (Some("admin.test"), "unknown.example", false),
            (Some("balancer.example"), "admin.test", false),
            (None, "admin.test", false),
            (None, "db.test", true),
            (Some("db.test"), "db.test", true),
        ] {
            assert_eq!(
                sections.is_misdirected(server_name, host),
                expected,
                "{server_name:?} {host}"
            );
        }
    }

    #[test]
    fn unknown_names_need_an_https_listener() {
        let only_tls = compile(&[("db.test", Mode::Terminate)]);
        assert_eq!(
            ["db.test", "x", ""].map(|it| only_tls.mode(it)),
            [Some(Mode::Terminate), None, None]
        );
        let mixed = compile(&[("db.test", Mode::Terminate), ("web.test", Mode::Https)]);
        assert_eq!(mixed.mode("x"), Some(Mode::Https));
        let newer = v1::ListenerSection { host: "*".to_owned(), mode: 9 };
        assert!(Sections::compile(&[newer]).is_err());
    }
}
