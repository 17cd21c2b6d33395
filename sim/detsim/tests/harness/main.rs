//! Tests of the harness that need a world.

mod active_faults;
mod answers;
mod checkers;
mod control_plane;
mod decoding;
mod delays;
mod exemptions;
mod expected_findings;
mod flags;
mod floors;
mod hints;
mod invariance;
mod language;
mod nemeses;
mod pace;
mod registry;
mod runs;
mod short_profiles;
mod shrinking;
mod states;
mod subjects;
