//! The namespaces from which a listener admits routes, or a Gateway admits ListenerSets.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt as _};

use crate::{objects::NamespaceFilter, problem::Problem};

pub(crate) enum Namespaces<'a> {
    None,
    All,
    Only(&'a str),
    Selected(Selector),
}

impl<'a> Namespaces<'a> {
    /// `field` is the parent of `spec`, and `own` is the namespace of its object. `default` stands
    /// for an absent `from`.
    pub(crate) fn parse(
        field: &str,
        spec: &NamespaceFilter,
        own: &'a str,
        default: &str,
    ) -> Result<Self, Problem> {
        match spec.from.as_deref().unwrap_or(default) {
            "None" if default == "None" => Ok(Self::None),
            "All" => Ok(Self::All),
            "Same" => Ok(Self::Only(own)),
            "Selector" => spec.selector.as_ref().and_then(parse_selector).map(Self::Selected).ok_or_else(|| {
                Problem::unsupported(format!(
                    "{field}.namespaces.selector is missing or invalid, and admits nothing: use In \
                     or NotIn with values, and Exists or DoesNotExist without"
                ))
            }),
            other => Err(Problem::keyword(&format!("{field}.namespaces.from"), other, "Same, All or Selector")),
        }
    }

    /// `labels` are those of the namespace, if they are known.
    pub(crate) fn contains(
        &self,
        namespace: &str,
        labels: Option<&BTreeMap<String, String>>,
    ) -> bool {
        match self {
            Self::None => false,
            Self::All => true,
            Self::Only(own) => namespace == *own,
            Self::Selected(selector) => labels.is_some_and(|it| selector.matches(it)),
        }
    }
}

fn parse_selector(selector: &LabelSelector) -> Option<Selector> {
    // kube accepts `NotIn` with an empty list, which would admit every namespace.
    let is_valid = selector.match_expressions.iter().flatten().all(|requirement| {
        let has_values = requirement.values.as_ref().is_some_and(|values| !values.is_empty());
        let needs_values = matches!(requirement.operator.as_str(), "In" | "NotIn");
        !requirement.key.is_empty() && has_values == needs_values
    });
    Selector::try_from(selector.clone()).ok().filter(|_| is_valid)
}
