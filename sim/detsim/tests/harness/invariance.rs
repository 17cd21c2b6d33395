//! Tests that a failing run still fails after something unrelated is added to its record. `detsim
//! planted` tests the same for every planted bug.

use std::path::{Path, PathBuf};

use detsim::Json;
use detsim::check::Exemption;
use detsim::invariance::hidden_by;
use detsim::run::{Registry, Setup, run};
use detsim::{judge, loop_world};
use detsim_record::RunRecord;

fn scenarios(directory: &Path) -> Vec<PathBuf> {
    let paths =
        std::fs::read_dir(directory).expect("it is a directory").flatten().map(|it| it.path());
    let all = paths.flat_map(|path| if path.is_dir() { scenarios(&path) } else { vec![path] });
    all.filter(|path| path.extension().is_some_and(|it| it == "scenario")).collect()
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn nothing_unrelated_hides_a_failure() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let shipped = root.join("../../scenarios");
    let wrong_once = root.join("../cli/tests/verdicts");
    let mut failures = 0;
    let mut hidden = Vec::new();
    for path in [scenarios(&shipped), scenarios(&wrong_once)].concat() {
        let text = std::fs::read_to_string(&path).expect("it is text");
        let name = path.file_stem().and_then(|it| it.to_str()).expect("it has a name");
        let exemption =
            Exemption::named(name).filter(|_| path.starts_with(shipped.join("exemptions")));
        let may_fail = text.contains("\nexpect finding")
            || exemption.is_some()
            || path.starts_with(&wrong_once);
        if !may_fail || text.contains("planted=") {
            continue;
        }
        let script = &Registry::BUILT_IN.parse(name, &text).expect("it is a scenario");
        let mut record =
            run(&Setup { scenario: name, script, seed: 1 }, &mut loop_world(script, 1));
        let saved = RunRecord::from_json(&record.to_json()).expect("it was just written");
        assert!(
            judge(saved.observed, &[]).to_json() == record.to_json(),
            "{name} is judged anew otherwise"
        );
        (record.policy.expected, record.policy.allowed) = Default::default();
        record.policy.withheld.extend(exemption.map(|it| it.name().to_owned()));
        let record = judge(record.observed, &[]);
        failures += usize::from(record.primary().is_some());
        hidden.extend(hidden_by(&record).iter().map(|change| format!("{name}: {change}")));
    }
    assert_eq!(hidden, [""; 0]);
    assert!(failures > Exemption::ALL.len(), "only {failures} scenarios fail");
}
