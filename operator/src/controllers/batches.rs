//! Groups changes into requests that the servers accept.

use serde::Serialize;

/// Maximum JSON size of the changes in one request. The servers accept a body of 512 KiB.
pub(super) const MAX_REQUEST_BYTES: usize = 384 << 10;

/// Splits `items` into consecutive groups whose JSON has at most `limit` bytes. An item above the
/// limit gets a group of its own.
pub(super) fn group_by_json_size<T: Serialize>(items: Vec<T>, limit: usize) -> Vec<Vec<T>> {
    let (mut groups, mut total) = (Vec::<Vec<T>>::new(), 0);
    for item in items {
        // One byte is for the comma.
        let size = json_size(&item) + 1;
        total += size;
        match groups.last_mut() {
            Some(group) if total <= limit => group.push(item),
            _ => {
                groups.push(vec![item]);
                total = size;
            }
        }
    }
    groups
}

pub(super) fn json_size(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).expect("changes serialize to JSON").len()
}
