//! Those who wait, while others write.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use lictor_core::{
    fsm::{self, Command, KvCommand},
    state::Topic,
};
use tokio::time::timeout;

use super::*;

/// Publishes a state in which `key` has changed, and returns its index.
fn write(store: &Store, key: &str) -> u64 {
    let mut state = State::clone(&store.snapshot());
    let (index, touched) = (state.index + 1, &mut Touched::default());
    let command = KvCommand::Set { key: key.to_owned(), flags: index, value: "v".into() };
    fsm::apply(&mut state, index, Command::Kv(command), touched);
    store.publish(state, touched);
    index
}

fn key(key: &str) -> WatchSet {
    Topic::KvKey(key.into()).into()
}

#[tokio::test(start_paused = true)]
async fn only_a_change_after_the_index_ends_a_wait() {
    let store = Store::default();
    assert_eq!(write(&store, "a"), 1);
    let topics = key("a");
    let mut wait = pin!(store.changed_after(3, &topics));
    for (key, ends) in [("a", false), ("a", false), ("b", false), ("a", true)] {
        let index = write(&store, key);
        let ended = timeout(Duration::from_secs(1), wait.as_mut()).await;
        assert_eq!(ended.is_ok(), ends, "{key} at {index}");
    }
    assert_eq!(store.sleepers(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_a_prefix_without_keys_ends_with_a_change_of_those_most_like_it() {
    for (changed, ends) in [("config/app/a", true), ("config/b", false), ("config/app,x/a", true)] {
        let store = Store::default();
        write(&store, "config/app/a");
        let begun = write(&store, "config/b");
        let topics = WatchSet::from(Topic::KvPrefix("config/app,x/".into()));
        let mut wait = pin!(store.changed_after(begun, &topics));
        assert!(timeout(Duration::from_secs(1), wait.as_mut()).await.is_err());
        write(&store, changed);
        let ended = timeout(Duration::from_secs(1), wait.as_mut()).await;
        assert_eq!(ended.is_ok(), ends, "{changed}");
    }
}

#[test]
fn a_key_of_sixteen_times_the_length_costs_no_more_than_that_to_wake_for() {
    let store = Store::default();
    let topics = WatchSet::from(Topic::KvPrefix("other/".into()));
    let _waiter = store.watch(&topics);
    let fastest = |bytes: usize| {
        let mut touched = Touched::default();
        let command = KvCommand::Set { key: "k".repeat(bytes), flags: 0, value: "v".into() };
        fsm::apply(&mut State::default(), 1, Command::Kv(command), &mut touched);
        // So short that most tries are not interrupted, however busy the machine is.
        let wake = |_| {
            let start = Instant::now();
            store.publish(State::default(), &touched);
            start.elapsed()
        };
        (0..100).map(wake).min().unwrap()
    };
    let (short, long) = (fastest(512), fastest(8192));
    // With a lookup for each of its prefixes it would be up to 256 times the time.
    assert!(long < short * 48, "{short:?}, then {long:?}");
}

#[tokio::test]
async fn who_has_waited_longest_is_woken_first() {
    let store = Arc::new(Store::default());
    let woken = Arc::new(std::sync::Mutex::new(Vec::new()));
    let begun = write(&store, "a");
    let waiting = (0..100).map(|number| {
        let (store, woken) = (store.clone(), woken.clone());
        tokio::spawn(async move {
            store.changed_after(begun, &key("a")).await;
            woken.lock().unwrap().push(number);
        })
    });
    let waiting: Vec<_> = waiting.collect();
    while store.sleepers() < waiting.len() {
        tokio::task::yield_now().await;
    }
    write(&store, "a");
    for woken in waiting {
        woken.await.unwrap();
    }
    assert!(woken.lock().unwrap().is_sorted());
}

#[tokio::test]
async fn who_was_woken_is_registered_no_more() {
    let store = Store::default();
    let mut topics = key("a");
    topics.add(Topic::KvPrefix("b/".into()));
    for changed in ["a", "b/c"] {
        let begun = write(&store, "other");
        let writing = async {
            while store.sleepers() < 2 {
                tokio::task::yield_now().await;
            }
            write(&store, changed)
        };
        let (state, written) = tokio::join!(store.changed_after(begun, &topics), writing);
        assert_eq!((state.index, store.sleepers()), (written, 0), "{changed}");
    }
}

/// Each write is made while the other side goes to sleep: one wake-up that is lost stops both.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_change_is_missed_by_who_is_about_to_sleep() {
    const ROUNDS: usize = 2_000;
    let store = Arc::new(Store::default());
    let begun = write(&store, "before");
    let answering = tokio::spawn({
        let store = store.clone();
        async move {
            let (mut seen, topics) = (begun, key("ping"));
            for _ in 0..ROUNDS {
                let state = store.changed_after(seen, &topics).await;
                seen = topics.index(&state);
                write(&store, "pong");
            }
        }
    });
    let asking = async {
        for _ in 0..ROUNDS {
            let asked = write(&store, "ping");
            let answered = |state: &State, topics: &mut WatchSet| {
                topics.add(Topic::KvKey("pong".into()));
                state.kv.get("pong").filter(|pair| pair.modify_index > asked).map(|_| ())
            };
            store.wait_for(answered).await;
        }
    };
    timeout(Duration::from_secs(30), asking).await.expect("every answer is heard");
    answering.await.unwrap();
}
