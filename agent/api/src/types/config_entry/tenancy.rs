//! The `Namespace` and `Partition` of routing targets.
//!
//! Their only value is `default`, which has no effect. It is stored because Terraform would
//! otherwise plan a change after every write.

use super::{ConfigEntry, kinds::Type};

pub(super) const TENANCY: Type = Type::OneOf(&["default"], "{at} must be default");

impl ConfigEntry {
    /// Returns `None` if no target has a namespace or partition.
    pub fn without_tenancy(&self) -> Option<Self> {
        let is_routing = matches!(
            self,
            Self::ServiceRouter(_) | Self::ServiceSplitter(_) | Self::ServiceResolver(_)
        );
        let (mut entry, mut fields) = (is_routing.then(|| self.clone())?, Vec::new());
        match &mut entry {
            Self::ServiceRouter(router) => {
                let targets = router.routes.iter_mut().flat_map(|it| &mut it.destination);
                fields.extend(targets.flat_map(|it| [&mut it.namespace, &mut it.partition]));
            }
            Self::ServiceSplitter(splitter) => {
                fields.extend(
                    splitter
                        .splits
                        .iter_mut()
                        .flat_map(|it| [&mut it.namespace, &mut it.partition]),
                );
            }
            Self::ServiceResolver(resolver) => {
                fields.extend(
                    resolver
                        .redirect
                        .iter_mut()
                        .flat_map(|it| [&mut it.namespace, &mut it.partition]),
                );
                for failover in resolver.failover.values_mut() {
                    fields.push(&mut failover.namespace);
                    fields.extend(
                        failover
                            .targets
                            .iter_mut()
                            .flat_map(|it| [&mut it.namespace, &mut it.partition]),
                    );
                }
            }
            _ => {}
        }
        fields.into_iter().for_each(String::clear);
        (entry != *self).then_some(entry)
    }
}
