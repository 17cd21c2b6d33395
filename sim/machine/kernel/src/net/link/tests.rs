//! Tests of each link quality setting, and of the order of a link's random draws.

use super::*;

const MS: u64 = 1_000_000;
const A: HostId = HostId(0);
const B: HostId = HostId(1);

fn quality(low_ms: u64, high_ms: u64) -> LinkQuality {
    let latency = (Duration::from_millis(low_ms), Duration::from_millis(high_ms));
    LinkQuality { latency, ..LinkQuality::LAN }
}

fn links(hosts: usize) -> Links {
    let mut links = Links::default();
    let names = ["a", "b", "c", "d"];
    for count in 1..=hosts {
        links.add_host(&Streams::new(7), &names[..count], |_| quality(1, 3));
    }
    links
}

fn with(quality: &LinkQuality) -> Link {
    let mut link = links(1).0.remove(0).remove(0);
    link.set_quality(Some(quality));
    link
}

fn arrivals(link: &mut Link, count: usize) -> Vec<u64> {
    (0..count).filter_map(|_| link.draw_arrival(0, 0)).collect()
}

#[test]
fn neither_other_traffic_nor_later_hosts_shift_a_links_draws() {
    let mut busy = links(4);
    arrivals(busy.get_mut(B, A), 5);
    let drawn = arrivals(busy.get_mut(A, B), 100);
    assert_eq!(drawn, arrivals(links(2).get_mut(A, B), 100));
    assert!(drawn.iter().all(|at| (MS..=3 * MS).contains(at)));
}

#[test]
fn loss_causes_delay_and_eventually_a_reset() {
    let lossy = LinkQuality { loss_per_10k: 3_000, ..quality(1, 1) };
    let drawn = arrivals(&mut with(&lossy), 200);
    assert!([MS, 201 * MS, 601 * MS].iter().all(|at| drawn.contains(at)));
    let mut dead = with(&LinkQuality { loss_per_10k: 10_000, ..lossy });
    assert_eq!(dead.draw_arrival(0, 0), None);
    assert_eq!(dead.set_quality(None), None);
    assert!(dead.draw_arrival(0, 0).unwrap() <= 3 * MS);
}

#[test]
fn a_heavy_tail_leaves_most_segments_quick_and_some_far_behind() {
    let drawn = arrivals(&mut with(&LinkQuality { tail_per_10k: 5_000, ..quality(1, 1) }), 2_000);
    let at_least = |ms: u64| drawn.iter().filter(|at| **at >= ms * MS).count();
    assert!((900..1_100).contains(&at_least(2)), "{}", at_least(2));
    assert!((400..600).contains(&at_least(4)), "{}", at_least(4));
    assert!((2..80).contains(&at_least(64)), "{}", at_least(64));
    assert_eq!(at_least(1_025), 0, "not doubled any more from a second on");
}

#[test]
fn bandwidth_makes_a_queue_until_the_limit_is_lifted() {
    let mut link = with(&LinkQuality { bandwidth: 1_000_000, ..quality(1, 1) });
    assert_eq!(link.draw_arrival(0, 2_000), Some(3 * MS));
    assert_eq!(link.draw_arrival(0, 1_000), Some(4 * MS));
    assert_eq!(link.set_quality(None), Some(3 * MS));
}
