//! Rules for HTTP requests: matching, rewriting, retries, hashing and permissions.
//!
//! Sidecars apply the rules to each request. Servers use the same code to validate config entries
//! and to explain decisions. A request is an [`http::request::Parts`] with an origin-form URI and a
//! `host` header, also for HTTP/2.
//!
//! INVARIANT: this crate uses no clock, randomness or I/O.

#![forbid(unsafe_code)]

pub mod authorization_headers;
mod condition;
pub mod convert;
mod description;
mod error;
mod expression;
mod fields;
#[cfg(test)]
mod fixtures;
pub mod gateway;
mod hashing;
mod header_editor;
mod header_template;
mod match_list;
mod normalization;
mod path;
mod permissions;
mod prefix_index;
mod reading;
mod retry;
mod rewrite;
mod shadowing;
mod text;

pub use self::{
    convert::{
        hash_policies, header_changes, jwt_requirement, permission, retry_policy, route_match,
    },
    description::describe_conditions,
    error::InvalidRule,
    expression::limit_regex_memory,
    fields::{cookie, query_parameter},
    hashing::{RequestHash, RequestHasher, stable_hash},
    header_editor::HeaderEditor,
    header_template::Variables,
    match_list::MatchList,
    normalization::{NormalizationError, normalize_request},
    path::PathForm,
    permissions::{AmbiguousRequest, Permissions, Verdict},
    retry::{RetryConditions, RetryFailure},
    rewrite::PrefixRewrite,
    shadowing::shadowing_route,
    text::TextMatcher,
};
