//! Waits for the first of several concurrent futures.
//!
//! Unlike `FuturesUnordered`, this polls the futures in order and reports the winner's index, so
//! the caller can keep data about the pending futures in a parallel list.

use std::{future::poll_fn, pin::Pin, task::Poll};

pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Waits until one of `futures` completes, and removes it with `swap_remove`. Returns its index and
/// output. Never completes if the list is empty.
///
/// # Cancel safety
/// Cancel safe: all pending futures stay in the list.
pub async fn first_completed<T>(futures: &mut Vec<BoxFuture<'_, T>>) -> (usize, T) {
    poll_fn(|cx| {
        for at in 0..futures.len() {
            if let Poll::Ready(result) = futures[at].as_mut().poll(cx) {
                drop(futures.swap_remove(at));
                return Poll::Ready((at, result));
            }
        }
        Poll::Pending
    })
    .await
}
