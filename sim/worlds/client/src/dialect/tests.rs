//! Tests that a client detects wrong answers to the extra requests that its dialect sends.

use detcd::api::Code;
use detcd_wire::grpc::{ChannelEvent, Ending, Fields};
use detsim_kernel::seed::Streams;

use super::*;

fn dialect(seed: u64) -> Dialect {
    Dialect::new(Streams::new(seed).stream("test"), false)
}

#[test]
fn a_timeout_is_legal_and_ends_at_most_one_unit_late() {
    let mut dialect = dialect(1);
    for left in [0, 1, 999, 5_000_000_000, 3_600_000_000_000].map(Duration::from_nanos) {
        for _ in 0..50 {
            let text = dialect.timeout(left);
            let (digits, letter) = text.split_at(text.len() - 1);
            let unit = UNITS.iter().find(|it| letter.starts_with(it.1)).unwrap().0;
            let nanos = digits.parse::<u128>().unwrap() * unit;
            assert!((1..=8).contains(&digits.len()) && nanos > 0, "{text}");
            assert!(
                (left.as_nanos() * 31 / 32..=left.as_nanos() + unit).contains(&nanos),
                "{text}"
            );
        }
    }
}

#[test]
fn an_aside_that_ends_with_another_code_is_an_error() {
    let mut errors = 0;
    for seed in 0..8 {
        let (mut habits, mut channel) = grpc::Habits::open(dialect(seed), 1 << 16);
        let own: Vec<u32> = (0..200)
            .map(|_| habits.begin_call(&mut channel, "/a/b", Fields::new(), None))
            .collect();
        for stream in (own[0]..own[199]).step_by(2) {
            let ending = Ending::Failed(Code::DataLoss, String::new());
            let taken = habits.intercept(&ChannelEvent::Ended { stream, ending }, &mut channel);
            assert_eq!(taken.is_ok(), own.contains(&stream), "{taken:?}");
            errors += usize::from(taken.is_err());
        }
    }
    assert!(errors > 0);
}

#[test]
fn a_first_request_with_another_status_is_an_error() {
    for seed in 0..20 {
        assert!(
            http::Habits::open(dialect(seed), "host", &mut Vec::new()).check_greeting(418).is_err()
        );
    }
}
