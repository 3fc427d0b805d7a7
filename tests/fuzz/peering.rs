//! Fuzz targets for the data of a peer.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use lictor_core::{
    fsm::{self, Command, PeeringCommand},
    state::State,
};
use lictor_peering::{
    import::import,
    token::Token,
    wire::{Envelope, Payload, ResourceKind, Update},
};
use prost::Message as _;

const PEER: &str = "east";

fn apply(state: &mut State, command: PeeringCommand) {
    let encoded = Command::Peering(Box::new(command)).encode().expect("a command is encodable");
    fsm::apply(
        state,
        state.index + 1,
        Command::decode(&encoded).expect("a command is decodable"),
        &mut <_>::default(),
    );
}

/// The input is a message of the stream, and also each kind of resource. No resource changes the
/// local catalog, and the resulting state survives a snapshot.
pub(crate) fn check_imports(input: &[u8]) {
    let state = &mut State::default();
    let (id, name) = (PEER.to_owned(), PEER.to_owned());
    apply(state, PeeringCommand::Invite { id, name, meta: <_>::default(), secret: "s".into() });
    let mut updates =
        Vec::from(ResourceKind::ALL.map(|kind| Update::new(kind, "web", input.into())));
    updates.push(Update::new(ResourceKind::Service, "web-sidecar-proxy", input.into()));
    if let Ok(Envelope { payload: Some(Payload::Update(update)) }) = Envelope::decode(input) {
        updates.push(update);
    }
    for update in updates {
        let Some(kind) = ResourceKind::from_url(&update.url) else { continue };
        let imported =
            import(state, state.peerings.get(PEER).expect("the peering exists"), kind, &update);
        let changes = imported.changes.into_iter().map(|it| it.0).collect();
        let base = state.peerings.imports(PEER).map_or(0, |it| it.index);
        apply(state, PeeringCommand::Import { id: PEER.to_owned(), base, changes });
        if imported.error.is_some() && kind == ResourceKind::Service {
            assert_eq!(state.of_peer(PEER).catalog.service_instances(&update.id).count(), 0);
        }
    }
    assert_eq!(state.catalog.nodes().count(), 0);
    let snapshot = state.to_snapshot().expect("the state is encodable");
    assert_eq!(
        State::from_snapshot(&snapshot).and_then(|it| it.to_snapshot()).ok(),
        Some(snapshot)
    );
}

/// The input is the JSON inside a token.
pub(crate) fn check_token_round_trip(input: &[u8]) {
    let Ok((token, roots)) = Token::decode(&STANDARD.encode(input)) else { return };
    assert_eq!(Token::decode(token.encode().expose()), Ok((token, roots)));
}
