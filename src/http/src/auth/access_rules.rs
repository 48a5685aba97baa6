//! Access rules: what a request to each endpoint must prove. Knows nothing of how it is proved, nor
//! of what endpoints do.

use std::collections::HashMap;

use hyper::Method;

use crate::limits::request_classes::RequestClass;
use swell_model::principal::Role;

/// What a request must prove.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// Nothing: the answer reveals only that a server runs here.
    Nothing,
    /// A token that allows one of these roles.
    OneOf(&'static [Role]),
    /// A viewer's or runner's token to fetch, a developer's to push; git sends it as the password.
    Git,
    /// The signature of a forge, which the endpoint verifies, since it covers the body.
    Signature,
    /// The secret of a join token.
    JoinToken,
    /// The certificate of a machine, which may have expired.
    Certificate,
}

impl Needs {
    /// The least role with which a person may make the request. None if it takes no role, or one of
    /// a machine.
    pub fn least_person(self) -> Option<Role> {
        let Self::OneOf(roles) = self else { return None };
        [Role::Viewer, Role::Developer, Role::Admin]
            .into_iter()
            .find(|person| roles.iter().any(|role| role.is_person() && person.allows(*role)))
    }
}

/// The access rule of an endpoint.
#[derive(Debug, Clone)]
pub struct Rule {
    pub method: Method,
    /// The path with its parameters, as the router matches it.
    pub path: String,
    pub needs: Needs,
    /// The request body is a stream with limits of its own: the request may take longer than the
    /// request time-out.
    pub streams: bool,
    /// What bounds the requests to it.
    pub class: RequestClass,
}

pub const READ: Needs = Needs::OneOf(&[Role::Viewer]);
pub const WORK: Needs = Needs::OneOf(&[Role::Developer]);
pub const ADMIN: Needs = Needs::OneOf(&[Role::Admin]);
pub const CONTENT: Needs = Needs::OneOf(&[Role::Viewer, Role::Agent]);

/// The access rules, by path.
pub struct Rules(HashMap<String, Vec<Rule>>);

impl Rules {
    /// Groups rules by path.
    pub fn new(rules: Vec<Rule>) -> Self {
        let mut by_path: HashMap<String, Vec<Rule>> = HashMap::new();
        rules.into_iter().for_each(|rule| by_path.entry(rule.path.clone()).or_default().push(rule));
        Self(by_path)
    }

    /// The rule of an endpoint; `path` is the one that the router matched.
    pub fn find(&self, method: &Method, path: &str) -> Option<&Rule> {
        self.0.get(path)?.iter().find(|rule| rule.method == *method)
    }
}
