//! Tests of crash points, in the loop world.

use super::*;
use detsim::language::parse;
use detsim::run::VOCABULARY;
use detsim_campaign::job::simulate;

fn scenario(text: &str) -> Loaded {
    let script = parse("a/b", text, VOCABULARY).expect("it is legal");
    Loaded::new("a/b", script)
}

fn command() -> Enumerate {
    Enumerate {
        scenario: "a/b".to_owned(),
        seed: 1,
        world: WorldArgs::default(),
        demands: DemandArgs::default(),
        members: Vec::new(),
        ending: CrashKind::ALL.to_vec(),
        every: 1,
        at: None,
        budget: None,
        back: Duration::from_millis(200),
        campaign: CampaignArgs::default(),
    }
}

const SCRIPT: &str = "# A story.\nworlds loop\ncluster n1\nstart all\n\
                          workload register clients=2 rate=10/s keys=1\nrun 2s\nheal\n\
                          converge within=10s\ncheck all\n";

#[test]
fn a_point_is_the_script_with_one_more_line_before_anything_starts() {
    let back = Duration::from_secs(1);
    let point = with_end(&scenario(SCRIPT), "n1", 7, CrashKind::Torn, back);
    assert_eq!(point.name, "a/b@n1-7-torn");
    let text = point.script.to_string();
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(
        lines[2..5],
        ["cluster n1", "kill-at n1 within=disk count=7 power back=1s", "start all"]
    );
}

#[test]
fn each_operation_of_each_member_is_a_point_for_each_ending() {
    let scenario = scenario(SCRIPT);
    let command = command();
    let counted = operations(&scenario, &command, &Choice::default()).expect("it passes");
    let [(name, count)] = &counted[..] else { panic!("one member: {counted:?}") };
    assert_eq!(name, "n1");
    assert!(*count > 10, "a start and a put take more than {count} operations");
    let points = points(&scenario, &counted, &command);
    assert_eq!(points.len() as u64, 3 * count);
    let fewer = Enumerate { every: 4, ending: vec![CrashKind::Kill], ..command };
    let points = super::points(&scenario, &counted, &fewer);
    assert_eq!(points.len() as u64, count.div_ceil(4));
}

#[test]
fn the_command_of_a_point_selects_only_that_point() {
    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        enumerate: Enumerate,
    }
    let scenario = scenario(SCRIPT);
    let command = command();
    let counted = vec![("n1".to_owned(), 40)];
    let all = points(&scenario, &counted, &command);
    let point = &all[100];
    let line = point.command(&command, &Choice::default());
    let Line { enumerate } = clap::Parser::parse_from(line.split(' ').skip(1));
    let alone = points(&scenario, &counted, &enumerate);
    let names: Vec<&str> = alone.iter().map(|it| it.scenario.name.as_str()).collect();
    assert_eq!(names, [point.scenario.name.as_str()]);
    assert_eq!((enumerate.seed, enumerate.members), (1, vec!["n1".to_owned()]));
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn members_crash_and_restart_at_every_point() {
    let scenario = scenario(SCRIPT);
    let command = command();
    let counted = operations(&scenario, &command, &Choice::default()).expect("it passes");
    let whole = uninterrupted(&scenario, &command, &Choice::default()).expect("it passes");
    let reference = Uninterrupted::new(&whole);
    let mut crashed = 0;
    for Point { scenario: point, .. } in points(&scenario, &counted, &command) {
        let mut record = simulate(&point, 1);
        compare(&reference, &mut record);
        assert_eq!(record.verdict, Verdict::Passed, "{}: {}", point.name, record.signature);
        let starts = record.history.facts().processes.starts(detsim_record::MemberIndex(0)).count();
        assert_eq!(starts, if has_crashed(&record) { 2 } else { 1 }, "{}", point.name);
        crashed += usize::from(has_crashed(&record));
    }
    assert!(crashed > 100, "only {crashed} points come before healing");
}

#[test]
fn a_point_that_differs_from_the_uninterrupted_run_has_failed_though_its_checks_pass() {
    let scenario = scenario(SCRIPT);
    let command = command();
    let whole = uninterrupted(&scenario, &command, &Choice::default()).expect("it passes");
    let point = with_end(&scenario, "n1", 90, CrashKind::Power, Duration::from_millis(200));
    let mut record = simulate(&point, 1);
    for sample in &mut record.internals.samples {
        sample.revision = 1;
    }
    assert_eq!(record.verdict, Verdict::Passed);
    compare(&Uninterrupted::new(&whole), &mut record);
    assert_eq!(record.verdict, Verdict::Safety, "{:?}", record.findings);
    assert_eq!(record.signature, "uninterrupted/key-differs");
}

#[test]
fn an_unknown_member_is_reported_with_a_suggestion() {
    let command = Enumerate { members: vec!["n11".to_owned()], ..command() };
    let Usage(text) =
        operations(&scenario(SCRIPT), &command, &Choice::default()).expect_err("there is no n11");
    assert_eq!(text, "--members: there is no member `n11`; did you mean `n1`?");
}
