//! Converts the `RequestMirror` filters of a rule and of its backends.

use super::backend::{Backend, backend};
use crate::{
    objects::{Filter, Fraction, MirrorFilter, RuleSpec},
    problem::{Problem, check_fields},
};

pub(super) const FILTER_TYPE: &str = "RequestMirror";
const PERCENT: i64 = 100;

#[derive(Debug, PartialEq)]
pub(crate) struct Mirror {
    pub(crate) backend: Backend,
    /// The position of the backend that has the filter. `None` for a filter of the rule.
    pub(crate) split: Option<usize>,
    /// The numerator and the denominator.
    pub(crate) share: (u32, u32),
}

/// A mirror restricts no access, so an invalid one leaves its rule valid.
pub(super) fn convert_mirrors<M>(
    namespace: &str,
    spec: &RuleSpec<M>,
) -> Vec<Result<Mirror, Problem>> {
    let of_backends = spec.backend_refs.iter().enumerate().map(|(at, it)| (Some(at), &it.filters));
    let lists = [(None, &spec.filters)].into_iter().chain(of_backends);
    let filters = lists.flat_map(|(split, list)| list.iter().map(move |filter| (split, filter)));
    let mirrors = filters.filter(|(_, filter)| filter.r#type == FILTER_TYPE);
    mirrors.map(|(split, filter)| convert(namespace, split, filter)).collect()
}

fn convert(namespace: &str, split: Option<usize>, filter: &Filter) -> Result<Mirror, Problem> {
    let spec = filter.request_mirror.as_deref().ok_or_else(|| {
        Problem::unsupported("the filter RequestMirror has no requestMirror: add its backendRef")
    })?;
    check_fields("requestMirror", &spec.unknown)?;
    check_fields("requestMirror.backendRef", &spec.backend_ref.unknown)?;
    Ok(Mirror { backend: backend(namespace, &spec.backend_ref)?, split, share: share(spec)? })
}

fn share(spec: &MirrorFilter) -> Result<(u32, u32), Problem> {
    let (numerator, denominator) = match (spec.percent, &spec.fraction) {
        (Some(_), Some(_)) => {
            return Err(Problem::unsupported("requestMirror has percent and fraction: remove one"));
        }
        (None, Some(Fraction { numerator, denominator })) => {
            (*numerator, denominator.unwrap_or(PERCENT))
        }
        (percent, None) => (percent.unwrap_or(PERCENT), PERCENT),
    };
    let share = u32::try_from(numerator).ok().zip(u32::try_from(denominator).ok());
    share.filter(|(part, whole)| *whole > 0 && part <= whole).ok_or_else(|| {
        Problem::unsupported(format!(
            "requestMirror copies {numerator} of {denominator} requests: use a share from 0 to 100 %"
        ))
    })
}
