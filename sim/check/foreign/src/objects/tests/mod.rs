//! Checks small histories against brute force, and large ones within a step budget.

mod exhaustive;
mod generate;

use super::*;

fn judged(history: &History) -> Judgement {
    /// Takes far less than a second.
    const STEPS_MAX: u64 = 300_000;
    judge(history, STEPS_MAX)
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn ten_thousand_register_operations_are_decided_despite_unknown_outcomes() {
    for seed in 0..10 {
        // Values either repeat often or are unique.
        let values = (seed % 2 == 0).then_some(5);
        let mut history = generate::register(seed, 10_000, values);
        let unknown = history.operations.iter().filter(|it| it.end == End::Unknown).count();
        assert!((400..600).contains(&unknown), "seed {seed}: {unknown}");
        assert_eq!(judged(&history), Judgement::Linearizable, "seed {seed}");
        if values.is_none() {
            generate::read_from_the_past(&mut history);
            let Judgement::NotLinearizable(violations) = judged(&history) else {
                panic!("seed {seed}: a read from the past is found");
            };
            assert_eq!(violations[0].rule.name(), "no-order", "seed {seed}");
        }
    }
}

#[test]
fn the_appends_of_one_transaction_are_read_in_order() {
    let operation = |at: u64| Operation {
        process: 0,
        text: String::new(),
        location: String::new(),
        invoked: at,
        returned: at + 1,
        times: (at, at + 1),
        end: End::Done,
    };
    let read = |elements: [&str; 2]| {
        let appends = ["1", "2"].map(|it| Growth::Add("k".to_owned(), it.to_owned()));
        let read = Growth::Read("k".to_owned(), elements.map(str::to_owned).to_vec());
        let effects = Effects::Growing(Shape::Lists, vec![appends.to_vec(), vec![read]]);
        judged(&History { operations: vec![operation(0), operation(2)], effects })
    };
    assert_eq!(read(["1", "2"]), Judgement::Linearizable);
    let Judgement::NotLinearizable(violations) = read(["2", "1"]) else { panic!("no violation") };
    assert_eq!(violations[0].rule.name(), "incompatible-order");
}
