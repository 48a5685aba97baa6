//! Launches, probes and observes the processes of instances and tasks. This module does not decide
//! which of them should run.
//!
//! - `launch`: the command, environment and limits of an instance
//! - `ports_in_use`: the ports of all instances on this target
//! - `port_conflicts`: finds the other program that holds a port
//! - `watch`: the task that probes a running instance and waits for its exit
//! - `probe`: runs one health probe
//! - `listeners`: finds out that a program listens in the wrong place
//! - `warnings`: finds data that an instance will lose, and a full layer
//! - `run_lines`: the output of one process as lines
//! - `kept_output`: keeps the output of ended processes
//! - `logs`: filters and pages the output of a deployment
//! - `monitor`: the errors, CPU time and memory of each release's processes
//! - `usage`: the last minute's CPU and memory of each service
//! - `work`: the lines and CPU time of a service, in total and in its last minutes
//! - `console`: a task attempt's output and input, for users who watch it
//! - `failure_details`: the details that are kept of a failure

pub(crate) mod console;
pub(crate) mod failure_details;
pub(crate) mod kept_output;
pub(crate) mod launch;
pub(crate) mod listeners;
pub(crate) mod logs;
pub(crate) mod monitor;
pub(crate) mod port_conflicts;
pub(crate) mod ports_in_use;
pub(crate) mod probe;
pub(crate) mod run_lines;
mod usage;
mod warnings;
pub(crate) mod watch;
mod work;
