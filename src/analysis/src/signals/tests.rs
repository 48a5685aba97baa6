//! Tests each signal.
