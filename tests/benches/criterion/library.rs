//! The cost of detsim's Rust library: parsing, running and checking a scenario, at a usual size and
//! at ten times that size. `../speed` adds these rows to its table.

use criterion::{BenchmarkId, Criterion, criterion_group, criterion_main};

use detsim::check::{self, Selection};
use detsim::run::{Registry, Setup, run};

const SEED: u64 = 1;

fn scenario(criterion: &mut Criterion) {
    for scale in [1, 10] {
        let id = |name: &str| BenchmarkId::new(name, format!("x{scale}"));
        let parse = |text: &str| Registry::BUILT_IN.parse("bench", text).expect("it is a scenario");
        let started = "cluster n1 n2 n3\nstart all\n";
        let script = &parse(&format!(
            "{started}workload mixed\nnemesis partition every=2s..4s for=1s\nrun {}s\ncheck all",
            10 * scale
        ));
        let simulate = || {
            let setup = Setup { scenario: "bench", script, seed: SEED };
            run(&setup, &mut detsim::loop_world(script, SEED))
        };
        let mut group = criterion.benchmark_group("scenario");
        group.bench_function(id("parse"), |bencher| {
            let text = started.to_owned() + &"put a 1\n".repeat(500 * scale);
            bencher.iter(|| parse(&text));
        });
        group.bench_function(id("run"), |bencher| bencher.iter(simulate));
        group.bench_function(id("check"), |bencher| {
            let record = simulate();
            bencher.iter(|| check::all(&record.history, None, &Selection::all()));
        });
        group.finish();
    }
}

criterion_group!(benches, scenario);
criterion_main!(benches);
