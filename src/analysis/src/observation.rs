//! What a gateway knows about one exchange when it counts it.

use crate::{
    ending::{Class, Ending},
    route::Route,
    source::Source,
};

/// One exchange between a user and a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Observation<'a> {
    pub ending: Ending,
    /// The time that the release took. `None` if there was nothing to measure.
    pub latency_us: Option<u64>,
    /// The request's method and folded path, which need not be a route that anybody serves.
    pub shape: Route,
    pub source: Source,
    /// Whether the request carried a cookie or credentials, which scanners rarely do.
    pub is_identified: bool,
    /// Whether this is the failure of a stream that was already counted as a request.
    pub is_late: bool,
    /// May be empty.
    pub request_id: &'a str,
}

impl Observation<'_> {
    /// An exchange of which only the result is known.
    pub fn of(ending: Ending, latency_us: Option<u64>) -> Self {
        Self {
            ending,
            latency_us,
            shape: Route::default(),
            source: Source::default(),
            is_identified: false,
            is_late: false,
            request_id: "",
        }
    }
}

/// How an exchange relates to a release's usual traffic. [`crate::Profile`] supplies it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Familiarity {
    /// The request's route, if the release is known to serve it.
    pub route: Option<Route>,
    /// Whether users come from so many addresses that the weight of each is bounded.
    pub has_many_sources: bool,
    /// Whether the request looks like a scanner's, so that it says nothing about the release.
    pub is_stray: bool,
    /// Whether the request's address has carried much of the traffic, and was served well.
    pub is_main_client: bool,
}

impl Familiarity {
    /// Whether a route that used to be served was not found. A few clients may all be asking for an
    /// id that does not exist, so a route with ids counts only among many addresses.
    pub(crate) fn is_route_lost(&self, ending: Ending) -> bool {
        ending == Ending::Status(404)
            && self.route.is_some_and(|route| self.has_many_sources || !route.is_folded())
    }

    /// The class of an exchange. Lacking a method that was never served is like a 404.
    pub fn class_of(&self, ending: Ending) -> Class {
        if ending.is_unimplemented() && self.route.is_none() {
            Class::Unusual
        } else {
            ending.class()
        }
    }
}
