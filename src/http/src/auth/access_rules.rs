//! Access rules: the credential that each endpoint requires. Verifying credentials happens
//! elsewhere.

use std::collections::HashMap;

use hyper::Method;

use crate::limits::request_classes::RequestClass;
use swell_values::principal::Role;

/// The credential that an endpoint requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// No credential. The response reveals only that a server runs here.
    Nothing,
    /// A token that allows one of these roles.
    OneOf(&'static [Role]),
    /// A viewer's or runner's token to fetch, and a developer's token to push. Git sends the token
    /// as the password.
    Git,
    /// A forge's signature. The endpoint verifies it, because the signature covers the body.
    Signature,
    /// The secret of a join token.
    JoinToken,
    /// A machine's certificate, which is accepted even if it has expired.
    Certificate,
}

impl Needs {
    /// The lowest role with which a person may make the request. `None` if the request requires no
    /// role, or a machine's role.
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
    /// Whether the request body is a stream with its own limits. Such a request may take longer
    /// than the request timeout.
    pub streams: bool,
    /// The class whose concurrency limit applies to this endpoint.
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
        for rule in rules {
            by_path.entry(rule.path.clone()).or_default().push(rule);
        }
        Self(by_path)
    }

    /// Returns the rule of an endpoint. `path` is the pattern that the router matched.
    pub fn find(&self, method: &Method, path: &str) -> Option<&Rule> {
        self.0.get(path)?.iter().find(|rule| rule.method == *method)
    }
}
