//! Blocking queries and consistency modes.
//!
//! Handlers use [`Context::respond`] for reads that thousands of clients may issue at once. It
//! serializes the response once and shares it. Other handlers use [`Context::read`], which returns
//! the data. The catalog variants are [`Context::respond_from_catalog`] and
//! [`Context::read_catalog`].
//!
//! On a server, `?cached` is a default read, because the state is already in memory. The `cached`
//! module handles it on client agents.
//!
//! Source: Consul "Blocking Queries" and "Consistency Modes".

use std::{sync::Arc, time::Duration};

use lictor_api::{
    GoDuration,
    query::{Consistency, QueryMeta, QueryOptions},
};
use lictor_core::{
    acl::Caller,
    state::{State, Topic, WatchSet},
};

use super::{Context, HttpError, Request, Response};
use crate::{RequestExt, ResponseExt};

/// A function that builds a response from the cluster state, with only the entries that a caller
/// may see (`None` disables ACL filtering). The response is shared between requests, so it must
/// depend only on these arguments, the path and the query string.
type ResponseBuilder<'a> =
    &'a (dyn Fn(&State, Option<&Caller>) -> Result<Response, HttpError> + Sync);

/// Parses the index, wait time and consistency mode. Fails on invalid values and conflicting modes.
pub(crate) fn query_options(request: &Request) -> Result<QueryOptions, HttpError> {
    let index = match request.param("index").filter(|text| !text.is_empty()) {
        Some(text) => text.parse().map_err(|_| HttpError::InvalidIndex)?,
        None => 0,
    };
    let wait = match request.param("wait").filter(|text| !text.is_empty()) {
        Some(text) => Some(text.parse::<GoDuration>().map_err(|_| HttpError::InvalidWait)?),
        None => None,
    };
    Ok(QueryOptions {
        index,
        wait: wait.filter(|wait| !wait.is_zero()).map(|wait| wait.0),
        consistency: parse_consistency_mode(request)?,
        max_stale: max_stale(request)?,
    })
}

fn max_stale(request: &Request) -> Result<Option<Duration>, HttpError> {
    let Some(text) = request.param("max_stale").filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    let age = text.parse::<GoDuration>();
    age.map(|age| Some(age.0)).map_err(|_| HttpError::InvalidMaxStale(text.to_owned()))
}

fn parse_consistency_mode(request: &Request) -> Result<Consistency, HttpError> {
    let stale = request.has("stale") || max_stale(request)?.is_some();
    let consistent = request.has("consistent");
    match (stale, consistent) {
        (true, true) => Err(HttpError::StaleWithConsistent),
        (_, true) if request.has("cached") => Err(HttpError::CachedWithConsistent),
        (_, true) => Ok(Consistency::Consistent),
        // `?leader` overrides `?stale` and selects the default mode.
        (true, _) if !request.has("leader") => Ok(Consistency::Stale),
        _ => Ok(Consistency::Default),
    }
}

impl Context {
    /// Returns the wait time of a blocking query: `requested` or `default_query_time`, capped at
    /// `max_query_time`.
    pub fn wait(&self, requested: Option<Duration>) -> Duration {
        let bounds = self.agent.config.load().queries;
        requested.unwrap_or(bounds.default_wait).min(bounds.max_wait)
    }

    /// Runs `read` on the cluster state in the request's consistency mode. A blocking query first
    /// waits for a change after the request's index. `topics` lists the parts of the state to
    /// watch, and must cover everything that the result depends on.
    ///
    /// The wait can last minutes, so callers must authorize both before and after this call.
    ///
    /// # Errors
    /// Fails on invalid query parameters, or with [`HttpError::Server`] if the read fails.
    pub async fn read<T>(
        &self,
        request: &Request,
        topics: impl Into<WatchSet>,
        read: impl FnOnce(&State) -> T,
    ) -> Result<(QueryMeta, T), HttpError> {
        let (options, topics): (_, WatchSet) = (self.options(request)?, topics.into());
        let (meta, state) = self.query(&options, &topics).await?;
        Ok((meta, read(&state)))
    }

    /// Like [`Self::read`], but also handles the catalog parameters. With `?peer=` the state has
    /// only that peer's catalog.
    ///
    /// # Errors
    /// Also fails with [`HttpError::SamenessGroup`] for `?sg=`.
    pub async fn read_catalog<T>(
        &self,
        request: &Request,
        topics: impl Into<WatchSet>,
        read: impl FnOnce(&State) -> T,
    ) -> Result<(QueryMeta, T), HttpError> {
        match requested_peer(request)? {
            None => self.read(request, topics, read).await,
            Some(peer) => {
                let topics = topics.into().in_peer(peer);
                self.read(request, topics, |state| read(&state.of_peer(peer))).await
            }
        }
    }

    /// Returns the caller that filters the result of [`Self::read_catalog`].
    pub(super) fn catalog_viewer(&self, request: &Request) -> Result<Option<Caller>, HttpError> {
        let is_imported = requested_peer(request)?.is_some();
        Ok(self.viewer()?.map(|it| if is_imported { it.for_imports() } else { it }))
    }

    /// Returns the request's query options with the effective wait time.
    fn options(&self, request: &Request) -> Result<QueryOptions, HttpError> {
        let options = request.options()?;
        Ok(QueryOptions { wait: Some(self.wait(options.wait)), ..options })
    }

    /// Waits as described in [`Self::read`], then returns the cached view or the server's state.
    async fn query(
        &self,
        options: &QueryOptions,
        topics: &WatchSet,
    ) -> Result<(QueryMeta, Arc<State>), HttpError> {
        let Some(view) = &self.view else {
            return Ok(self.server()?.query(options, topics).await?);
        };
        let found = crate::cached::query_view(view, options, topics).await?;
        self.refresh().await?;
        Ok(found)
    }

    /// Like [`Self::read`], but builds the response with `write` and shares it through the agent's
    /// response cache.
    ///
    /// Identical requests share a response if they wait for the same change, or if they are
    /// repeated before anything has changed.
    pub async fn respond(
        &self,
        request: &Request,
        topics: WatchSet,
        write: ResponseBuilder<'_>,
    ) -> Result<Response, HttpError> {
        let options = self.options(request)?;
        let index = options.index;
        let question = (index > 0).then(|| self.agent.response_cache.register(request));
        let (meta, state) = self.query(&options, &topics).await?;
        let viewer = self.viewer()?;
        let indented = self.agent.config.load().pretty_json;
        let write = || {
            let response = write(&state, viewer.as_ref());
            response.map(|it| it.finish(indented, request.has("pretty"), request.accepts_gzip()))
        };
        // A blocking query that timed out bypasses the response cache, because the cache would keep
        // its response in memory for as long as identical queries are still waiting.
        let respond = || match question.filter(|_| meta.index > index) {
            Some(question) => question.get_or_write(&state, viewer.as_ref(), write),
            None if index == 0 && self.is_reusable(request, &topics) => {
                self.agent.response_cache.get_or_write(request, meta.index, viewer.as_ref(), write)
            }
            None => write(),
        };
        Ok(request.filtering(respond).await?.with_meta(&meta))
    }

    /// Returns whether the response can be cached until the watched parts of the state (`topics`)
    /// change. Only lists of a service's instances are cached this way. They are the most expensive
    /// responses to serialize.
    fn is_reusable(&self, request: &Request, topics: &WatchSet) -> bool {
        let is_narrow = |topic: &Topic| {
            matches!(topic, Topic::Service(_) | Topic::Connect(_) | Topic::ConfigKind(_))
        };
        // Three kinds of responses are not reusable:
        // - Responses from a client agent's cached view, because they are filtered for one token.
        // - Responses to `?near`, because they depend on network coordinates, which `topics` does
        //   not watch. Add any similar parameter here.
        // - Responses to `?token`, because the secret would stay in the cache key after the
        //   request.
        self.view.is_none()
            && topics.iter().all(is_narrow)
            && !request.has("near")
            && !request.has("token")
    }

    /// Like [`Self::respond`], but handles `?peer=` and `?sg=` as [`Self::read_catalog`] does.
    pub async fn respond_from_catalog(
        &self,
        request: &Request,
        topics: WatchSet,
        write: ResponseBuilder<'_>,
    ) -> Result<Response, HttpError> {
        let peer = requested_peer(request)?;
        let topics = peer.map(|peer| topics.in_peer(peer)).unwrap_or(topics);
        let write = |state: &State, viewer: Option<&Caller>| match peer {
            Some(peer) => write(&state.of_peer(peer), viewer.map(Caller::for_imports).as_ref()),
            None => write(state, viewer),
        };
        self.respond(request, topics, &write).await
    }
}

/// Rejects sameness groups.
pub(super) fn requested_peer(request: &Request) -> Result<Option<&str>, HttpError> {
    let named = |parameter| request.param(parameter).filter(|value| !value.is_empty());
    named("sg").map_or(Ok(named("peer")), |_| Err(HttpError::SamenessGroup))
}
