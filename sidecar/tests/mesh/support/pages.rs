//! A minimal HTTP client and server for tests.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex},
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use super::TEST_TIMEOUT;

/// Sends a request such as `GET /ready`; returns the response with its head.
pub(crate) async fn request(to: SocketAddr, line: &str) -> io::Result<String> {
    let page = async {
        let mut stream = TcpStream::connect(to).await?;
        let head = format!("{line} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n");
        stream.write_all(head.as_bytes()).await?;
        let mut page = String::new();
        stream.read_to_string(&mut page).await?;
        Ok(page)
    };
    timeout(TEST_TIMEOUT, page).await.expect("a page in time")
}

/// An HTTP application that records its requests.
pub(crate) struct HttpApplication {
    pub(crate) address: SocketAddr,
    asked: Arc<Mutex<Vec<String>>>,
}

impl HttpApplication {
    /// Starts an application that always sends the raw HTTP response `response`.
    pub(crate) async fn start(response: &'static str) -> Self {
        Self::respond(move |_, _| response.to_owned()).await
    }

    /// Starts an application that computes each response from the request's head and its own port.
    pub(crate) async fn respond(respond: impl Fn(&str, u16) -> String + Send + 'static) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let (address, asked) = (listener.local_addr().unwrap(), Arc::default());
        let pages = Self { address, asked: Arc::clone(&asked) };
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let head = read_head(&mut stream).await;
                let response = respond(&head, address.port());
                asked.lock().unwrap().push(head);
                // A sidecar resets the connection if an intention changes meanwhile.
                drop(stream.write_all(response.as_bytes()).await);
            }
        });
        pages
    }

    /// Returns the heads of all requests so far.
    pub(crate) fn request_heads(&self) -> Vec<String> {
        self.asked.lock().unwrap().clone()
    }
}

async fn read_head(stream: &mut TcpStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if stream.read_buf(&mut head).await.unwrap_or(0) == 0 {
            break;
        }
    }
    String::from_utf8(head).unwrap()
}
