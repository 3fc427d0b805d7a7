//! Tests of a sidecar that reaches its agent through a Unix socket. As under Nomad, the socket
//! relays to the agent's gRPC port.

use std::{net::SocketAddr, path::Path};

use lictor_sidecar::{
    Config,
    config::{Credential, ServerAddress, ServerTls, Servers, Source, Subject, TrustedCas},
};
use tokio::net::{TcpStream, UnixListener};

use crate::support::{Ca, HOUR, Server, TRUST_DOMAIN, config, eventually, start, wait_until_ready};

fn unix_socket_config(dir: &Path, server: SocketAddr, tls: Option<ServerTls>) -> Config {
    let path = dir.join(format!("{}.sock", rand::random::<u32>()));
    let listener = UnixListener::bind(&path).unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut agent = TcpStream::connect(server).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut agent).await },
            );
        }
    });
    let (addresses, subject) =
        (vec![ServerAddress::Unix(path)], Subject::Service("web".to_owned()));
    let servers = Servers {
        state_file: None,
        registers_later: false,
        key_directories: Box::default(),
        addresses,
        tls,
        credential: Credential::Anonymous,
        subject,
    };
    Config { source: Source::Servers(servers), ..config(server, "web") }
}

fn tls_settings(ca: &Ca, server_name: Option<&str>) -> Option<ServerTls> {
    Some(ServerTls {
        roots: TrustedCas::Pem(ca.pem()),
        server_name: server_name.map(str::to_owned),
    })
}

#[tokio::test]
async fn connects_with_plaintext_or_tls() {
    let (dir, plain, secure) =
        (tempfile::tempdir().unwrap(), Server::start(HOUR), Server::start_tls());
    for (server, tls) in [
        (&plain, None),
        (&secure, tls_settings(&secure.mesh.ca, None)),
        (&secure, tls_settings(&secure.mesh.ca, Some("server.dc1.consul"))),
    ] {
        wait_until_ready(&start(unix_socket_config(dir.path(), server.address, tls))).await;
    }
}

#[tokio::test]
async fn rejects_wrong_ca_wrong_name_and_workload_certificate() {
    let (dir, agent, workload) =
        (tempfile::tempdir().unwrap(), Server::start_tls(), Server::start_as_workload());
    for (server, tls) in [
        (&agent, tls_settings(&Ca::new(TRUST_DOMAIN), None)),
        (&agent, tls_settings(&agent.mesh.ca, Some("server.dc2.consul"))),
        (&workload, tls_settings(&workload.mesh.ca, None)),
    ] {
        let web = start(unix_socket_config(dir.path(), server.address, tls));
        eventually("the handshake fails", || async {
            web.handle.check().is_err_and(|reason| reason.contains("invalid peer certificate"))
        })
        .await;
    }
}
