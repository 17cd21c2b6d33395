//! Turns two scrapes of a real member's `/metrics` into the load and the cluster of a benchmark.

use std::path::Path;
use std::time::Duration;

use detsim::language::value::{Value, ValueType, show_duration, show_percent, show_size};
use detsim::measure::scrapes::{Page, Pair, Scraped};
use detsim_record::text::{self, bytes_max};

use super::cluster::{ClusterOptions, Distance};
use crate::engine::{About, Usage};

/// The setting that gives the time between the scrapes.
const INTERVAL: &str = "interval=";
/// The size of `workload kv`'s keys.
const KEY_BYTES: u64 = 16;
/// If a member has received this share of the writes, it is taken to get all requests.
const ALL_REQUESTS: f64 = 0.9;
/// The member times its calls without the way to the client, so the clients are placed this near.
const CLIENT_RTT: Duration = Duration::from_micros(50);
/// The most watches that get events, and the most that get none.
const WATCHES_MAX: (u64, u64) = (100, 1_000);
/// The largest database that `preload` generates, with room for the load's own writes.
const DATABASE_MAX: u64 = 1 << 30;

/// Two scrapes of one member.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Scrapes {
    pub figures: Scraped,
    interval: Duration,
    /// The path of the later one.
    last: String,
}

/// The time between the files' modifications, if the scrapes themselves agree with it. A copy may
/// have changed it, and a scrape has no time of its own.
fn interval_of(files: [&String; 2], pages: [&Page<'_>; 2]) -> Option<Duration> {
    let [one, other] = files.map(|file| Path::new(file).metadata().ok()?.modified().ok());
    let interval = one?.max(other?).duration_since(one?.min(other?)).ok()?;
    let collected_s = (pages[0].last_collection_s()? - pages[1].last_collection_s()?).abs();
    ((collected_s / interval.as_secs_f64() - 1.0).abs() < 0.25).then_some(interval)
}

impl Scrapes {
    /// Reads the scrapes among the words of `--load`. Returns the words with the derived rate and
    /// settings in their place, before the user's own.
    pub fn take(words: &[String]) -> Result<(Option<Scrapes>, Vec<String>), Usage> {
        let (files, rest): (Vec<_>, Vec<_>) = words.iter().partition(|it| Path::new(it).is_file());
        // A single file may have the name of a load by accident.
        let Ok(files) = <[&String; 2]>::try_from(files) else { return Ok((None, words.to_vec())) };
        let (given, rest): (Vec<_>, Vec<_>) =
            rest.into_iter().partition(|it| it.starts_with(INTERVAL));
        let [one, other] = files.map(Path::new);
        let texts = [one, other].map(|file| text::read(file, bytes_max::HISTORY).in_file(file));
        let [first, second] = texts;
        let (first, second) = (first.about("--load")?, second.about("--load")?);
        let first = Page::read(&first).in_file(one).about("--load")?;
        let second = Page::read(&second).in_file(other).about("--load")?;
        let (pair, is_swapped) = Pair::of([&first, &second]).about("--load")?;
        let interval =
            match given.last().map(|word| ValueType::Duration.read(&word[INTERVAL.len()..])) {
                None => interval_of(files, [&first, &second]),
                Some(Some(Value::Duration(interval))) => Some(interval).filter(|it| !it.is_zero()),
                Some(_) => None,
            };
        let why = "--load: the scrapes do not show how far apart they are: add the time, as in `interval=60s`";
        let interval = interval.ok_or_else(|| Usage(why.to_owned()))?;
        let figures = pair.figures(interval.as_secs_f64()).about("--load")?;
        let scrapes = Scrapes { figures, interval, last: files[usize::from(!is_swapped)].clone() };
        let mut words = scrapes.words()?;
        // A rate of the user's replaces the derived one.
        if rest.iter().any(|word| !word.contains('=') && *word != "serializable") {
            words.remove(0);
        }
        words.extend(rest.into_iter().cloned());
        Ok((Some(scrapes), words))
    }

    fn members(&self) -> usize {
        self.figures.round_trips.len() + 1
    }

    /// The cluster's reads and watches, as a multiple of this member's.
    fn multiple(&self) -> f64 {
        let members = self.members() as f64;
        self.figures.own_share.map_or(members, |share| (1.0 / share).min(members))
    }

    /// The rate, and then the settings of `workload kv`.
    fn words(&self) -> Result<Vec<String>, Usage> {
        let Scraped { writes_per_s, reads_per_s, write_bytes, keys, .. } = self.figures;
        let reads_per_s = reads_per_s * self.multiple();
        let rate = writes_per_s + reads_per_s;
        if rate < 0.5 {
            return Err(Usage(
                "--load: the scrapes show less than one request a second".to_owned(),
            ));
        }
        let mut words = vec![
            format!("{}/s", rate.round()),
            format!("reads={}", show_percent((1e4 * reads_per_s / rate).round() as u32)),
            format!("size={}", (write_bytes as u64).saturating_sub(KEY_BYTES)),
            format!("keys={}", keys.max(1)),
        ];
        if self.members() > 1 && self.figures.own_share.is_some_and(|it| it > ALL_REQUESTS) {
            words.push(format!("via={}", if self.figures.is_leader { "leader" } else { "n1" }));
        }
        Ok(words)
    }

    /// The watches that get each write, and those that get none.
    fn watch_counts(&self) -> (u64, u64) {
        let busy = (self.figures.events_per_write * self.multiple()).round() as u64;
        (busy, ((self.figures.watchers as f64 * self.multiple()) as u64).saturating_sub(busy))
    }

    /// The statement that opens the watches, if the member has any.
    pub fn watches(&self) -> Option<String> {
        let (busy, idle) = self.watch_counts();
        let (busy, idle) = (busy.min(WATCHES_MAX.0), idle.min(WATCHES_MAX.1));
        (busy + idle > 0).then(|| format!("workload caches key=kv/ copies={busy} idle={idle}"))
    }

    /// Adds the members, their distances and the disk, unless the user has given them.
    /// The scraped member is the first.
    pub fn complete(&self, options: &mut ClusterOptions) {
        let trips = &self.figures.round_trips;
        let is_placed = !options.zones.is_empty() || options.members.is_some();
        let zone = |index: usize| char::from(b'a' + index as u8).to_string();
        if !is_placed {
            options.zones = (0..self.members()).map(|index| (zone(index), 1)).collect();
        }
        if options.rtt.is_empty() {
            options.rtt.push((Distance::Local, CLIENT_RTT));
            let rounded = |time: &Duration| Duration::from_micros(time.as_micros() as u64 / 2 * 2);
            // The distances between the other members are not known.
            options.rtt.extend(trips.iter().max().map(|most| (Distance::Others, rounded(most))));
            for (index, trip) in (1..).zip(trips).filter(|_| !is_placed) {
                options.rtt.push((Distance::Pair(format!("a-{}", zone(index))), rounded(trip)));
            }
        }
        if options.disk.sync.is_none() && !options.disk.has_file() {
            options.disk.settings.push(self.last.clone());
        }
    }

    /// The size of the database, as far as it can be simulated.
    pub fn database_bytes(&self) -> u64 {
        self.figures.database_bytes.min(DATABASE_MAX)
    }

    /// The zone of the leader, if the scraped member is the leader of several.
    pub fn leader_zone(&self) -> Option<&'static str> {
        (self.figures.is_leader && self.members() > 1).then_some("a")
    }

    /// Says what the scrapes do not show, and what the benchmark leaves out.
    pub fn notes(&self) -> Vec<String> {
        let Scraped { database_bytes, write_bytes, reads_per_s, writes_per_s, .. } = self.figures;
        let interval = show_duration(Duration::from_millis(self.interval.as_millis() as u64));
        let mut notes = vec![format!(
            "The load is derived from two scrapes that are {interval} apart. Its requests arrive \
             evenly, each write is a put of the mean size, and each read gets one key. The cluster is \
             assumed to have {:.1} times this member's reads and watches.",
            self.multiple()
        )];
        let values_per_s = reads_per_s + writes_per_s * self.figures.events_per_write;
        // A response has about 100 bytes besides its value.
        let explained = values_per_s * (write_bytes + 100.0) + 100.0 * writes_per_s;
        if self.figures.sent_bytes_per_s > 3.0 * explained {
            notes.push(format!(
                "The member has sent {:.0} times as many bytes as this load would, probably in lists. \
                 So the prediction is too good.",
                self.figures.sent_bytes_per_s / explained
            ));
        }
        if database_bytes > DATABASE_MAX {
            let most = show_size(DATABASE_MAX);
            notes.push(format!("The real database is larger than the {most} that were simulated."));
        }
        let (busy, idle) = self.watch_counts();
        if busy > WATCHES_MAX.0 || idle > WATCHES_MAX.1 {
            let (busy_max, idle_max) = WATCHES_MAX;
            notes.push(format!(
                "The cluster has about {busy} watches for each write, and {idle} idle ones. At most \
                 {busy_max} and {idle_max} were simulated."
            ));
        }
        notes
    }
}
