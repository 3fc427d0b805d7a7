//! Finds the name that a user has probably misspelled.

use strsim::{levenshtein, osa_distance};

use crate::names::fold;

const SEPARATORS: [char; 3] = ['-', '_', '.'];
/// Maximum number of edits in a long word.
const MAX_EDITS: usize = 2;
/// Maximum length of a compared name. The cost of a comparison is quadratic.
const MAX_NAME_BYTES: usize = 128;

/// Returns the `known` name that `given` most likely misspells. Never returns `given` itself.
///
/// Names of siblings are no misspellings: `web-1` and `web-2`, `shop-eu` and `shop-us`, or `api`
/// and `app`.
pub fn most_similar<'a>(given: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if given.len() > MAX_NAME_BYTES {
        return None;
    }
    let folded = fold(given);
    let candidates = known
        .into_iter()
        .filter(|name| *name != given && name.len().abs_diff(given.len()) <= MAX_EDITS);
    let typos = candidates.filter_map(|name| Some((count_typos(&folded, &fold(name))?, name)));
    typos.min().map(|(_, name)| name)
}

/// Returns `None` unless the names differ only in their separators, or slightly in one word.
fn count_typos(given: &str, known: &str) -> Option<usize> {
    if is_equal_ignoring(given, known, |character| SEPARATORS.contains(&character)) {
        return Some(0);
    }
    if given.split(SEPARATORS).count() != known.split(SEPARATORS).count() {
        return None;
    }
    let mut different =
        given.split(SEPARATORS).zip(known.split(SEPARATORS)).filter(|(a, b)| a != b);
    let (Some((a, b)), None) = (different.next(), different.next()) else { return None };
    if is_equal_ignoring(a, b, |character| character.is_ascii_digit()) {
        return None;
    }
    let edits = osa_distance(a, b);
    let is_typo = match a.len().max(b.len()) {
        // Swapped letters count as one edit only in `osa_distance`.
        length if length <= 3 && a.len() == b.len() => edits == 1 && levenshtein(a, b) == 2,
        0..=2 => false,
        3..=7 => edits == 1,
        _ => edits <= MAX_EDITS,
    };
    is_typo.then_some(edits)
}

fn is_equal_ignoring(a: &str, b: &str, is_ignored: impl Fn(char) -> bool) -> bool {
    a.chars().filter(|it| !is_ignored(*it)).eq(b.chars().filter(|it| !is_ignored(*it)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_typos_but_not_siblings() {
        let known =
            ["web", "api", "db.prod", "user-store", "shop-eu", "worker-1", "payments", "v1"];
        for (given, meant) in [
            ("wbe", "web"),
            ("wb", "web"),
            ("V1", "v1"),
            ("db.prd", "db.prod"),
            ("user_store", "user-store"),
            ("userstore", "user-store"),
            ("paymnet", "payments"),
        ] {
            assert_eq!(most_similar(given, known), Some(meant), "{given}");
        }
        for given in ["web", "web2", "app", "v2", "shop-us", "worker-2", "db.test", ""] {
            assert_eq!(most_similar(given, known), None, "{given}");
        }
    }
}
