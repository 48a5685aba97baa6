//! Access rules: the credential that each endpoint requires. Verifying credentials happens
//! elsewhere.

use std::collections::HashMap;

use hyper::Method;

use crate::limits::request_classes::RequestClass;
use swell_rules::authorization::access::Permission;
use swell_values::principal::Role;

/// The credential that an endpoint requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// No credential. The response reveals only that a server runs here.
    Nothing,
    /// The token or certificate of a machine with one of these roles.
    OneOf(&'static [Role]),
    /// A person or service account with a permission, or one of these machines.
    Permission { permission: Permission, on: On, machines: &'static [Role] },
    /// The permission to read the repository, or to push to it. A runner may fetch. Git sends the
    /// token as the password.
    Git,
    /// A forge's signature. The endpoint verifies it, because the signature covers the body.
    Signature,
    /// The secret of a join token.
    JoinToken,
    /// A machine's certificate, which is accepted even if it has expired.
    Certificate,
}

/// The resource on which a permission is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum On {
    /// The site. The answer holds nothing that belongs to a team, unless it is for administrators.
    Site,
    /// The resource that the path names.
    Path,
    /// The `pipeline` of the JSON body, which must be a required field.
    Body,
    /// The site, and the handler filters its answer. If the handler does not take `CallerRights`,
    /// its answer is discarded.
    Filtered,
    /// The resource of the command that the handler proposes. The rules check it.
    Command,
}

impl Needs {
    /// Also admits machines with these roles.
    pub(crate) const fn or(self, machines: &'static [Role]) -> Self {
        match self {
            Self::Permission { permission, on, .. } => {
                Self::Permission { permission, on, machines }
            }
            other => other,
        }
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

/// Requires a person or a service account with `permission`.
pub const fn may(permission: Permission, on: On) -> Needs {
    Needs::Permission { permission, on, machines: &[] }
}

pub const ACCOUNT: Needs = may(Permission::UseOwnAccount, On::Site);
pub const SITE: Needs = may(Permission::ReadSite, On::Site);
pub const FILTERED: Needs = may(Permission::ReadSite, On::Filtered);
pub const READ: Needs = may(Permission::Read, On::Path);
pub const ADMIN: Needs = may(Permission::Administer, On::Site);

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
        let method = if method == Method::HEAD { Method::GET } else { method.clone() };
        self.0.get(path)?.iter().find(|rule| rule.method == method)
    }
}
