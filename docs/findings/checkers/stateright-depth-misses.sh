#!/usr/bin/env bash
# stateright 0.31.0: a depth-first search that is limited to depth 10 misses a violation two steps
# from the start.
#
# Expected: with `target_max_depth(10)` both searches look at all states that are well within ten
# steps of the start.
# Instead: the depth-first search marks a state as seen also where it meets it at the limit and does
# not check it. When it comes there again by a short way, it passes it by. A smaller limit finds the
# violation.
# Why it matters: models of consensus have no end, so they are checked to a depth, and depth-first
# to save memory. "No violation within ten steps" cannot be concluded from such a run.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

rust_program 'stateright = "=0.31.0"' <<'END'
use stateright::{Checker, Model, Property};

#[derive(Clone, Debug, Hash, PartialEq)]
enum State {
    Timeouts(u8),
    Restarted,
    TwoLeaders,
}

// Two ways lead to the fault: a restart and one more step, or nine timeouts.
struct Cluster;

impl Model for Cluster {
    type State = State;
    type Action = State;

    fn init_states(&self) -> Vec<State> {
        vec![State::Timeouts(0)]
    }

    fn actions(&self, state: &State, next: &mut Vec<State>) {
        match state {
            State::Timeouts(0) => next.extend([State::Restarted, State::Timeouts(1)]),
            State::Timeouts(8) | State::Restarted => next.push(State::TwoLeaders),
            State::Timeouts(count) => next.push(State::Timeouts(count + 1)),
            State::TwoLeaders => {}
        }
    }

    fn next_state(&self, _: &State, next: State) -> Option<State> {
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always("one leader", |_, state| *state != State::TwoLeaders)]
    }
}

fn tell(search: &str, checker: impl Checker<Cluster>) {
    match checker.join().discovery("one leader") {
        Some(path) => println!("{search}: violated after {} steps", path.into_actions().len()),
        None => println!("{search}: no violation"),
    }
}

fn main() {
    tell("breadth-first to 10", Cluster.checker().target_max_depth(10).spawn_bfs());
    tell("depth-first to 5", Cluster.checker().target_max_depth(5).spawn_dfs());
    tell("depth-first to 10", Cluster.checker().target_max_depth(10).spawn_dfs());
}
END

shows "$program" <<'END'
breadth-first to 10: violated after 2 steps
depth-first to 5: violated after 2 steps
depth-first to 10: no violation
END
