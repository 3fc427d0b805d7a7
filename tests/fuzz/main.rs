//! Fuzz targets for every decoder of external input.
//!
//! A target is a function that takes bytes and panics if its property does not hold. Typical
//! properties are a round trip, agreement of two implementations, or a limit. As a test, a target
//! runs its corpus and then one second of seeded inputs. `run.sh` adds random inputs. See
//! `docs/development/testing.md`.
//!
//! INVARIANT: a target is a pure function of its input, so every failure is reproducible.

#![forbid(unsafe_code)]

mod api;
mod auto_join;
mod bootstrap;
mod cni;
mod dns;
mod ext_authz;
mod frames;
mod gateway_rules;
mod hcl;
mod http;
mod http_engine;
mod http_rules;
mod input;
mod kernel_tables;
mod key_set;
mod kubernetes;
mod log;
mod pattern;
mod peering;
mod proxy_protocol;
mod server_name;
mod sprig;
mod state_file;
mod stored;
mod template;
mod tls_records;
mod trace_headers;
mod xds;

/// Defines a test for each `name: property, [dictionary tokens]`.
///
/// bolero identifies a target by the function that contains `check!`, so the call must be in the
/// test function itself.
macro_rules! targets {
    ($($name:ident: $property:path, [$($token:expr),* $(,)?];)*) => {
        $(#[test]
        fn $name() {
            let inputs = input::InputGenerator::load(stringify!($name), &[$($token.as_ref()),*]);
            inputs.run_corpus($property);
            inputs.run_seeded($property);
            // The inputs of bolero differ between runs, so only `run.sh` and `cargo bolero` enable it.
            let fuzzer = bolero::check!().with_iterations(0).with_max_len(input::MAX_RECIPE_BYTES);
            fuzzer.for_each(|recipe: &[u8]| inputs.run(recipe, $property));
        })*
    };
}

targets! {
    wire: api::check_json_decoder, ["\"Name\":", "\"enable_tag\":", "\"PORT\":", "null", ",", "{", "}", "[]", "65536"];
    limits: api::check_name_length_limit, ["\"Name\":", "\"checks\":", "{},", "[", "]", "{", "}", "\\u00e9", "1e9"];
    same_key: api::check_json_key_matching, ["_", "\n", "Name", "nAME", "é"];
    duration: api::check_duration_round_trip, ["h", "m", "s", "ms", "us", "µs", "ns", ".", "9223372036854775807", "0", "1"];
    serial: api::check_serial_round_trip, [":", "00", "fF", " ", "é"];
    spiffe: api::check_spiffe_id_round_trip, ["spiffe://", "/ns/default/dc/", "/svc/", "/agent/client/dc/", "/id/", "..", "%2f"];
    upstream: api::check_upstream_list_round_trip, [":", "?", "&", "=", ",", ".svc", ".dc", "local_bind_address=", "::1", "dc="];
    auto_join: auto_join::check_auto_join_arguments, ["provider=", " ", "=", "\"", "\\", "\\x", "\\u00e9", "\\377", " secret_access_key=", "\u{a0}"];
    join_token: api::check_join_token_round_trip, ["lictor-", "client-", "server-", "-", "=", "_", "é", " "];
    ext_authz: ext_authz::check_ext_authz_arguments, ["\"URI\":", "\"Service\":", "://", "[::1]", "192.0.2.1", "[", "]", "{", "}", "null"];
    xds: xds::check_tracing_and_requests, ["\"verbose\":", "\"requestHeader\":", "[", "]", "{", "}", "1e999", "\u{1a}\u{5}roots", "\"\u{5}roots"];
    xds_connections: xds::check_connection_report, [" ", "01", "spiffe://", "/svc/", "-"];
    xds_resumption: xds::check_versions_and_key_reports, ["/", ":", " ", "/script", "#jwt-refresh:jwt-remote-8:", "missing", "ffffffffffffffff"];
    server_name: server_name::check_server_name_mask, [":", "[", "\0\0", "\u{16}\u{3}\u{1}\0\u{1}"];
    address_table: kernel_tables::check_address_table_round_trip, ["\n", " 20 ", " 80 ", "ffffffff", "+"];
    route_table: kernel_tables::check_default_gateways, ["\n", "\t", " 00 ", "00000000", "0101F40A", "+"];
    socket_table: kernel_tables::check_socket_table_round_trip, ["\n", " 0A", ":", "00000000", "FFFF0000", "+", "é"];
    key_set: key_set::check_key_set_parser, ["\"kty\":\"oct\",", "\"alg\":\"HS256\",", "\"use\":\"enc\",", "\"crv\":\"P-521\",", "\"kid\":7,", "AAAA", "=", "+", "null", "{},"];
    query: http::check_query_string_parser, ["%", "%2B", "+", "&", "=", "near=_agent", "token=x", "?", "%ff", "ä"];
    grpc_framing: http::check_grpc_framing, ["\0\0\0\0\0", "\0\0\0\0\u{1}a", [0u8, 255, 255, 255, 255]];
    request_framing: http_engine::check_framing_scanner, ["\r\n", "\n", "Content-Length: ", "Transfer-Encoding: chunked\r\n", "0\r\n\r\n", "ffffffffffffffff", ";"];
    request_start: http_engine::check_request_detection, ["GET /", "PRI *", " HTTP/1.1", "\r\n", "\n", " "];
    request_target: http_engine::check_target_masking, ["/", "?", "#", "\"", "<", "`", "|", "%", "é"];
    http2_frames: http_engine::check_frame_filter, ["\0\0\0\0\0\0\0\0\x01", "A\x03a%b", "\x04\x03/?<", "\x7f", " ", "\0\x05:path"];
    request_path: http_rules::check_path_normalization, ["/", "..", ".", "\\", "%", "%2e", "%2F", "%5c", "%25", "%32", ";", "?"];
    denied_path: http_rules::check_denied_path, ["/", "..", ".", "\\", "%", "%2e", "%2F", "%3a", "%7E", "%32", ";", "?", "é"];
    request_fields: http_rules::check_request_fields, ["a=", "&", "; ", "\"", "ä"];
    header_template: http_rules::check_header_template, ["%", "%%", "REQ(", "START_TIME(", "%E3S", "f", ")", "DOWNSTREAM_", "DIRECT_", "LOCAL_PORT", "\r\n"];
    path_expression: http_rules::check_path_expression, ["(", ")", "|", "?", "*", "{0}", "(?i)", "(?x)", "[", "]", "-", "\\w", "\\Q", "\\E", "^"];
    gateway_rules: gateway_rules::check_gateway_rules, ["\n", "*", "*.", ".*", ".", "..", ":", ":80", "/", "%2e", "%2F", ";", "?", "[::1]", ", ", "A"];
    client_networks: gateway_rules::check_client_networks, ["\n", "\n!", "/", "/0", "/8", "/32", "/96", "/128", "::", "::ffff:", ".0", "10.0.0.0", "0"];
    proxy_protocol: proxy_protocol::check_header_round_trip, ["PROXY ", "TCP4 ", "TCP6 ", "UNKNOWN", " ", "\r\n", "::ffff:", "65536", "\r\n\r\n\0\r\nQUIT\n", "!\u{11}\0\u{c}", "!!\0$"];
    pattern: pattern::check_go_regex_translation, ["(", ")", "|", "?", "*", "{2,}", "{", "(?i)", "(?U:", "(?P<n>", "[", "[^", "]", "-", "[:word:]", "\\", "\\w", "\\b", "\\Q", "\\E", "\\x{D800}", "\\p{^L}"];
    text_file: api::check_text_file_decoding, ["\u{feff}", "\0", "a\0b\0", "\r\n", "😀"];
    rules: stored::check_acl_rule_consistency, ["{", "}", "= ", "\"", "policy", "key_prefix ", "service ", "deny", "<<-E\n", "\nE\n", "${", "#", "/*", ":", "["];
    hcl: hcl::check_hcl_syntax_tree, ["{", "}", "[", "]", "=", ",", "\"", "${", "\\303", "<<E\n", "<<-E\n", "\n E\n", "\r\n", "/*/", "#", "\u{a0}"];
    address_template: template::check_address_template, ["{{", "}}", " | ", "GetAllInterfaces", "include `network` ", "exclude `flags` ", "sort `size,-address`", "math `network` `-1`", "math `mask` ", "offset ", "attr ", "join `hex` "];
    template: template::check_template_rendering, ["{{", "}}", "{{- ", " -}}", "{{end}}", "{{else}}", "{{if .}}", "{{with ", "{{range $i, $x := ", "service \"web\"", "$x := ", ".Port", " | ", "(", ")", "\"\\u00e9\"", "`", "/*", "printf \"%05.1f\" ", "index ", "{{break}}"];
    secret: template::check_secret_decoding, ["{", "}", "[", "]", ",", ":", "\"", "\\", "\\\"", "-0", "1.10", "e+5", "null"];
    sprig: sprig::check_sprig_parsers, ["\n", ".", "-", "+", "x", " || ", "%", "2006", "Z07:00", ".999", "e-9", "é"];
    filter: http::check_filter_expression, ["(", ")", " and ", " or ", "not ", "==", " in ", "`", "\"", "Service.Tags", "Node.Meta.os"];
    dns: dns::check_dns_response, ["\u{3}web\u{7}service\u{6}consul\0", "\0\u{1}\0\u{1}", "\u{3}foo\u{4}node\u{6}consul\0", "\u{7}connect", "\u{5}query", "\u{7}virtual", "\u{7}ingress", "\u{4}peer", "\u{4}prod\u{2}ns", "\u{2}ns", "\u{3}dc1\u{2}dc", "\u{8}0a000001\u{4}addr", "\u{7}in-addr\u{4}arpa\0", "\u{3}ip6\u{4}arpa\0", "\0\0\u{29}"];
    archive: stored::check_archive_round_trip, ["meta.json", "state.bin", "SHA256SUMS", "ustar  \0", "{\"Index\":", "\0\0\0\0"];
    sealed: stored::check_sealed_data, ["LICTSEA1", "AAAA", "=\n", "\r\n"];
    entry: stored::check_log_command_round_trip, ["\u{1}", "Kv", "Set", "Lock", "Register", "Transaction", "session", "s1", "lock/1"];
    snapshot: stored::check_snapshot_round_trip, ["nodes", "services", "checks", "kv", "graveyard", "staging", "sessions"];
    consul_state: stored::check_consul_state_conversion, ["Service", "Check", "Session", "Entry", "Sources", "Peer", "ModifyIndex", [0xc0u8], [0x91u8], [0x81u8]];
    log: log::check_log_recovery, [" append:2,90", " append:1,700", " truncate:1", " purge:2", " vote", " segment", " crash:2", " crash:0,9", " zero:1,", " flip:0,", " cut:0,", " drop:", " turn:", " swap", ","];
    frames: frames::check_message_round_trips, ["\u{8}\u{1}", "\u{10}", "\u{12}\u{0}", "\u{2a}"];
    peer_stream: peering::check_imports, ["web", "web-sidecar-proxy", "connect-proxy", "passing", "\n\0", "\u{1a}\0", "8\u{7f}"];
    peering_token: peering::check_token_round_trip, ["\"CA\":", "\"ServerAddresses\":", "null", "[", "]", ":0", "server.dc1.peering."];
    state_file: state_file::check_state_file, ["\n\u{2}\u{10}\u{1}", "\u{12}\0", "\u{1a}\0", "2\u{3}\n\u{1}a", "B\u{3}\n\u{1}a"];
    bootstrap: bootstrap::check_bootstrap_file_round_trip, ["\"SECRET\"", "null", "[", "]", "{}", "\"pipe\":", "\"crl\":1,", "65536"];
    opening: frames::check_first_frame_decoder, ["\u{1}\u{1}\0", "\u{1}\u{2}\0", "\0\u{1}", "\u{3}", "\u{1c}"];
    tls_records: tls_records::check_tls_records_against_rustls, ["\0\u{10}\0", "\u{3}\u{1}\0", "\u{5}\u{2}\0", "\u{6}\0\0", "\u{9}\u{2}\0", "\n\0\u{7}", "\r\0\0"];
    annotations: kubernetes::check_annotation_parsers, ["lictor.dev/", "consul.hashicorp.com/", "connect-service", "=", "\n", "\\", "\""];
    probe_path: kubernetes::check_probe_relay, ["/", "//", "http://", "?", "#", "%", "%2C", ",", "$(A)", " "];
    exposition: kubernetes::check_metrics_conversion, ["# HELP a ", "# TYPE a ", "# EOF\n", "info", "{", "}", "=\"", "\"", "\\", ",", " # {", " 1.5", "\r", "\n"];
    trace_headers: trace_headers::check_trace_context_round_trip, ["\ntraceparent:", "\nb3:", "\nx-b3-sampled:", "\nx-b3-flags:1", "-", "-d", "ff", "0000000000000000"];
    cni_rules: cni::check_rules_annotation, ["\"networkPorts\":[\"443=::/0\"],", "\"openPorts\":", "[", "]", ",", "0", "65536", "\"::/0\"", "null"];
    cni_network: cni::check_network_list_editing, ["\"plugins\":", "{\"type\":\"lictor-cni\"},", "[", "]", "{}", ",", "null", "0.2.0"];
    corefile: kubernetes::check_corefile_editing, ["# BEGIN lictor (managed by lictor-operator, do not edit)\n", "# END lictor\n", "\n}\n", "{", "\n", "consul:53 ", "\"", "#", "(a)", "import custom/*.server\n", "errors\ncache 1\nforward . 10.96.0.53\n"];
}
