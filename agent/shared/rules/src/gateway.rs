//! Rules for the requests that enter the mesh through a gateway: hosts, routes, rewrites, redirects,
//! CORS, the client's address and access policies.

mod access;
pub mod convert;
mod cors;
mod forwarded;
mod hosts;
mod matches;
mod networks;
mod path_change;
mod precedence;
mod redirect;
mod route;
mod sections;
#[cfg(test)]
mod tests;

pub use self::{
    access::{access_policy, describe_policy, new_access_policy},
    cors::{Cors, preflight_method},
    forwarded::{Client, FORWARDED_HOST, ForwardingTrust},
    hosts::{HostMap, HostPattern},
    matches::{RouteMatches, has_lower_case_path, ignoring_case},
    networks::NetworkFilter,
    path_change::{PathChange, has_dot_segment},
    precedence::{HostRank, sort_by_precedence, sort_by_rank},
    redirect::Redirect,
    route::{Guard, Mirror, Route, Split, check_route, check_usable_route, is_acme_route},
    sections::Sections,
};
