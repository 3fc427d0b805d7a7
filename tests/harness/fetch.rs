//! A minimal blocking HTTP/1.1 client, so that tests of a local agent do not need curl.
//!
//! Like `curl -s`, the functions ignore the status code and return an empty string if the request
//! fails. Trailing whitespace is removed from the body.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::TcpStream,
    time::Duration,
};

const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a GET request to an `http://` URL and returns the response body.
pub fn get(url: &str) -> String {
    send_request("GET", url, None).unwrap_or_default()
}

/// Sends a PUT request to an `http://` URL and returns the response body.
pub fn put(url: &str, body: &str) -> String {
    send_request("PUT", url, Some(body)).unwrap_or_default()
}

/// Sends a DELETE request to an `http://` URL and returns the response body.
pub fn delete(url: &str) -> String {
    send_request("DELETE", url, None).unwrap_or_default()
}

fn send_request(method: &str, url: &str, body: Option<&str>) -> io::Result<String> {
    send_with_headers(method, url, "", body)
}

/// Each line of `headers` ends with CRLF.
pub(crate) fn send_with_headers(
    method: &str,
    url: &str,
    headers: &str,
    body: Option<&str>,
) -> io::Result<String> {
    let target = url.strip_prefix("http://").expect("the URL starts with http://");
    let (address, path) = target.split_once('/').unwrap_or((target, ""));
    let rest = match body {
        Some(body) => format!("Content-Length: {}\r\n\r\n{body}", body.len()),
        None => "\r\n".to_owned(),
    };
    let request = format!("{method} /{path} HTTP/1.1\r\nHost: {address}\r\n{headers}{rest}");
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    stream.write_all(request.as_bytes())?;
    let body = read_response(BufReader::new(stream))?;
    Ok(String::from_utf8_lossy(&body).trim_end().to_owned())
}

/// Reads one response and returns its body.
fn read_response(mut reader: BufReader<TcpStream>) -> io::Result<Vec<u8>> {
    let mut head = String::new();
    while reader.read_line(&mut head)? > "\r\n".len() {}
    head.make_ascii_lowercase();

    let mut body = Vec::new();
    if head.starts_with("http/1.1 204") {
        return Ok(body);
    }
    if !head.contains("transfer-encoding: chunked") {
        let length = head.lines().find_map(|line| line.strip_prefix("content-length:"));
        let length = length.and_then(|length| length.trim().parse().ok()).unwrap_or(u64::MAX);
        reader.take(length).read_to_end(&mut body)?;
        return Ok(body);
    }
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let size = u64::from_str_radix(line.trim(), 16).map_err(io::Error::other)?;
        if size == 0 {
            return Ok(body);
        }
        reader.by_ref().take(size).read_to_end(&mut body)?;
        reader.read_exact(&mut [0; 2])?;
    }
}
