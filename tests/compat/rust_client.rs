//! Programs written against the released versions of `lictor_api`. If one stops compiling, restore
//! the API instead of changing the program.

#[path = "released/types.rs"]
mod types;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};

use bytes::Bytes;
use harness::Agent;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use lictor_api::{
    client::{
        Answer, Client, ClientError, Config, ConfigError, Download, Token, Transport,
        TransportError, Upload, escape, path_and_query,
    },
    types::{kv::KvPair, session::DEFAULT_CHECK},
};
use serde_json::{Value, json};

const _: fn() -> Result<Config, ConfigError> = Config::from_env;
const _: fn(&str) -> Option<String> = Config::variable;
const _: fn(PathBuf) -> Result<Token, ConfigError> = Config::token_from_file;
const _: fn(&Token) -> Result<Option<String>, ClientError> = Token::read;
const _: fn(&Client) -> &str = Client::base;
const _: fn(String, StatusCode, HeaderMap, Bytes) -> Answer = Answer::new;
const _: fn(&Answer) -> Result<Value, ClientError> = Answer::document;
const _: fn(&ClientError) -> bool = ClientError::is_retryable;
const _: fn(&ClientError) -> Option<StatusCode> = ClientError::status;

#[tokio::test]
async fn released_client_writes_reads_and_deletes() -> Result<(), ClientError> {
    let agent = Agent::dev(json!({}));
    let config = Config::from_vars(|name| (name == "CONSUL_HTTP_ADDR").then(|| agent.url("")));
    let config = Config { token: Token::None, stale: false, ..config.unwrap() };
    let client = Client::new(config).unwrap().with_timeout(Duration::from_secs(30));
    let path = format!("/v1/kv/{}", escape("a b"));

    assert!(client.put(&path, &[("flags", "7")], Bytes::from("one")).await?.json::<bool>()?);
    let pairs: Vec<KvPair> = client.get_json(&path, &[]).await?;
    let KvPair { key, flags, value, modify_index, .. } = &pairs[0];
    assert_eq!((key.as_str(), *flags, &value[..]), ("a b", 7, &b"one"[..]));

    client.put_json(&path, &[], &2).await?;
    let response: Answer = client.get(&path, &[("raw", "")]).await?.success()?;
    assert_eq!(response.text(), "2");
    assert!(response.index() > *modify_index);
    let mut download: Download = client.download(&path, &[("raw", "")]).await?;
    assert_eq!(download.next().await?, Some(Bytes::from("2")));

    client.delete(&path, &[]).await?;
    let response = client.send(Method::GET, &path, &[], Bytes::new()).await?;
    assert_eq!(response.status, StatusCode::NOT_FOUND);
    assert!(matches!(response.success(), Err(ClientError::Status { .. })));
    Ok(())
}

#[tokio::test]
async fn released_transport_reads_an_uploaded_file() -> Result<(), TransportError> {
    let agent = Agent::dev(json!({}));
    let config = Config::from_vars(|name| (name == "CONSUL_HTTP_ADDR").then(|| agent.url("")));
    let config = config.unwrap();
    let transport = Transport::new(&config).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "one").unwrap();
    let upload = Upload::new(file.reopen().unwrap(), 3, |_: usize| {});
    Client::new(config).unwrap().upload("/v1/kv/a", &[], upload).await.unwrap();

    let url = format!("{}{}", transport.base_url(), path_and_query("/v1/kv/a", &[("raw", "")]));
    let request = Request::get(url).body(Bytes::new()).unwrap();
    let response: Response<Bytes> = transport.send(request, 1024).await?;
    assert_eq!(response.into_body(), Bytes::from("one"));
    Ok(())
}

#[test]
#[expect(deprecated, reason = "released programs use these functions")]
fn released_helpers_keep_their_results() {
    use lictor_api::{ordered, wire};

    assert_eq!(ordered::map([(2, 'a'), (1, 'b'), (2, 'c')]), BTreeMap::from([(1, 'b'), (2, 'c')]));
    assert_eq!(ordered::set([2, 1, 2]), BTreeSet::from([1, 2]));
    assert_eq!(DEFAULT_CHECK, "serfHealth");

    let mut unknown = Vec::new();
    let document = json!({"Key": "a", "Other": 1});
    let pair: KvPair = wire::from_value_collecting(document, &mut unknown).unwrap();
    assert_eq!((pair.key.as_str(), unknown), ("a", vec!["Other".to_owned()]));
}
