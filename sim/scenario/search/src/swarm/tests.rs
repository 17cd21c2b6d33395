//! Tests that generated scenarios are valid, canonical and deterministic, for thousands of seeds.

use detsim_harness::run::planned_seed;
use detsim_language::capability::Capability;
use detsim_language::{needs, parse};
use detsim_record::words::counted;

use super::flags::FLAGS;
use super::profiles::{Part, scale_of};
use super::timing::RECOVERY;
use super::*;

const SEEDS: u64 = 1_500;

/// A swarm for a world that lacks only these capabilities.
fn without(scale: &'static Scale, lacking: &[Capability]) -> Swarm {
    let mut capabilities = Capabilities::of(Capability::ALL);
    lacking.iter().for_each(|it| capabilities.deny(*it, "it is a test"));
    Swarm::new(scale, capabilities)
}

/// A swarm for simulated members.
pub fn simulated() -> Swarm {
    without(&LONG, &[Capability::RealProcesses, Capability::Stalls])
}

/// A swarm for real servers in a simulation.
pub fn short() -> Swarm {
    without(&SHORT, &[Capability::Internals, Capability::MessageClasses])
}

fn drawn() -> impl Iterator<Item = (u64, Drawn)> {
    (0..SEEDS).map(|seed| (seed, simulated().combine(seed, seed)))
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn every_seed_draws_a_scenario_that_reads_back_as_itself() {
    let all = |swarm: Swarm| (0..SEEDS).map(move |seed| (seed, swarm.draw(seed)));
    for (seed, drawn) in all(simulated()).chain(all(short())) {
        let text = drawn.script.to_string();
        let read = parse("drawn", &text, VOCABULARY).unwrap_or_else(|errors| {
            panic!("seed {seed}: {}\n{text}", errors.first().expect("an error"))
        });
        assert_eq!(read.to_string(), text, "seed {seed}");
        assert_eq!(planned_seed(&read), Some(seed));
        assert!(text.split([' ', '\n', '=', ',']).all(|word| word != "app"), "seed {seed}");
        let given = |script: &Script| script.statements().cloned().collect::<Vec<_>>();
        assert_eq!(given(&read), given(&drawn.script), "seed {seed}");
    }
}

#[test]
fn drawing_is_a_function_of_the_seed() {
    let one: Vec<Drawn> = (1..=50).map(|seed| simulated().draw(seed)).collect();
    let backwards = (1..=50).rev().map(|seed| simulated().draw(seed));
    let mut other: Vec<Drawn> = backwards.collect();
    other.reverse();
    assert_eq!(one, other);
    let differ: std::collections::BTreeSet<String> =
        one.iter().map(|drawn| drawn.script.to_string()).collect();
    assert_eq!(differ.len(), 50);
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn every_kind_is_drawn() {
    let drawn: Vec<Drawn> = drawn().map(|(_, drawn)| drawn).collect();
    let kinds = |drawn: &Drawn, of: &str| -> Vec<String> {
        let kinds = drawn.features.iter().filter_map(|feature| feature.strip_prefix(of));
        kinds.map(str::to_owned).collect()
    };
    for (of, entries) in [("workload ", VOCABULARY.workloads), ("nemesis ", VOCABULARY.nemeses)] {
        // These seeds have no application.
        let entries = entries.iter().filter(|it| !it.needs.contains(&Capability::Apps));
        for entry in entries.filter(|it| simulated().can(it) && !SET_APART.contains(&it.name)) {
            let with = drawn.iter().map(|drawn| kinds(drawn, of));
            let with = with.filter(|kinds| kinds.iter().any(|kind| kind == entry.name));
            assert!(with.count() > 10, "{of}{}", entry.name);
        }
    }
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn the_features_of_a_swarm_are_spread() {
    let drawn: Vec<Drawn> = drawn().map(|(_, drawn)| drawn).collect();
    let share = |feature: &str| {
        let with = drawn.iter().filter(|it| it.features.iter().any(|name| name == feature));
        with.count() as u64 * 1_000 / SEEDS
    };
    for size in 1..=7 {
        assert!(share(&counted(size, "members")) > 8, "{size}");
    }
    let production = share("production configuration");
    assert!((230..280).contains(&production), "{production} of 1000 run as in production");
    let in_bytes = share("wire bytes");
    assert!((280..380).contains(&in_bytes), "{in_bytes} of 1000 carry bytes");
    for profile in LONG.profiles().filter(|it| it.part != Some(Part::Procedure)) {
        assert!(share(&format!("about {}", profile.name)) >= 7, "{}", profile.name);
    }
    let has_flag = |name: &str| {
        let with = drawn.iter().filter(|it| it.script.to_string().contains(&format!(" {name}=")));
        with.count() as u64 * 1_000 / SEEDS
    };
    // Each flag is set in half of the seeds, and profiles set some flags in addition.
    for (name, _) in FLAGS {
        assert!((350..750).contains(&has_flag(name)), "{name}: {}", has_flag(name));
    }
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn timeouts_fit_the_links_and_recovery_fits_the_timeouts() {
    for (seed, _) in drawn() {
        let timing = Timing::draw(&Streams::new(seed), &LONG, &[]);
        let round_us = 2 * timing.latency_us.1;
        assert!(timing.heartbeat_ms * 1_000 >= round_us, "seed {seed}");
        assert!(timing.election_ms >= 5 * timing.heartbeat_ms, "seed {seed}");
        let recovery = timing.options().duration("recovery").expect("it is set");
        assert!(recovery >= RECOVERY + Duration::from_millis(timing.election_ms), "seed {seed}");
    }
}

#[test]
fn faults_last_as_long_as_asked() {
    let faults = Duration::from_secs(17);
    let with_fault_phase = (1..=50).filter(|seed| {
        let script = Swarm { faults, ..simulated() }.combine(*seed, *seed).script;
        script.statements().any(|statement| *statement == Statement::Run(faults))
    });
    // The other seeds have profiles that need more time, or that script their own faults.
    let count = with_fault_phase.count();
    assert!(count >= 20, "only {count} of 50 scenarios inject faults for 17 s");
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn every_member_starts_from_its_disk_once_more_before_the_last_check() {
    for (seed, drawn) in drawn() {
        let given: Vec<String> = drawn.script.statements().map(Statement::to_string).collect();
        let converged = given.iter().filter(|it| it.starts_with("converge")).count();
        let [.., ends, run, heal, _, all, _, _] = &given[..] else {
            panic!("seed {seed}: {given:?}")
        };
        assert!(ends.contains(" targets=all ") && run.starts_with("run "), "seed {seed}: {ends}");
        assert!(converged >= 2 && heal == "heal", "seed {seed}");
        assert!(all.starts_with("get "), "seed {seed}: {all}");
    }
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn nothing_is_drawn_that_the_world_or_its_servers_lack() {
    use Capability::*;
    let refused = ["compaction-batch-limit", "feature-gates", "compat-version"];
    let lacking =
        [Internals, VirtualTime, MessageClasses, PowerLoss, Backups, RangeStream, DiskFaults];
    for scale in [&LONG, &SHORT] {
        let takes = Arc::new(move |flag: &Flag| !refused.contains(&flag.name.as_str()));
        let swarm = Swarm { takes, ..without(scale, &lacking) };
        for seed in 0..SEEDS / 2 {
            let script = swarm.draw(seed).script;
            let text = script.to_string();
            assert!(parse("drawn", &text, VOCABULARY).is_ok(), "{text}");
            assert!(
                needs(&script, VOCABULARY).all(|it| !lacking.contains(&it.capability)),
                "{text}"
            );
            assert!(refused.iter().all(|it| !text.contains(it)), "{text}");
            assert!(!Options::of(&script, seed).settings.has("production"), "{text}");
            assert!(!text.replace("retention=0", "").contains("retention="), "{text}");
            let mut crashes = text.lines().filter(|line| line.starts_with("nemesis kill-at"));
            assert!(crashes.all(|it| it.contains(" at=") && !it.contains("votes")), "{text}");
        }
    }
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn real_servers_get_every_profile_or_a_reason_and_most_get_stalls() {
    let etcd = without(&SHORT, &[Capability::Internals, Capability::Detcd]);
    let etcd = Swarm { limits: vec![LIMITS[0].0], ..etcd };
    let drawn = Vec::from_iter((0..500).map(|seed| etcd.combine(seed, seed)));
    let count = |name: &str| drawn.iter().filter(|it| it.features.contains(&name.into())).count();
    let left_out = etcd.left_out().join("\n").replace(',', " ");
    for SwarmProfile { name, .. } in LONG.profiles().chain(SHORT.profiles()) {
        let has_reason = left_out.contains(&format!("profile {} ", name.replace(' ', "-")));
        assert_eq!(count(&format!("about {name}")) == 0, has_reason, "{name}");
    }
    assert!(!left_out.contains(LIMITS[0].0) && left_out.contains(LIMITS[1].0), "{left_out}");
    assert!(count("nemesis stall") > 300 && count("lowered limits") > 150);
    for checks in ["all", "assert", "storage_wal"] {
        assert!(count(&format!("flag ETCD_VERIFY={checks}")) > 40, "{checks}");
    }
    assert!(count("workload monitor") > 50);
}

#[test]
fn a_store_that_must_not_be_empty_gets_a_key_where_hashes_are_compared() {
    let defects =
        detsim_spec::defects::DEFECTS.iter().filter(|it| it.name == "empty-hash").collect();
    let avoiding = Swarm { defects, ..short() };
    let reproducing =
        Swarm { reproduce: Some("previous,empty-hash".to_owned()), ..avoiding.clone() };
    let text = |swarm: &Swarm, seed| swarm.combine(seed, seed).script.to_string();
    for seed in 0..100 {
        let drawn = text(&avoiding, seed);
        let compares = ["corrupt-check-time", "InitialCorruptCheck", "nemesis calls"];
        let compares = compares.iter().any(|it| drawn.contains(it));
        assert_eq!(drawn.contains("-anchor"), compares, "{drawn}");
        assert!([&short(), &reproducing].iter().all(|it| !text(it, seed).contains("-anchor")));
    }
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn any_700_seeds_draw_each_profile() {
    for (scale, first) in [(&LONG, 1), (&SHORT, 1), (&LONG, 73_100_017), (&SHORT, 73_100_017)] {
        let swarm = without(scale, &[]);
        let drawn = Vec::from_iter((first..first + 1_200).map(|seed| swarm.draw(seed).profiles));
        for profile in scale.profiles() {
            let has =
                Vec::from_iter(drawn.iter().map(|all| all.iter().any(|it| it.0 == profile.name)));
            assert!(has.windows(700).all(|seeds| seeds.contains(&true)), "{}", profile.name);
        }
    }
}

#[test]
#[ignore = "a sweep: .ci/full sweep-tests"]
fn most_seeds_are_plain_chaos_in_every_world_and_few_have_one_member() {
    use Capability::{Backups, LinkFaults, RealProcesses};
    let of_processes = Swarm::new(&LONG, Capabilities::of(&[Backups, LinkFaults, RealProcesses]));
    for swarm in [simulated(), short(), of_processes] {
        let drawn = Vec::from_iter((1..=500).map(|seed| swarm.combine(seed, seed)));
        let has_size = |drawn: &Drawn, size| drawn.features.contains(&counted(size, "members"));
        let is_chaos = |drawn: &&Drawn| {
            let count = |part| {
                swarm
                    .scale
                    .parts(part)
                    .filter(|part| drawn.profiles.iter().any(|it| it.0 == part.name))
                    .count()
            };
            (has_size(drawn, 3) || has_size(drawn, 5))
                && (2..=3).contains(&count(Part::Faults))
                && count(Part::Procedure) == 0
                && drawn.features.iter().any(|feature| feature.starts_with("workload "))
        };
        let chaos = drawn.iter().filter(is_chaos).count();
        let lone = drawn.iter().filter(|drawn| has_size(drawn, 1)).count();
        assert!(chaos >= 250 && lone <= 75, "{chaos} are chaos, and {lone} have one member");
    }
}

#[test]
fn a_procedure_runs_without_faults_as_often_as_its_turns_say() {
    let swarm = without(&LONG, &[]);
    let rounds = 2 * LONG.parts(Part::Procedure).map(|it| u64::from(it.turns)).sum::<u64>();
    let drawn = Vec::from_iter((1..=rounds).filter_map(|nth| swarm.only_procedure(nth, nth)));
    for profile in LONG.parts(Part::Procedure) {
        let own = drawn.iter().filter(|it| it.profiles[0].0 == profile.name).count();
        assert!(own.abs_diff(2 * profile.turns as usize) <= 1, "{}: {own}", profile.name);
    }
    let is_family = |name: &String| LONG.parts(Part::Faults).any(|it| it.name == *name);
    assert!(!drawn.iter().flat_map(|it| &it.profiles).any(|(name, _)| is_family(name)));
}

#[test]
fn parts_that_conflict_never_meet() {
    let named = |name| SHORT.profiles().find(|it| it.name == name).unwrap();
    assert!(!named("large entries").admits(named("events in fragments")));
    assert!(named("large entries").admits(named("small logs")));
    assert!(!named("no syncs").admits(named("registers")));
}

#[test]
fn only_the_profile_line_sets_the_scale() {
    assert_eq!(scale_of("# A story.\nprofile turns=2 scale=long real-limits\n"), Some("long"));
    assert_eq!(scale_of("# Not for scale=long.\nprofile turns=2\n"), None);
    assert_eq!(scale_of("profile turns=2 # Not for scale=long.\n"), None);
}

#[test]
fn operators_make_every_mistake_and_each_built_in_scenario_gets_its_turn() {
    let drawn = Vec::from_iter((1..=600).map(|seed| simulated().draw(seed)));
    let features = drawn.iter().flat_map(|it| &it.features);
    let count = |kind: &str| {
        let own = features.clone().filter(|feature| feature.starts_with(kind));
        std::collections::BTreeSet::from_iter(own).len()
    };
    assert_eq!((count("procedure: "), count("mistake: ")), (8, 14));
    for name in ["bootstrap/flags/list-differs", "disaster/restores/restore-different-lists"] {
        let has_it = |nth| simulated().built_in(1, nth).unwrap().script.to_string().contains(name);
        assert!((0..100).any(has_it), "{name}");
    }
}
