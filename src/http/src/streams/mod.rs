//! Long-lived answers: the event log, the output of services, and the WebSocket of a session.

pub mod event_pages;
pub mod event_reads;
pub mod event_stream;
pub mod log_merge;
pub mod log_relay;
pub mod server_list;
pub mod session_socket;
pub mod shared_event_tail;
