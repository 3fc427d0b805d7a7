//! Publishes the state from one writer to any number of lock-free readers, and wakes the blocking
//! queries whose topics changed.
//!
//! INVARIANT: readers see all of a batch of commands or none of it. The waiters of a topic are
//! woken only after the new state is visible.

#![forbid(unsafe_code)]

mod registry;
mod subscription;

use std::sync::Arc;

use arc_swap::ArcSwap;
use lictor_core::{
    fault_injection::{Bug, is_planted},
    state::{
        State,
        watch::{ChangedTopics, Topic, WatchSet},
    },
};

pub use registry::{Registry, Waiter};
pub use subscription::Subscription;

/// Holds the latest replicated state, and the blocking queries that wait for it to change.
#[derive(Debug, Default)]
pub struct Store {
    current: ArcSwap<State>,
    registry: Registry,
}

impl Store {
    /// Reads a small value from the current state. Unlike [`Self::snapshot`], this writes to no
    /// memory that other threads use.
    pub fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.current.load())
    }

    /// Returns the current state. This is cheap. Take one snapshot per response, so that all its
    /// reads are consistent.
    pub fn snapshot(&self) -> Arc<State> {
        self.current.load_full()
    }

    /// Publishes `state` to readers, then wakes the queries that watch any of the changed topics.
    pub fn publish(&self, state: State, touched: &ChangedTopics) {
        if is_planted(Bug::WakeBeforePublish) {
            self.registry.wake(touched);
            std::thread::yield_now();
        }
        self.current.store(Arc::new(state));
        if !is_planted(Bug::WakeBeforePublish) {
            self.registry.wake(touched);
        }
    }

    /// Publishes a state that is unrelated to the current state, such as a restored snapshot, and
    /// wakes every waiter.
    pub fn replace(&self, state: State) {
        self.current.store(Arc::new(state));
        self.registry.wake_all();
    }

    /// Wakes the waiters of `topic` although the state is unchanged.
    pub fn wake(&self, topic: Topic) {
        let mut touched = ChangedTopics::default();
        touched.touch(topic);
        self.registry.wake(&touched);
    }

    /// Registers a waiter. See [`Registry::register`] for the required order of calls.
    pub fn watch<'a>(&'a self, topics: &'a WatchSet) -> Waiter<'a> {
        self.registry.register(topics)
    }

    /// Returns the number of waiters, counted once per topic. Used by metrics and tests.
    pub fn waiter_count(&self) -> usize {
        self.registry.waiter_count()
    }

    /// Waits until one of `topics` changes after `index`, and returns a state that includes the
    /// change.
    ///
    /// Every blocking query uses this, and builds its response from the returned state. There is no
    /// timeout, so the caller must set one.
    ///
    /// # Cancel safety
    /// Cancel safe: dropping the future unregisters the waiter.
    pub async fn changed_after(&self, index: u64, topics: &WatchSet) -> Arc<State> {
        if is_planted(Bug::WatchAfterRead) && self.state_if_changed_after(index, topics).is_none() {
            // This branch runs only when a test enables the deliberate bug `WatchAfterRead`, which
            // registers the watch after reading the state. Sleep between the two steps, so that a
            // single test run reliably misses a write.
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            self.watch(topics).changed().await;
        }
        loop {
            // Register the waiter before comparing indexes. A concurrent write is then either seen
            // by the comparison or wakes the waiter, so it cannot be missed.
            let awaited = topics.awaited(&self.current.load());
            let waiter = self.watch(&awaited);
            if self.state_if_changed_after(index, topics).is_none() {
                waiter.changed().await;
            }
            // A wake-up usually means that the awaited change happened, so check before registering
            // again.
            if let Some(state) = self.state_if_changed_after(index, topics) {
                return state;
            }
        }
    }

    /// Returns the current state if one of `topics` changed after `index`.
    fn state_if_changed_after(&self, index: u64, topics: &WatchSet) -> Option<Arc<State>> {
        let state = self.snapshot();
        (topics.index(&state) > index).then_some(state)
    }

    /// Calls `read` until it returns a value, and waits between calls for a change to any topic
    /// that `read` added to the watch set.
    ///
    /// Unlike [`Store::changed_after`], this compares no indexes, so the topics may differ between
    /// calls. The caller must set a timeout.
    ///
    /// # Cancel safety
    /// Cancel safe: dropping the future unregisters the waiter.
    pub async fn wait_for<T>(&self, mut read: impl FnMut(&State, &mut WatchSet) -> Option<T>) -> T {
        loop {
            let (state, mut topics) = (self.snapshot(), WatchSet::default());
            if let Some(found) = read(&state, &mut topics) {
                return found;
            }
            let waiter = self.watch(&topics);
            // Wait only if the state is still the one that `read` saw. A newer state was published
            // before the waiter was registered and would not wake it, so the loop must read again.
            if Arc::ptr_eq(&state, &self.snapshot()) {
                // Do not keep the snapshot alive while waiting.
                drop(state);
                waiter.changed().await;
            }
        }
    }
}

#[cfg(test)]
mod tests;
