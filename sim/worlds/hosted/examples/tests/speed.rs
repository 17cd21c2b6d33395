//! Measures the CPU time of one scenario in the loop world, on turmoil and on madsim: three
//! members, 100 calls a second, all checks. It reads its process's CPU time, so it is the only test
//! here.
#![cfg(test)]

use std::time::Duration;

use detsim::loop_world::loop_world;
use detsim::record::{RunRecord, Verdict};
use detsim::run::{Registry, Setup, run};
use detsim_hosted::{Cluster, Draw, HostResult, Simulator, Test};
use etcd_client::{Channel, Client};
use rustix::time::{ClockId, clock_gettime};

const SEEDS: u64 = 8;
const SECONDS: u64 = 60;

fn scenario(workload: &str) -> String {
    format!("cluster n1 n2 n3\nstart all\n{workload}\nrun {SECONDS}s\nconverge\ncheck all")
}

/// Four callers share a client, as many as the workload has.
async fn call<S: Simulator>(cluster: Cluster<S>) -> HostResult {
    let etcd = Client::from_channel(Channel::Custom(cluster.channel()), None).await?;
    let caller = |first| take_turns(&cluster, etcd.clone(), first);
    tokio::try_join!(caller(0), caller(1), caller(2), caller(3)).map(drop)
}

async fn take_turns<S: Simulator>(
    cluster: &Cluster<S>,
    mut etcd: Client,
    first: u64,
) -> HostResult {
    let mut random = cluster.random();
    let began = S::now();
    for number in (first..SECONDS * 100).step_by(4) {
        let due = began + Duration::from_millis(number * 10);
        S::sleep(due.saturating_duration_since(S::now())).await;
        let key = format!("key{}", random.below(4));
        match random.below(2) {
            0 => drop(etcd.put(key, number.to_string(), None).await?),
            _ => drop(etcd.get(key, None).await?),
        }
    }
    Ok(())
}

/// Simulated seconds and operations, and the CPU seconds that they took.
#[derive(Default)]
struct Cost {
    simulated: f64,
    operations: f64,
    cpu: f64,
}

impl Cost {
    fn add(&mut self, run: impl FnOnce() -> RunRecord) {
        let cpu = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap();
        let began = cpu();
        let record = run();
        self.cpu += (cpu() - began).as_secs_f64();
        assert_eq!(record.verdict, Verdict::Passed);
        self.simulated += Duration::from_nanos(record.simulated_ns).as_secs_f64();
        self.operations += record.history.operations.len() as f64;
    }

    fn report(&self, name: &str) {
        let speed = self.simulated / self.cpu;
        let rate = self.operations / self.simulated;
        println!("{name}: {speed:.0} simulated s per CPU s, at {rate:.0} calls a second");
    }
}

#[test]
fn the_same_load_passes_in_each_world_and_its_speed_is_printed() {
    let script = &Registry::BUILT_IN.parse("", &scenario("workload register rate=100/s")).unwrap();
    let turmoil: detsim_turmoil::Test = Test::new(&scenario(""));
    let madsim: detsim_madsim::Test = Test::new(&scenario(""));
    let [mut alone, mut on_turmoil, mut on_madsim] = [(); 3].map(|()| Cost::default());
    for seed in 1..=SEEDS {
        alone.add(|| run(&Setup { scenario: "", script, seed }, &mut loop_world(script, seed)));
        on_turmoil
            .add(|| turmoil.run_seed(seed, |sim, it| sim.client("app", call(it.clone()))).unwrap());
        on_madsim
            .add(|| madsim.run_seed(seed, |sim, it| sim.client("app", call(it.clone()))).unwrap());
    }
    alone.report("loop world");
    on_turmoil.report("turmoil");
    on_madsim.report("madsim");
}
