//! Tests of snapshots, restores and moves.
