//! Skips the polls of a source that has not woken its task.
//!
//! One task drives a connection, its requests and its timers, and polls all of them whenever one
//! makes progress. A pending socket, channel or timer takes a lock in each poll.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{
            AtomicBool,
            Ordering::{AcqRel, Acquire, Release},
        },
    },
    task::{Context, Poll, Wake, Waker},
};

use parking_lot::Mutex;

/// Stands between one source and the task that polls it. The task may change.
pub struct WakeFilter {
    signal: Arc<WakeSignal>,
    /// A copy of the signal's waker, which can be compared without a lock.
    task: Waker,
}

/// The waker that a [`WakeFilter`] gives to its source.
pub struct WakeSignal {
    may_be_ready: AtomicBool,
    task: Mutex<Waker>,
}

impl WakeSignal {
    /// Returns false if the source was pending in its last poll, and has not used its waker since.
    #[inline]
    pub fn may_be_ready(&self) -> bool {
        self.may_be_ready.load(Acquire)
    }
}

impl Wake for WakeSignal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.may_be_ready.store(true, Release);
        self.task.lock().wake_by_ref();
    }
}

impl Default for WakeFilter {
    fn default() -> Self {
        let (may_be_ready, task) = (AtomicBool::new(true), Waker::noop().clone());
        Self { signal: Arc::new(WakeSignal { may_be_ready, task: Mutex::new(task.clone()) }), task }
    }
}

impl WakeFilter {
    pub fn signal(&self) -> &Arc<WakeSignal> {
        &self.signal
    }

    /// Polls `source` unless it is known to be pending. Only its waker may end that state.
    #[inline]
    pub fn poll<T>(
        &mut self,
        cx: &Context<'_>,
        source: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        // The waker is stored before the flag is read, so a concurrent wake-up is not lost.
        if !self.task.will_wake(cx.waker()) {
            self.task = cx.waker().clone();
            *self.signal.task.lock() = self.task.clone();
        }
        if !(self.signal.may_be_ready() && self.signal.may_be_ready.swap(false, AcqRel)) {
            return Poll::Pending;
        }
        let polled = source(&mut Context::from_waker(&Arc::clone(&self.signal).into()));
        if polled.is_ready() {
            self.signal.may_be_ready.store(true, Release);
        }
        polled
    }
}

/// Polls `future` only after its own waker was used.
pub fn poll_when_woken<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let (mut future, mut filter) = (Box::pin(future), WakeFilter::default());
    poll_fn(move |cx| filter.poll(cx, |cx| future.as_mut().poll(cx)))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    #[derive(Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, AcqRel);
        }
    }

    /// Returns the waker that the source got, or `None` if it was skipped.
    fn poll_as(task: &Arc<Task>, filter: &mut WakeFilter, result: Poll<()>) -> Option<Waker> {
        let mut given = None;
        _ = filter.poll(&Context::from_waker(&Arc::clone(task).into()), |cx| {
            given = Some(cx.waker().clone());
            result
        });
        given
    }

    #[test]
    fn pending_source_is_skipped_until_it_wakes_the_latest_task() {
        let (mut filter, [first, second]) = (WakeFilter::default(), <[Arc<Task>; 2]>::default());
        let waker = poll_as(&first, &mut filter, Poll::Pending).unwrap();
        assert!(poll_as(&second, &mut filter, Poll::Pending).is_none());
        assert!(!filter.signal().may_be_ready());
        waker.wake();
        assert_eq!([&first, &second].map(|task| task.0.load(Acquire)), [0, 1]);
        for result in [Poll::Ready(()), Poll::Ready(()), Poll::Pending] {
            assert!(poll_as(&second, &mut filter, result).is_some());
        }
        assert!(poll_as(&second, &mut filter, Poll::Pending).is_none());
    }

    #[test]
    fn wake_up_during_a_poll_is_kept() {
        let (mut filter, task) = (WakeFilter::default(), Arc::<Task>::default());
        let yielded = filter.poll(&Context::from_waker(&Arc::clone(&task).into()), |cx| {
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        });
        assert_eq!((yielded, task.0.load(Acquire)), (Poll::Pending, 1));
        assert!(poll_as(&task, &mut filter, Poll::Pending).is_some());
    }
}
