//! What servers and runners both compute about build caches.

pub mod keys;
