//! A compact copy of a request's head, with which new rules can decide a running request.

use http::{HeaderName, HeaderValue, Method, Request, request::Parts};

/// No part of a head can contain this byte.
const SEPARATOR: u8 = b'\n';

/// Unlike a clone of the head, this takes one allocation, and keeps no read buffer alive.
pub struct SavedHead {
    method: Method,
    /// The target, and the name and value of each header.
    text: Box<[u8]>,
}

impl SavedHead {
    pub fn new(head: &Parts) -> Self {
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let sizes = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 2);
        let mut text = Vec::with_capacity(target.len() + sizes.sum::<usize>());
        text.extend_from_slice(target.as_bytes());
        for (name, value) in &head.headers {
            for part in [name.as_str().as_bytes(), value.as_bytes()] {
                text.push(SEPARATOR);
                text.extend_from_slice(part);
            }
        }
        Self { method: head.method.clone(), text: text.into() }
    }

    /// Returns the method, the target and the headers. They were valid before, so `None` is unexpected.
    pub fn restore(&self) -> Option<Parts> {
        let mut parts = self.text.split(|byte| *byte == SEPARATOR);
        let (mut head, ()) = Request::new(()).into_parts();
        head.method = self.method.clone();
        head.uri = http::uri::PathAndQuery::try_from(parts.next()?).ok()?.into();
        while let Some((name, value)) = parts.next().zip(parts.next()) {
            let name = HeaderName::from_bytes(name).ok()?;
            head.headers.try_append(name, HeaderValue::from_bytes(value).ok()?).ok()?;
        }
        Some(head)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restores_the_method_the_target_and_every_header() {
        for target in ["*", "//a/%2e?b=%0A&c", "/ü"] {
            let request = Request::patch(target)
                .header("a", "")
                .header("a", "\t2")
                .header("b", "é".as_bytes());
            let (head, ()) = request.body(()).unwrap().into_parts();
            let restored = SavedHead::new(&head).restore().unwrap();
            assert_eq!((restored.method, restored.uri), (head.method, head.uri));
            assert_eq!(restored.headers, head.headers);
        }
    }
}
