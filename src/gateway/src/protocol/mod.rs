//! The rules of HTTP that any proxy follows: header fields, request bodies, and closing a
//! connection. These modules must not know about services or instances.

pub mod body;
pub mod caching;
pub mod closing;
pub mod headers;
pub mod media_type;
pub mod proxy_header;
pub mod stored_body;
