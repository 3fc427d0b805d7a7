use super::*;

const BYTES: usize = 100;

/// A gateway with room for `connections` connections, and a clock that the test advances.
struct Rig {
    capacity: Arc<Capacity>,
    now: Instant,
}

impl Rig {
    fn new(connections: usize) -> Self {
        let capacity = Capacity::new(Amount { bytes: connections * BYTES, connections: 10_000 });
        Self { now: capacity.started, capacity }
    }

    fn connect_as(&mut self, address: &str, share: Share) -> Result<Charge, Outcome> {
        self.now += Duration::from_millis(25);
        self.capacity.admit(address.parse().unwrap(), share, BYTES, self.now)
    }

    fn connect(&mut self, client: u8) -> Result<Charge, Outcome> {
        self.connect_as(&format!("192.0.2.{client}"), Share::default())
    }

    fn fill(&mut self, clients: impl IntoIterator<Item = u8>, phase: Phase) -> Vec<Charge> {
        let open = |client| {
            let charge = self.connect(client).unwrap();
            charge.connection.record_progress(phase, self.now);
            charge
        };
        clients.into_iter().map(open).collect()
    }
}

fn evicted(connections: &[Charge]) -> Vec<usize> {
    let is_evicted = |at: &usize| connections[*at].connection.entry.evicted.is_cancelled();
    (0..connections.len()).filter(is_evicted).collect()
}

#[test]
fn oldest_waiting_connection_makes_room() {
    let mut rig = Rig::new(16);
    let busy = rig.fill(0..8, Phase::Busy);
    let waiting = rig.fill(8..16, Phase::Waiting);
    let _first = rig.connect(100).unwrap();
    assert_eq!((evicted(&busy), evicted(&waiting)), (vec![], vec![0]));
    // The first victim is still open, and its room must not be promised twice.
    let _second = rig.connect(101).unwrap();
    assert_eq!(evicted(&waiting), [0, 1]);
}

#[test]
fn busy_connections_stay_open_until_they_are_quiet() {
    let mut rig = Rig::new(16);
    let busy = rig.fill(0..16, Phase::Busy);
    assert_eq!(rig.connect(100).unwrap_err().class, Class::TooMany);
    assert_eq!(evicted(&busy), [0; 0]);
    rig.now += Duration::from_secs(30);
    assert!(rig.connect(100).is_ok());
    assert_eq!(evicted(&busy), [0]);
}

#[test]
fn heavy_client_loses_its_connections_first() {
    let mut rig = Rig::new(16);
    let mut light = rig.fill(0..6, Phase::Waiting);
    let heavy = rig.fill([50; 8], Phase::Waiting);
    light.extend(rig.fill(6..8, Phase::Waiting));
    assert!(rig.connect(100).is_ok());
    assert_eq!((evicted(&light), evicted(&heavy)), (vec![], vec![0, 1]), "one more is the batch");
}

#[test]
fn busy_heavy_clients_leave_room_and_keep_their_connections() {
    let mut rig = Rig::new(16);
    let heavy = rig.fill([50, 51].repeat(7), Phase::Busy);
    assert!(rig.connect(50).is_err());
    let _light = rig.fill(0..2, Phase::Busy);
    assert!(rig.connect(100).is_err());
    assert_eq!(evicted(&heavy), [0; 0]);
}

#[test]
fn slow_upload_goes_before_a_new_handshake() {
    let mut rig = Rig::new(16);
    let uploads = rig.fill(0..15, Phase::Uploading);
    rig.now += Duration::from_secs(1);
    let handshake = rig.fill([20], Phase::Waiting);
    assert!(rig.connect(100).is_ok());
    assert_eq!((evicted(&uploads), evicted(&handshake)), (vec![0], vec![]));
}

#[test]
fn client_gets_half_and_displaces_only_itself() {
    let mut rig = Rig::new(16);
    let other = rig.fill([1], Phase::Waiting);
    let own = rig.fill([50; 8], Phase::Busy);
    assert!(rig.connect(50).is_err());
    assert!(own[0].connection.charge(1, || rig.now).is_err());
    own[3].connection.record_progress(Phase::Waiting, rig.now);
    assert!(rig.connect(50).is_ok());
    assert_eq!((evicted(&other), evicted(&own)), (vec![], vec![3]));
}

#[test]
fn proxy_may_use_everything() {
    let mut rig = Rig::new(16);
    let share = Share { is_proxy: true, max_connections: Some(1) };
    let open: Vec<_> = (0..16).map(|_| rig.connect_as("192.0.2.1", share).unwrap()).collect();
    assert_eq!(evicted(&open), [0; 0]);
}

#[test]
fn addresses_of_one_ipv6_network_share_a_limit() {
    let mut rig = Rig::new(16);
    let share = Share { is_proxy: false, max_connections: Some(1) };
    let open = ["2001:db8::1", "2001:db8:0:1::1", "2001:db8::2"]
        .map(|it| rig.connect_as(it, share).unwrap());
    assert_eq!(evicted(&open), [0]);
}

#[test]
fn closed_connections_leave_nothing_behind() {
    let mut rig = Rig::new(16);
    let mut open = rig.fill([1, 1, 2], Phase::Busy);
    let request = open[0].connection.charge(BYTES, || rig.now).unwrap();
    open[1].resize(1, || rig.now).unwrap();
    assert_eq!(rig.capacity.total.amount(), Amount { bytes: 3 * BYTES + 1, connections: 3 });
    drop((open, request));
    let table = rig.capacity.lock();
    assert!(rig.capacity.total.amount().is_zero());
    assert!(table.clients.is_empty() && table.connections.is_empty());
}
