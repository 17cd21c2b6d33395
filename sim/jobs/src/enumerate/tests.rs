//! Tests of crash points, in the loop world.

use super::*;
use detsim::run::Registry;

fn scenario(text: &str) -> Loaded {
    Loaded::read("a/b", text, Registry::BUILT_IN).expect("it is legal")
}

/// Selects every crash point of the scenario, with seed 1.
fn options() -> Options {
    Options {
        scenario: "a/b".to_owned(),
        seed: 1,
        members: Vec::new(),
        ending: CrashKind::ALL.to_vec(),
        at: Operations::Every(NonZeroU32::MIN),
        budget: None,
        restart: Duration::from_millis(200),
    }
}

const SCRIPT: &str = "# A story.\nneeds virtual-time\ncluster n1\nstart all\n\
                          workload register clients=2 rate=10/s keys=1\nrun 2s\nheal\n\
                          converge within=10s\ncheck all\n";

#[test]
fn a_point_is_the_script_with_one_more_line_before_anything_starts() {
    let back = Duration::from_secs(1);
    let point = with_crash_point(&scenario(SCRIPT), "n1", 7, CrashKind::Torn, back);
    assert_eq!(point.name, "a/b@n1-7-torn");
    let text = point.script.to_string();
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(
        lines[3..6],
        ["cluster n1", "kill-at n1 within=disk count=7 power back=1s", "start all"]
    );
}

#[test]
fn each_operation_of_each_member_is_a_point_for_each_ending() {
    let scenario = scenario(SCRIPT);
    let options = options();
    let counted = count_operations(&scenario, &options, &Choice::default()).expect("it passes");
    let [(name, count)] = &counted[..] else { panic!("one member: {counted:?}") };
    assert_eq!(name, "n1");
    assert!(*count > 10, "a start and a put take more than {count} operations");
    let points = points(&scenario, &counted, &options);
    assert_eq!(points.len() as u64, 3 * count);
    let fewer = Options {
        at: Operations::Every(NonZeroU32::new(4).unwrap()),
        ending: vec![CrashKind::Kill],
        ..options
    };
    let points = super::points(&scenario, &counted, &fewer);
    assert_eq!(points.len() as u64, count.div_ceil(4));
}

#[test]
fn the_command_of_a_point_names_only_that_point() {
    let counted = vec![("n1".to_owned(), 40)];
    let all = points(&scenario(SCRIPT), &counted, &options());
    assert_eq!(all[100].scenario.name, "a/b@n1-34-power");
    assert_eq!(
        all[100].command(&Context::default(), &options(), &Choice::default()).to_string(),
        "detsim enumerate a/b --seed 1 --members n1 --ending power --at 34 --restart 200ms"
    );
    let alone = Options { ending: vec![CrashKind::Power], at: Operations::Only(34), ..options() };
    let [point] = &points(&scenario(SCRIPT), &counted, &alone)[..] else { panic!("one point") };
    assert_eq!(point.scenario.name, all[100].scenario.name);
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn members_crash_and_restart_at_every_point() {
    let scenario = scenario(SCRIPT);
    let options = options();
    let counted = count_operations(&scenario, &options, &Choice::default()).expect("it passes");
    let crash_free = run_crash_free(&Context::default(), &scenario, &options, &Choice::default())
        .expect("it passes");
    let reference = Uninterrupted::new(&crash_free);
    let mut crashed = 0;
    for Point { scenario: point, .. } in points(&scenario, &counted, &options) {
        let record = compare(&reference, Case::in_loop(&point, 1).run(), "n1");
        assert_eq!(record.verdict, Verdict::Passed, "{}: {}", point.name, record.signature);
        let starts = record.history.facts().processes.starts(detsim_record::MemberIndex(0)).count();
        assert_eq!(starts, if has_crashed(&record, "n1") { 2 } else { 1 }, "{}", point.name);
        crashed += usize::from(has_crashed(&record, "n1"));
    }
    assert!(crashed > 100, "only {crashed} points come before healing");
}

#[test]
fn a_point_that_differs_from_the_uninterrupted_run_has_failed_though_its_checks_pass() {
    let scenario = scenario(SCRIPT);
    let options = options();
    let crash_free = run_crash_free(&Context::default(), &scenario, &options, &Choice::default())
        .expect("it passes");
    let point = with_crash_point(&scenario, "n1", 90, CrashKind::Power, Duration::from_millis(200));
    let mut record = Case::in_loop(&point, 1).run();
    for sample in &mut record.internals.samples {
        sample.revision = 1;
    }
    assert_eq!(record.verdict, Verdict::Passed);
    let record = compare(&Uninterrupted::new(&crash_free), record, "n1");
    assert_eq!(record.verdict, Verdict::Safety, "{:?}", record.findings);
    assert_eq!(record.signature, "uninterrupted/state-differs");
}

#[test]
fn a_crash_point_of_the_scenario_is_not_taken_for_the_added_one() {
    let text = "cluster n1\nkill-at n1 before=sync count=9999\nstart n1\nmember n2\nwait 1s\n";
    let point = with_crash_point(&scenario(text), "n2", 1, CrashKind::Kill, Duration::from_secs(1));
    let record = Case::in_loop(&point, 1).run();
    assert_eq!(added_fault(&record, "n2").unwrap().fault.members, [MemberIndex(1)]);
}

#[test]
fn an_operation_is_refused_only_if_no_member_reaches_it() {
    let counted = [("n1".to_owned(), 40)];
    let count_points = |at| {
        // This kind of crash does not apply to a server, so it never selects a point.
        let names = Options { ending: vec![CrashKind::Names], at, ..options() };
        let points = select_points(&Context::default(), &scenario(SCRIPT), &counted, &names);
        points.ok().map(|points| points.len())
    };
    assert_eq!(count_points(Operations::Only(40)), Some(0));
    assert_eq!(count_points(Operations::Only(41)), None);
}

#[test]
fn an_unknown_member_is_reported_with_a_suggestion() {
    let options = Options { members: vec!["n11".to_owned()], ..options() };
    let Usage(text) = count_operations(&scenario(SCRIPT), &options, &Choice::default())
        .expect_err("there is no n11");
    assert_eq!(text, "--members: there is no member `n11`; did you mean `n1`?");
}
