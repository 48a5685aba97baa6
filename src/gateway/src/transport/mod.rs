//! Carries requests to instances, and their responses and tunnels back. These modules never choose
//! an instance, and never decide about a retry.

pub mod abandoned;
pub mod grpc_probe;
pub mod gzip;
pub mod outgoing;
pub mod read_ahead;
pub mod response_body;
pub mod turn;
pub mod upgrade;
pub mod upstream;
pub mod worker_hold;
