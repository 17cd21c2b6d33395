//! Makes a race likely, so that it can be shrunk.
//!
//! A sweep stalls threads at many lines, each now and then, so one seed in hundreds may hit a race.
//! Hardly any edit of that run keeps the failure. Stalling at only the line that opens the race's
//! window, at every pass and for a whole run, makes most seeds fail.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use detsim_language::fault::{Stall, StallSites};
use detsim_record::{ThreadStall, Time};

use super::edits;
use super::evidence::{Evidence, latest_places, place_of};
use super::lines::Lines;
use super::{MOSTLY, PROMISING, SEEDS, Shrinker, Version};

// These limits are chosen margins. They trade CPU time against the chance to find the window.

/// The number of functions that are tried, the most probable first.
const FUNCTIONS_MAX: usize = 6;
/// The most lines of one function at which threads stall.
const LINES_MAX: usize = 8;
/// The most functions whose lines are tried one by one.
const NARROWED_MAX: usize = 3;
/// How often a rare race's stall or run is changed to make it more frequent.
const AMPLIFICATIONS_MAX: usize = 3;

/// The cluster in which a window is tried.
#[derive(Clone, Copy, PartialEq)]
enum Setting {
    /// Most races are within one process, and one member costs the least.
    OneMember,
    AllMembers,
    /// All members, with the run's other faults.
    Faults,
}

/// The rounds of attempts, each with the seconds for which it runs.
const ROUNDS: [(Setting, u64); 6] = [
    (Setting::OneMember, 1),
    (Setting::OneMember, 4),
    (Setting::AllMembers, 1),
    (Setting::Faults, 2),
    (Setting::AllMembers, 4),
    (Setting::Faults, 6),
];
/// The indices of the cheap `ROUNDS`, and of the others.
pub const ALONE: Range<usize> = 0..2;
pub const TOGETHER: Range<usize> = 2..ROUNDS.len();

/// The scripts that stall threads in one function, one for each of the `ROUNDS`.
pub struct Window(Vec<Lines>);

impl Window {
    /// The functions in which threads stalled before a run's finding. Those with `changed` places come
    /// first, and then those that stalled closest to the evidence.
    pub fn all(evidence: &Evidence<'_>, changed: &[Vec<String>]) -> Vec<Window> {
        let Some(finding) = evidence.record.primary() else { return Vec::new() };
        let ends =
            evidence.cited.iter().flat_map(|operation| [operation.invoked, operation.completed]);
        let moments = Vec::from_iter(ends.filter(|at| *at < finding.at).chain([finding.at]));
        // The sum is large if long stalls were active at the moments, or shortly before them.
        let closeness = |stall: &ThreadStall| -> f64 {
            let length = stall.until.since(stall.at).as_secs_f64();
            let gap = |at: &Time| at.since(stall.until).max(stall.at.since(*at)).as_secs_f64();
            moments
                .iter()
                .map(|at| length / (length + gap(at)).max(f64::EPSILON))
                .fold(0.0, f64::max)
        };
        let mut stalls = Vec::from_iter(
            evidence.record.evidence.stalls.iter().filter(|stall| stall.at <= finding.at),
        );
        stalls.sort_by(|one, other| closeness(other).total_cmp(&closeness(one)));
        let mut functions: BTreeMap<&str, (usize, Vec<&ThreadStall>)> = BTreeMap::new();
        for (rank, stall) in stalls.into_iter().enumerate() {
            functions.entry(&stall.function).or_insert((rank, Vec::new())).1.push(stall);
        }
        let mut functions = Vec::from_iter(functions);
        let changed = BTreeSet::from_iter(changed.iter().flatten());
        let has_changed = |stall: &&ThreadStall| changed.contains(&place_of(stall));
        functions.sort_by_key(|(_, (rank, stalls))| (!stalls.iter().any(has_changed), *rank));
        let closest = functions.into_iter().take(FUNCTIONS_MAX);
        closest.map(|(_, (_, stalls))| Window::new(evidence, &stalls)).collect()
    }

    fn new(evidence: &Evidence<'_>, stalls: &[&ThreadStall]) -> Window {
        let mut places = Vec::new();
        for place in stalls.iter().map(|stall| place_of(stall)) {
            if places.len() < LINES_MAX && !places.contains(&place) {
                places.push(place);
            }
        }
        let longest =
            stalls.iter().map(|stall| stall.until.since(stall.at)).max().unwrap_or_default();
        let stall = Stall {
            sites: StallSites::Places(places.join(",")),
            one_in: 1,
            longest: Duration::from_millis(longest.as_millis() as u64 + 1),
            shortest: Duration::ZERO,
        };
        let script = |(setting, seconds)| {
            let length = Duration::from_secs(seconds);
            let lines = evidence.under_stall(stall.clone(), length, setting == Setting::Faults);
            if setting == Setting::OneMember { edits::with_one_member(&lines) } else { lines }
        };
        Window(ROUNDS.map(script).into())
    }
}

impl Shrinker<'_> {
    /// Tries each window in these of the `ROUNDS`, and amplifies the first version that fails.
    pub(super) fn provoke(&mut self, windows: &[Window], rounds: Range<usize>) -> Option<Version> {
        let mut attempts =
            rounds.flat_map(|round| windows.iter().map(move |window| (window, round)));
        let version = attempts.find_map(|(Window(scripts), round)| {
            self.reproduce(scripts[round].clone(), SEEDS[round % SEEDS.len()])
        })?;
        Some(self.made_likely(version))
    }

    /// Changes the length of the stalls and of the run, until most seeds fail.
    fn made_likely(&mut self, version: Version) -> Version {
        let mut version = self.sampled(version);
        for _ in 0..AMPLIFICATIONS_MAX {
            version = self.amplified(version, Lines::with_shorter_stalls);
            version = self.amplified(version, Lines::with_longer_stalls);
            if version.rate() > MOSTLY {
                break;
            }
            // A longer run cannot hurt, so it is kept even if few seeds cannot show its gain.
            let longer = self.frequent(version.lines.with_longer_run(), &SEEDS);
            version = longer.unwrap_or(version);
        }
        version
    }

    /// The version with these lines and its rate, if one of these seeds fails.
    fn frequent(&mut self, lines: Lines, seeds: &[u64]) -> Option<Version> {
        let version = seeds.iter().find_map(|seed| self.reproduce(lines.clone(), *seed))?;
        Some(self.sampled(version))
    }

    /// Looks for the one line whose stall opens the window. It tries each changed function, and then
    /// the lines of those that fail. A stall in a callee may open the window too, so the functions
    /// that stall now are tried last.
    pub(super) fn at_best_line(&mut self, version: Version) -> Version {
        let named = Vec::from_iter(version.lines.places().into_iter().map(str::to_owned));
        let mut places = if named.is_empty() { latest_places(&version.record) } else { named };
        places.truncate(LINES_MAX);
        let current =
            BTreeSet::from_iter(places.iter().filter_map(|place| Some(place.split_once('@')?.0)));
        if current.is_empty() {
            return version;
        }
        let seeds = if version.rate() > MOSTLY { &SEEDS[..2] } else { &SEEDS[..3] };
        let mut changed = self.judge.changed_places();
        changed.retain(|own| !own.is_empty());
        // Functions of the same type or package are more likely to share the window.
        let kinship = |own: &Vec<String>| {
            let shared = |place: &String| {
                place.bytes().zip(own[0].bytes()).take_while(|(a, b)| a == b).count()
            };
            places.iter().map(shared).max()
        };
        let likeliest = self.judge.likeliest_places();
        changed.sort_by_key(|own| (!likeliest.contains(&own[0]), Reverse(kinship(own))));
        let current =
            Vec::from_iter(current.into_iter().map(|function| self.judge.places_in(function)));
        let mut narrowed = 0;
        // The unlikely functions are first tried in groups.
        let (near, far) = changed.split_at(changed.len().min(FUNCTIONS_MAX));
        let mut groups = VecDeque::from_iter(
            near.chunks(1).chain(far.chunks(FUNCTIONS_MAX)).chain(current.chunks(1)),
        );
        while let Some(group) = groups.pop_front() {
            let whole = version.lines.stalling_at(&group.concat());
            let is_current = |own: &Vec<String>| own.iter().any(|place| places.contains(place));
            if !group.iter().any(is_current)
                && !seeds.iter().any(|seed| self.reproduce(whole.clone(), *seed).is_some())
            {
                continue;
            }
            let [own] = group else {
                group.chunks(1).rev().for_each(|one| groups.push_front(one));
                continue;
            };
            if let Some(best) = self.at_one_of(&version.lines, own, seeds) {
                let best = self.made_likely(best);
                if best.rate() > PROMISING || best.rate() >= version.rate() {
                    return best;
                }
            }
            narrowed += 1;
            if narrowed == NARROWED_MAX {
                break;
            }
        }
        version
    }

    /// Stalls at each of the places alone, and returns the version that fails most often.
    fn at_one_of(&mut self, lines: &Lines, places: &[String], seeds: &[u64]) -> Option<Version> {
        let mut best: Option<Version> = None;
        for place in places {
            let Some(one) = self.frequent(lines.stalling_at(std::slice::from_ref(place)), seeds)
            else {
                continue;
            };
            if one.rate() > MOSTLY {
                return Some(one);
            }
            best = best.filter(|best| best.rate() >= one.rate()).or(Some(one));
        }
        best
    }
}
