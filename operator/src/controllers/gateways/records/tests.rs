use lictor_api::types::gateway_api::{ObjectName, RecordKind, RouteRecord};

use super::*;
use crate::servers::memory::MemoryServers;

/// Returns routes by name, each with its creation time.
fn routes(routes: &[(&str, i64)]) -> BTreeMap<RecordKey, Arc<Record>> {
    let entry = |&(name, created): &(&str, i64)| {
        let name = ObjectName { namespace: "shop".to_owned(), name: name.to_owned() };
        let record = Record::Route(RouteRecord { created, ..RouteRecord::default() });
        (RecordKey { kind: RecordKind::HttpRoute, name }, Arc::new(record))
    };
    routes.iter().map(entry).collect()
}

async fn write(writer: &mut RecordWriter<'_, MemoryServers>, desired: &[(&str, i64)]) {
    writer.reload_if_stale().await.unwrap();
    writer.write(routes(desired)).await.unwrap();
}

#[tokio::test]
async fn new_leader_writes_only_the_differences() {
    let (servers, config) = (MemoryServers::default(), Config::for_tests());
    write(&mut RecordWriter::new(&servers, &config), &[("a", 1), ("b", 1), ("c", 1)]).await;
    // A repeated write of `a` would be rejected, and remove it.
    servers.state().invalid_routes.insert("a".to_owned());
    let desired = [("a", 1), ("b", 2), ("d", 1)];
    write(&mut RecordWriter::new(&servers, &config), &desired).await;
    assert_eq!(servers.stored_gateway_records("kubernetes"), routes(&desired));
}

#[tokio::test]
async fn rejected_record_is_removed_and_the_others_are_stored() {
    let (servers, config) = (MemoryServers::default(), Config::for_tests());
    let mut writer = RecordWriter::new(&servers, &config);
    write(&mut writer, &[("a", 1), ("b", 1), ("c", 1)]).await;
    servers.state().invalid_routes.insert("b".to_owned());
    write(&mut writer, &[("a", 2), ("b", 2), ("c", 2)]).await;
    assert_eq!(servers.stored_gateway_records("kubernetes"), routes(&[("a", 2), ("c", 2)]));
    assert_eq!(Vec::from_iter(writer.rejected_records().map(|it| &it.name.name)), ["b"]);
    servers.state().invalid_routes.clear();
    write(&mut writer, &[("b", 3)]).await;
    assert_eq!(writer.rejected_records().count(), 0);
}

#[tokio::test]
async fn write_without_a_response_can_be_undone() {
    let (servers, config) = (MemoryServers::default(), Config::for_tests());
    let mut writer = RecordWriter::new(&servers, &config);
    write(&mut writer, &[]).await;
    servers.state().broken.insert("route response".to_owned());
    writer.write(routes(&[("a", 1)])).await.unwrap_err();
    servers.state().broken.clear();
    write(&mut writer, &[]).await;
    assert_eq!(servers.stored_gateway_records("kubernetes"), routes(&[]));
}

#[tokio::test(start_paused = true)]
async fn records_of_the_former_cluster_name_outlive_the_rename_briefly() {
    let (servers, before) = (MemoryServers::default(), Config::for_tests());
    write(&mut RecordWriter::new(&servers, &before), &[("a", 1)]).await;
    let former_cluster = Some(before.cluster.clone());
    let renamed = Config { cluster: "east".to_owned(), former_cluster, ..before.clone() };
    let mut writer = RecordWriter::new(&servers, &renamed);
    let counts = || ["kubernetes", "east"].map(|it| servers.stored_gateway_records(it).len());
    write(&mut writer, &[("a", 1)]).await;
    assert_eq!(counts(), [1, 1]);
    tokio::time::sleep_until(writer.next_reload_time()).await;
    write(&mut writer, &[("a", 1)]).await;
    assert_eq!(counts(), [0, 1]);
    clear(&servers, &renamed).await.unwrap();
    assert_eq!(counts(), [0, 0]);
}
