//! Decides whether a Gateway gets a PodDisruptionBudget. Performs no I/O.

use std::sync::Arc;

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::{
    ResourceExt as _,
    core::{Selector, SelectorExt as _},
};

use super::{
    desired::Workload,
    drift::Applied,
    objects::{Objects, owning_gateway},
    writes::Job,
};

/// Returns the due write. `budgets` are all budgets in the Gateway's namespace.
pub(super) fn budget_job(
    workload: &Workload,
    objects: &Objects,
    budgets: &[Arc<PodDisruptionBudget>],
    applied: &Applied,
) -> Option<Job> {
    let deployment = objects.deployment.as_deref()?;
    let spec = deployment.spec.as_ref()?;
    let labels = spec.template.metadata.as_ref()?.labels.as_ref()?;
    let name = workload.budget["metadata"]["name"].as_str()?;
    let existing = budgets.iter().find(|it| it.name_any() == name).cloned();
    if existing
        .as_ref()
        .is_some_and(|it| owning_gateway(&it.metadata) != owning_gateway(&deployment.metadata))
    {
        return None;
    }
    // Kubernetes never evicts a pod that has two budgets.
    let others = budgets.iter().filter(|it| it.name_any() != name);
    let mut selectors =
        others.filter_map(|it| Selector::try_from(it.spec.as_ref()?.selector.clone()?).ok());
    if spec.replicas? < 2 || selectors.any(|it| it.matches(labels)) {
        return Some(Job::Delete(Objects { budget: Some(existing?), ..Objects::default() }));
    }
    let is_outdated = applied.is_outdated(&workload.budget, existing.as_deref());
    is_outdated.then(|| Job::ApplyBudget {
        name: name.to_owned(),
        desired: workload.budget.clone(),
        existing,
    })
}
