//! Tests of the leader's verification of gossip reports.

use tokio::sync::watch::Receiver;

use super::*;

async fn wait_for_verified(members: &mut Receiver<Arc<Vec<Member>>>, status: MemberStatus) {
    let is_found = |members: &Arc<Vec<Member>>| members.get(1).is_some_and(|b| b.status == status);
    timeout(TEST_TIMEOUT, members.wait_for(is_found)).await.unwrap().unwrap();
}

#[tokio::test]
async fn failure_counts_only_after_the_member_stops_responding() {
    // A busy machine must not lose a ping.
    let mut patient = settings("a");
    patient.timing.probe_interval = Duration::from_secs(3);
    patient.timing.probe_timeout = Duration::from_secs(2);
    let pools = [Pool::start(patient).await.unwrap(), start("b").await];
    pools[1].join(&[pools[0].local_address()]).await.unwrap();
    wait_for_members(&pools[0], |members| members.len() == 2).await;
    let (mut verified, update) = pools[0].verified_members();
    let task = tokio::spawn(update);
    // A withdrawn member is reported as failed, responds to pings, and refutes nothing.
    pools[1].withdraw().await;
    wait_for_status(&pools[0], "b", MemberStatus::Failed).await;
    wait_for_verified(&mut verified, MemberStatus::Leaving).await;
    let changed = timeout(Duration::from_millis(300), verified.changed()).await;
    assert!(changed.is_err(), "{:?}", verified.borrow());

    pools[1].shutdown().await;
    wait_for_verified(&mut verified, MemberStatus::Failed).await;
    task.abort();
    pools[0].shutdown().await;
}
