//! `lictor intention create`.

use std::{path::Path, process::ExitCode};

use anyhow::Context;
use http::{Method, StatusCode};
use lictor_api::contract::SOURCE_TYPE_CONSUL;
use lictor_api::{
    client::{Answer, Client},
    namespace::Pattern,
    text_file,
    types::{intention::Intention, managed_entry::release_query},
    wire,
};

use crate::{
    Subcommand,
    api_flags::ApiFlags,
    diagnosis::owners::{NameOwners, conversion_commands},
    go_flags::parse_key_value_pairs,
    output,
};

/// Endpoint that addresses an intention by source and destination.
pub(super) const EXACT_INTENTION_API_PATH: &str = "/v1/connect/intentions/exact";

#[derive(Debug, clap::Args)]
pub struct CreateCommand {
    /// Allow the source (the default)
    #[arg(long)]
    allow: bool,
    /// Deny the source
    #[arg(long)]
    deny: bool,
    /// Treat the arguments as JSON files with intentions
    #[arg(long)]
    file: bool,
    /// Replace an intention with the same source and destination, and delete its L7 permissions
    #[arg(long)]
    replace: bool,
    /// Change an entry that a Kubernetes resource manages, and take it from that resource
    #[arg(long)]
    release: bool,
    /// Metadata as key=value; repeatable
    #[arg(long)]
    meta: Vec<String>,
    /// SOURCE DESTINATION, or files with -file
    #[arg(required = true)]
    arguments: Vec<String>,
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for CreateCommand {
    const PATH: &'static str = "intention create";
    const ABOUT: &'static str = "Allow or deny connections from one service to another";
    const DETAILS: &'static str = "\
api.prod is the service api in the qualified namespace prod. '*.prod' is all services of that
namespace, and '*.default' is all names without a namespace. Consul's forms prod/api, 'prod/*' and
'*/*' work too.

If a Kubernetes resource manages the destination, a deny overrides it until you delete the deny.
Other changes belong in the resource.

Examples:
  lictor intention create web db
  lictor intention create -deny '*' db
  lictor intention create -replace -deny web db
  lictor intention create web.staging db.prod
  lictor intention create -deny '*' '*.prod'
  lictor intention create 'prod/*' prod/db";

    async fn run(self) -> anyhow::Result<ExitCode> {
        if self.allow && self.deny {
            anyhow::bail!("Only one of -allow or -deny may be specified.");
        }
        let client = self.api.client()?;
        for intention in self.intentions()? {
            self.create(&client, &intention).await.with_context(|| {
                format!("Error creating intention {:?}", super::describe(&intention))
            })?;
            output::print_escaped_line(format!("Created: {}", super::describe(&intention)));
            warn_about_plain_namespaces(&client, &intention).await;
        }
        Ok(ExitCode::SUCCESS)
    }
}

impl CreateCommand {
    fn intentions(&self) -> anyhow::Result<Vec<Intention>> {
        if self.file {
            // The query of the exact endpoint must name the peer too.
            let join = |it: Intention| Intention {
                source_name: it.source().into_owned(),
                source_peer: String::new(),
                ..it
            };
            return self.arguments.iter().map(|path| read(Path::new(path)).map(join)).collect();
        }
        let [source, destination] = &self.arguments[..] else {
            anyhow::bail!(
                "Must specify two arguments: source and destination. Flags come before the \
                 arguments, as in: lictor intention create -deny web db"
            );
        };
        Ok(vec![Intention {
            source_name: source.clone(),
            destination_name: destination.clone(),
            source_type: SOURCE_TYPE_CONSUL.to_owned(),
            action: Some(super::action(self.deny)),
            meta: parse_key_value_pairs("meta", &self.meta)?,
            ..Intention::default()
        }])
    }

    /// Writes one intention.
    ///
    /// COMPAT: like Consul's CLI, this creates intentions with POST. Unlike
    /// `PUT /v1/connect/intentions/exact`, POST rejects duplicates and accepts `Meta`.
    async fn create(&self, client: &Client, intention: &Intention) -> anyhow::Result<()> {
        let existing =
            if self.replace { find_stored_intention(client, intention).await? } else { None };
        let query = Vec::from_iter(release_query(self.release));
        let answer = match existing {
            None => {
                let body = serde_json::to_vec(intention)?;
                client
                    .send(Method::POST, "/v1/connect/intentions", &query, body.into())
                    .await
                    .and_then(Answer::success)?
            }
            Some(existing) if existing.id.is_empty() => {
                let query = [&source_and_destination_query(intention)[..], &query].concat();
                client.put_json(EXACT_INTENTION_API_PATH, &query, intention).await?
            }
            Some(existing) => {
                let path = format!("/v1/connect/intentions/{}", existing.id);
                client.put_json(&path, &query, intention).await?
            }
        };
        output::print_response_warning(&answer);
        Ok(())
    }
}

/// Warns if a wildcard names a namespace with plain names, because it matches none of them.
async fn warn_about_plain_namespaces(client: &Client, intention: &Intention) {
    let names = [&intention.source_name, &intention.destination_name];
    let mut namespaces = Vec::from_iter(names.into_iter().filter_map(|it| wildcard_namespace(it)));
    namespaces.dedup();
    if namespaces.is_empty() {
        return;
    }
    let owners = Box::pin(NameOwners::fetch(client)).await;
    for namespace in namespaces {
        if let Some(name) = owners.first_plain_name(namespace) {
            output::print_error_line(format!(
                "Warning: *.{namespace} does not match the plain names of namespace {namespace}, \
                 such as {name}. Name each service, or convert the namespace: {}",
                conversion_commands(namespace)
            ));
        }
    }
}

/// Returns `shop` for `*.shop` and `shop/*`.
fn wildcard_namespace(name: &str) -> Option<&str> {
    Pattern::parse(name).namespace().or_else(|| name.strip_suffix("/*"))
}

/// Reads the stored intention with the same source and destination.
async fn find_stored_intention(
    client: &Client,
    intention: &Intention,
) -> anyhow::Result<Option<Intention>> {
    let found =
        client.get(EXACT_INTENTION_API_PATH, &source_and_destination_query(intention)).await?;
    if found.status == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    Ok(Some(found.success()?.json()?))
}

/// Returns the query parameters that select an intention by source and destination.
fn source_and_destination_query(intention: &Intention) -> [(&'static str, &str); 2] {
    [("source", &intention.source_name), ("destination", &intention.destination_name)]
}

fn read(path: &Path) -> anyhow::Result<Intention> {
    let text =
        text_file::read_bytes(path).with_context(|| format!("reading {}", path.display()))?;
    wire::from_slice(&text).with_context(|| format!("reading {}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead, BufReader, Read, Write},
        net::TcpListener,
        thread::{self, JoinHandle},
    };

    use super::*;
    use crate::go_flags::parse;

    /// Starts a mock agent that sends one (status, body) response per request. The thread returns
    /// each request as its request line, without the HTTP version, followed by its body.
    fn start_mock_agent(responses: &'static [(&str, &str)]) -> (String, JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let requests = thread::spawn(move || {
            let respond = |(status, body): &(&str, &str)| {
                let (stream, _) = listener.accept().unwrap();
                let mut reader = BufReader::new(&stream);
                let (mut request, mut length) = (String::new(), 0);
                reader.read_line(&mut request).unwrap();
                loop {
                    let mut header = String::new();
                    reader.read_line(&mut header).unwrap();
                    match header.trim_end().split_once(": ") {
                        Some(("content-length", value)) => length = value.parse().unwrap(),
                        Some(_) => {}
                        None => break,
                    }
                }
                let mut sent = vec![0; length];
                reader.read_exact(&mut sent).unwrap();
                let head = format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: ");
                write!(&stream, "{head}{}\r\n\r\n{body}", body.len()).unwrap();
                let line = request.trim_end().trim_end_matches(" HTTP/1.1");
                format!("{line} {}", String::from_utf8(sent).unwrap()).trim_end().to_owned()
            };
            responses.iter().map(respond).collect()
        });
        (address, requests)
    }

    /// Runs the command against [`start_mock_agent`] and returns the requests.
    async fn create(words: &[&str], responses: &'static [(&str, &str)]) -> Vec<String> {
        let (address, requests) = start_mock_agent(responses);
        let words = [&["-http-addr", &address][..], words].concat();
        let ran = parse::<CreateCommand>(&words).unwrap().run().await;
        assert!(ran.is_ok(), "{ran:?}");
        requests.join().unwrap()
    }

    #[tokio::test]
    async fn posts_intention_with_meta() {
        let words = ["-deny", "-meta", "team=a=b", "-meta=ticket=7", "web", "db"];
        let requests = create(&words, &[("200 OK", r#"{"ID":"x"}"#)]).await;
        let body = r#"{"SourceName":"web","DestinationName":"db","SourceType":"consul","Action":"deny","Meta":{"team":"a=b","ticket":"7"}}"#;
        let body: serde_json::Value = serde_json::from_str(body).unwrap();
        assert_eq!(requests.len(), 1);
        let sent = requests[0].strip_prefix("POST /v1/connect/intentions ").unwrap();
        let sent: serde_json::Value = serde_json::from_str(sent).unwrap();
        for (key, value) in body.as_object().unwrap() {
            assert_eq!(sent.get(key), Some(value), "{sent}");
        }
    }

    #[tokio::test]
    async fn namespace_wildcard_is_created_even_if_claims_are_unreadable() {
        let responses = &[("200 OK", r#"{"ID":"x"}"#), ("403 Forbidden", "Permission denied")];
        let requests = create(&["shop/*", "db.prod"], responses).await;
        assert!(requests[0].contains(r#""SourceName":"shop/*""#), "{requests:?}");
        assert_eq!(requests[1], "GET /v1/internal/claims?stale");
    }

    #[tokio::test]
    async fn replace_uses_id_or_exact_endpoint() {
        let lines = |requests: Vec<String>| -> Vec<String> {
            let line = |request: &String| request.split(" {").next().unwrap_or_default().to_owned();
            requests.iter().map(line).collect()
        };
        let words = ["-replace", "web", "db"];
        let exact = "/v1/connect/intentions/exact?source=web&destination=db";
        let none = create(&words, &[("404 Not Found", ""), ("200 OK", r#"{"ID":"x"}"#)]).await;
        assert_eq!(lines(none), [format!("GET {exact}"), "POST /v1/connect/intentions".to_owned()]);
        let of_entry = create(
            &words,
            &[("200 OK", r#"{"SourceName":"web","DestinationName":"db"}"#), ("200 OK", "true")],
        )
        .await;
        assert_eq!(lines(of_entry), [format!("GET {exact}"), format!("PUT {exact}")]);
        let with_id = create(
            &words,
            &[
                ("200 OK", r#"{"ID":"7","SourceName":"web","DestinationName":"db"}"#),
                ("200 OK", r#"{"ID":"7"}"#),
            ],
        )
        .await;
        assert_eq!(
            lines(with_id),
            [format!("GET {exact}"), "PUT /v1/connect/intentions/7".to_owned()]
        );
    }
}
