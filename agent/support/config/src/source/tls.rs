//! Keys of the `tls` block: shared defaults and one block per protocol.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::keys;

section! {
    /// TLS for server RPC, HTTPS and gRPC. A protocol's own block overrides `defaults`. On a server
    /// or with `auto_encrypt.tls`, gRPC uses a certificate from the mesh CA unless `tls.grpc` sets
    /// one, because sidecars trust only that CA.
    TlsSource {
        /// Serves HTTPS with a certificate from the mesh CA, unless `tls.https` sets one.
        auto: Option<bool> { default: "false", bounds: "none", reload: Restart, example: "true" },
        /// Additional DNS names and IP addresses in the certificate that `auto` issues.
        auto_names: Vec<String> {
            default: "none", bounds: "none", reload: Restart, example: r#"["server.example"]"#
        },
        /// Default settings for server RPC, HTTPS and gRPC.
        defaults: TlsFiles { block },
        /// Settings for HTTPS.
        https: TlsFiles { block },
        /// Settings for gRPC. With `verify_incoming` and no CA, the CAs of `defaults` apply.
        grpc: TlsFiles { block },
        /// Settings for incoming and outgoing server RPC.
        internal_rpc: TlsFiles { block },
    }
}

section! {
    /// Certificate files and verification settings of one protocol. A reload rereads the files even
    /// if their paths are unchanged.
    TlsFiles {
        /// Certificate chain, PEM. For gRPC, and for HTTPS with `tls.auto`, a reload can replace
        /// it, but adding or removing it needs a restart. For a server's RPC it may be a CA
        /// certificate, with which the server signs its own certificate every day.
        cert_file: Option<String> {
            default: "none", bounds: "requires `key_file`", reload: Live,
            example: r#""/tls/cert.pem""#
        },
        /// Private key of the certificate, PEM.
        key_file: Option<String> {
            default: "none", bounds: "requires `cert_file`", reload: Live,
            example: r#""/tls/key.pem""#
        },
        /// CA certificates that verify the peer, PEM.
        ca_file: Option<String> {
            default: "none", bounds: "none", reload: Live, example: r#""/tls/ca.pem""#
        },
        /// Directory of CA certificates in PEM format, used in addition to `ca_file`.
        ca_path: Option<String> {
            default: "none", bounds: "none", reload: Live, example: r#""/tls/ca""#
        },
        /// Requires client certificates. Proxies have none for
        /// [gRPC](../reference/network.md#client-certificates-for-grpc).
        verify_incoming: Option<bool> {
            default: "false", bounds: "none", reload: Live, example: "true"
        },
        /// Uses TLS for connections to servers and verifies their certificates. Server RPC only.
        verify_outgoing: Option<bool> {
            default: "false; true with `verify_server_hostname` or `auto_encrypt.tls`",
            bounds: "none", reload: Live, example: "true"
        },
        /// Requires that a server's certificate is for `server.<datacenter>.<domain>`; server RPC
        /// only.
        verify_server_hostname: Option<bool> {
            default: "false; true with `auto_encrypt.tls`", bounds: "none", reload: Live,
            example: "true"
        },
        /// Minimum TLS version.
        tls_min_version: Option<String> {
            default: "TLSv1_2", bounds: "`TLS_AUTO`, `TLSv1_2` or `TLSv1_3`", reload: Live,
            example: r#""TLSv1_3""#
        },
        /// The only TLS 1.2 cipher suites to offer, by their IANA names. It does not affect TLS 1.3.
        tls_cipher_suites: Option<String> {
            default: "all ECDHE suites with AES-GCM or ChaCha20",
            bounds: "names separated by commas; other suites are never offered", reload: Live,
            example: r#""TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384""#
        },
        /// Not needed: gRPC uses the `auto_encrypt` certificate whenever `tls.grpc` names none.
        use_auto_cert: Option<Value> { ignored, example: "true" },
    }
}
