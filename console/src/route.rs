//! The paths under `/api/console/`.

use std::collections::BTreeSet;

use admin::http::StatusCode;
use admin::url::match_route;

use crate::url::Parameters;
use crate::{Call, Error, Reply, Result};

const TABLES: &[&[Route]] = &[
    crate::cluster::ROUTES,
    crate::groups::ROUTES,
    crate::links::ROUTES,
    crate::messages::ROUTES,
    crate::overview::ROUTES,
    crate::queues::ROUTES,
    crate::security::ROUTES,
    crate::topics::ROUTES,
];

type Handler = fn(&Call<'_>) -> Result<Reply>;

/// A method, a path and a handler. Path segments in capitals are parameters.
pub struct Route {
    method: &'static str,
    path: &'static str,
    pub(crate) handler: Handler,
    /// It is refused in read-only mode.
    pub(crate) is_change: bool,
}

impl Route {
    /// A read.
    pub const fn get(path: &'static str, handler: Handler) -> Self {
        Self { method: "GET", path, handler, is_change: false }
    }

    /// A read with a request body, sent with POST.
    pub const fn query(path: &'static str, handler: Handler) -> Self {
        Self { method: "POST", path, handler, is_change: false }
    }

    /// A change, sent with POST.
    pub const fn post(path: &'static str, handler: Handler) -> Self {
        Self { method: "POST", path, handler, is_change: true }
    }

    /// A change, sent with PUT.
    pub const fn put(path: &'static str, handler: Handler) -> Self {
        Self { method: "PUT", path, handler, is_change: true }
    }

    /// A change, sent with DELETE.
    pub const fn delete(path: &'static str, handler: Handler) -> Self {
        Self { method: "DELETE", path, handler, is_change: true }
    }
}

fn all() -> impl Iterator<Item = &'static Route> {
    TABLES.iter().copied().flatten()
}

/// The first route that matches, with the values of its parameters.
pub(crate) fn find(method: &str, segments: &[String]) -> Result<(&'static Route, Parameters)> {
    let mut allowed = BTreeSet::new();
    for route in all() {
        let Some(parameters) = match_route(route.path, segments) else { continue };
        if route.method == method {
            return Ok((
                route,
                parameters.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            ));
        }
        allowed.insert(route.method);
    }
    if allowed.is_empty() {
        return Err(Error::not_found("the console's API has no such path"));
    }
    Err(wrong_method(&Vec::from_iter(allowed).join(", ")))
}

pub(crate) fn wrong_method(allowed: &str) -> Error {
    Error::new(StatusCode::METHOD_NOT_ALLOWED, format!("use {allowed}")).with_header("allow", allowed)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_manual_lists_every_route() {
        let pages = fs::read_dir("../docs/reference/console-api").unwrap();
        let manual: String = pages.map(|page| fs::read_to_string(page.unwrap().path()).unwrap()).collect();
        let session = ["GET", "POST", "DELETE"].map(|method| (method, "session"));
        let routes = all().map(|route| (route.method, route.path)).chain(session);
        let missing: Vec<_> = routes
            .map(|(method, path)| format!("{method} /api/console/{path}"))
            .filter(|route| !['`', '?', '\n'].iter().any(|end| manual.contains(&format!("{route}{end}"))))
            .collect();
        assert!(missing.is_empty(), "{missing:#?}");
    }

    #[test]
    fn no_route_hides_another() {
        for route in all() {
            let segments: Vec<_> = route.path.split('/').map(str::to_owned).collect();
            assert_eq!(find(route.method, &segments).unwrap().0.path, route.path);
        }
    }
}
