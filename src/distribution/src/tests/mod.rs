//! Real distributors on loopback, with servers, neighbors and caches that are honest, broken or
//! hostile.

mod caches;
mod neighbors;
mod servers;
mod support;
