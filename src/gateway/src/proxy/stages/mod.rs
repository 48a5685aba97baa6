//! The stages of a request, one in each file. `proxy::path` lists their order. A stage never calls
//! another stage: it leaves what it has learned in the `Exchange`.

pub mod acme_challenge;
pub mod attempts;
pub mod client;
pub mod compression;
pub mod conditional;
pub mod host;
pub mod https_redirect;
pub mod keep_alive;
pub mod logging;
pub mod own_response;
pub mod recording;
pub mod relay;
pub mod request_body;
pub mod request_id;
pub mod response_buffer;
pub mod rewrite;
pub mod routing;
pub mod shared_cache;
pub mod skew;
pub mod tunnel;
pub mod user;
pub mod validation;
