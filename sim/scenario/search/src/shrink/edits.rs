//! The ways in which a script can become smaller. Any set of edits can be applied together, because
//! each edit refers to the script before any of them.
//!
//! Each edit comes with a guess of its risk and its gain (see `Prior`). These numbers are
//! heuristic. They decide which edits are tried together and how often, but only a failing run
//! accepts an edit.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use detsim_harness::run::is_unshrinkable;
use detsim_language::parse;
use detsim_language::value::{Value, ValueType};

use super::beliefs::Prior;
use super::lines::{Line, Lines, Role};

/// Settings that are never shrunk. They define the guarantees that are checked, the programs under
/// test, or the revision at which a restored cluster continues. Without one of them, a run could
/// fail in the same way for another reason. For example, a restore without `bump-revision=` makes
/// revisions go backwards. The settings of faults that must stay are in `is_unshrinkable`.
const KEPT: [&str; 11] = [
    NO_COMPACTIONS,
    "cmd=",
    "files=",
    "restart=",
    "cpus=",
    "except=",
    "warn=",
    "planted=",
    "reproduce=",
    "bump-revision=",
    "mark-compacted",
];

/// Settings of deadlines. They may be shrunk only for a safety violation, which does not depend on
/// any deadline.
const DEADLINES: [&str; 3] = ["recovery=", "within=", "client-timeout="];

/// This setting must stay, because the workload `mixed` compacts by default.
const NO_COMPACTIONS: &str = "compactions=0%";

/// Settings whose values are lists of independent items.
const LISTS: [&str; 3] = ["go-variables=", "feature-gates=", "places="];

/// Settings of requests and stalls that do not become simpler with a smaller number.
const NOT_AMOUNTS: [&str; 5] = ["lease=", "rev=", "ttl=", "timeout=", "longest="];

/// The flags on which the times of all faults and requests rely.
const TIMING: [&str; 2] = ["heartbeat-interval=", "election-timeout="];

/// The keywords of the lines that most failures need. `coarse` treats workloads separately.
pub const FRAME: [&str; 6] = ["cluster", "option", "app", "expect", "run", "check"];

/// The keywords of the lines whose settings hold for the whole run.
const SETUP: [&str; 3] = ["option", "cluster", "member"];

/// The words that precede a request or a comparison in a transaction.
const CLAUSE_KEYWORDS: [&str; 4] = ["if", "then", "else", "and"];

/// The keywords that take a member out of service, and those that bring it back.
const OPPOSITES: [(&[&str], &[&str]); 2] =
    [(&["kill", "stop", "power-loss"], &["start"]), (&["pause"], &["resume"])];

/// An unimportant gap between lines is shortened to this, which still keeps requests in their
/// order.
const GAP_MIN: Duration = Duration::from_millis(10);

/// A divisor that reduces an amount to its smallest value.
const TO_MINIMUM: u32 = u32::MAX;

/// One way to make a script smaller. Lines and words are given by their indices.
#[derive(Clone, Debug, PartialEq)]
pub enum Edit {
    /// Removes a line.
    Line(usize),
    /// Removes the words in a range from a line.
    Words(usize, Range<usize>),
    /// Replaces a word with a text. The line's index comes first, and then the word's.
    Replace(usize, usize, String),
    /// Changes the time that passes before a line.
    Gap(usize, Duration),
    /// Removes this setting from all `SETUP` lines, or this item from all `LISTS` settings.
    Setting(String),
    /// Removes a member, and the lines that are invalid without it.
    Member(String),
}

/// Edits, each with its prior risk and gain.
pub type Edits = Vec<(Edit, Prior)>;

fn edit(edit: Edit, risk: f64, gain: f64) -> (Edit, Prior) {
    (edit, Prior { risk, gain })
}

/// Whether a script has been edited before.
#[derive(Clone, Copy, PartialEq)]
pub enum Pass {
    /// Nothing has been tried yet, so most of the script is probably unnecessary.
    First,
    /// What is left has survived an attempt to remove it.
    Later,
}

/// Whether the `DEADLINES` may be edited.
#[derive(Clone, Copy, PartialEq)]
pub enum Deadlines {
    /// The failure may be about time, so another deadline would change its meaning.
    Kept,
    /// The failure is a safety violation.
    Shrinkable,
}

/// The edits that make runs cheaper: they remove whole lines or members, or lower the load.
pub fn coarse(lines: &Lines, pass: Pass) -> Edits {
    let mut kinds: BTreeMap<&str, f64> = BTreeMap::new();
    for line in &lines.all {
        *kinds.entry(line.keyword()).or_default() += 1.0;
    }
    let first_start = lines.all.iter().position(|line| line.keyword() == "start");
    let mut edits = Vec::new();
    // A result without its checks would not be a regression test.
    for (index, line) in changeable(lines).filter(|(_, line)| line.keyword() != "check") {
        let is_frame = FRAME.contains(&line.keyword()) || Some(index) == first_start;
        // A failure is assumed to need about five lines, however long the script is. They are
        // spread evenly over the keywords, and then over the lines of each keyword. So one `put`
        // among hundreds is less likely to be needed than the only `partition`.
        let share = 5.0 / kinds.len() as f64 / kinds[line.keyword()];
        let usual = if pass == Pass::First { share.min(0.25) } else { 0.6 };
        let risk = if is_frame || line.role == Role::Cited { 0.7 } else { usual };
        if line.keyword() != "workload" {
            edits.push(edit(Edit::Line(index), risk, 1.0));
            continue;
        }
        // Workloads take most of a run's time, so removing or thinning one gains the most.
        edits.push(edit(Edit::Line(index), 0.5, 20.0));
        for (at, word) in line.words.iter().enumerate() {
            if ["rate=", "clients="].contains(&name_of(word))
                && let Some(less) = divided(word, 4)
            {
                edits.push(edit(Edit::Replace(index, at, less), 0.4, 5.0));
            }
        }
    }
    edits.extend(member_edits(lines).map(|removal| edit(removal, 0.6, 3.0)));
    edits
}

/// The removal of each member and application.
fn member_edits(lines: &Lines) -> impl Iterator<Item = Edit> {
    let declared = changeable(lines)
        .filter(|(_, line)| ["cluster", "member", "app"].contains(&line.keyword()));
    let names = declared.flat_map(|(_, line)| &line.words[1..]).filter(|word| !word.contains('='));
    names.map(|name| Edit::Member(name.clone()))
}

/// A copy with only the first member.
pub fn with_one_member(lines: &Lines) -> Lines {
    apply(lines, &Vec::from_iter(&Vec::from_iter(member_edits(lines).skip(1))))
}

/// The edits of options, flags and the items of lists.
pub fn settings(lines: &Lines, pass: Pass, deadlines: Deadlines) -> Edits {
    let mut all = BTreeSet::new();
    for (_, line) in changeable(lines) {
        let is_setting = |word: &&String| line.keyword() == "option" || word.contains('=');
        for word in line.words[1..].iter().filter(is_setting) {
            let is_removable = SETUP.contains(&line.keyword()) && !is_kept(word, deadlines);
            let items = items(word);
            if is_removable && items.is_empty() {
                all.insert(word.as_str());
            }
            all.extend(items);
        }
    }
    // At first, the failure is assumed to need about one of all the settings.
    let usual = if pass == Pass::First { (1.0 / all.len() as f64).min(0.3) } else { 0.4 };
    let risk = |word| if TIMING.contains(&name_of(word)) { 0.4 } else { usual };
    all.into_iter().map(|word| edit(Edit::Setting(word.to_owned()), risk(word), 0.3)).collect()
}

/// The edits that make a script easier to read: they remove words, or simplify numbers and times.
/// For each word or gap, milder edits come first, so that a stronger one overrides them.
pub fn fine(lines: &Lines, deadlines: Deadlines) -> Edits {
    let mut edits = word_edits(lines, deadlines);
    edits.extend(gap_edits(lines));
    // An edit that the parser rejects would invalidate every group that contains it.
    edits.retain(|(edit, _)| apply(lines, &[edit]).script(0).is_some());
    edits
}

/// The edits that remove words or reduce their numbers. A `check` keeps its words, because they
/// decide which checkers run.
fn word_edits(lines: &Lines, deadlines: Deadlines) -> Edits {
    let mut edits = Vec::new();
    for (index, line) in changeable(lines).filter(|(_, line)| line.keyword() != "check") {
        let is_load = ["workload", "nemesis"].contains(&line.keyword());
        for span in removable(line) {
            let word = &line.words[span.start];
            // `Lines::text` leaves out an `as=` as soon as no request refers to it.
            if is_kept(word, deadlines) || word.starts_with("as=") {
                continue;
            }
            let is_amount = word.contains('=')
                && !SETUP.contains(&line.keyword())
                && !NOT_AMOUNTS.contains(&name_of(word));
            let divisors: &[u32] = match (is_amount, is_load) {
                (false, _) => &[],
                (true, true) => &[2, 8, TO_MINIMUM],
                (true, false) => &[8, TO_MINIMUM],
            };
            let mut less = Vec::from_iter(divisors.iter().filter_map(|by| divided(word, *by)));
            less.dedup();
            // Try to turn compactions off, because any that remains would be reported as a cause.
            let is_compactions = word.starts_with("compactions=");
            if is_compactions {
                less.push(NO_COMPACTIONS.to_owned());
            }
            let replace = |less| edit(Edit::Replace(index, span.start, less), 0.25, 0.3);
            edits.extend(less.into_iter().map(replace));
            // `settings` removes the words of the `SETUP` lines. Without `compactions=`, a workload
            // would compact by default.
            if !SETUP.contains(&line.keyword()) && !is_compactions {
                let risk = if word.starts_with("; expect any") { 0.1 } else { 0.2 };
                edits.push(edit(Edit::Words(index, span), risk, 1.0));
            }
        }
    }
    edits
}

/// The edits that round or shorten the time before a line.
fn gap_edits(lines: &Lines) -> Edits {
    let mut edits = Vec::new();
    for (index, gap) in lines.gaps().into_iter().filter(|(at, _)| !lines.all[*at].is_fixed()) {
        let mut propose = |other, risk| {
            if other != gap {
                edits.push(edit(Edit::Gap(index, other), risk, 0.5));
            }
        };
        propose(rounded(gap, 3), 0.02);
        propose(rounded(gap, 1), 0.1);
        // A workload sends requests throughout a gap, so half of the gap also saves CPU time.
        if lines.has("workload") {
            propose(rounded(gap / 2, 1).min(gap), 0.3);
        }
        propose(GAP_MIN.min(gap), 0.4);
    }
    edits
}

/// The lines that may change, with their indices.
fn changeable(lines: &Lines) -> impl Iterator<Item = (usize, &Line)> {
    lines.all.iter().enumerate().filter(|(_, line)| !line.is_fixed())
}

/// Whether a word is a setting that must not be changed or removed.
fn is_kept(word: &str, deadlines: Deadlines) -> bool {
    let is_among = |settings: &[&str]| settings.iter().any(|setting| word.starts_with(setting));
    is_unshrinkable(word)
        || is_among(&KEPT)
        || (deadlines == Deadlines::Kept && is_among(&DEADLINES))
}

/// The spans of words that can be removed from a line: each word after the keyword, and each
/// request or comparison of a transaction.
fn removable(line: &Line) -> Vec<Range<usize>> {
    let words = line.keyword_index() + 1..line.words.len();
    // A request's key and value must stay, or the next word would be parsed in their place.
    let is_argument = |at: &usize| {
        ["put", "get", "delete", "watch"].contains(&line.words[at - 1].as_str())
            || (*at > 1 && line.words[at - 2] == "put")
    };
    let mut spans =
        Vec::from_iter(words.clone().filter(|at| !is_argument(at)).map(|at| at..at + 1));
    if line.keyword() == "txn" {
        // In `txn then put a 1 and get b via=n1`, the spans are `put a 1` and `get b`.
        let ends_clause =
            |word: &String| CLAUSE_KEYWORDS.contains(&word.as_str()) || word.starts_with("via=");
        let ends = words.clone().filter(|at| ends_clause(&line.words[*at]));
        let ends = Vec::from_iter(ends.chain([words.end]));
        spans
            .extend(ends.windows(2).map(|pair| pair[0] + 1..pair[1]).filter(|span| span.len() > 1));
        // An `and` is never removed alone. `remove_dangling_ands` removes it once the request or
        // comparison on one of its sides is gone.
        spans.retain(|span| line.words[span.start] != "and");
    }
    spans
}

/// A copy of the lines with these edits.
pub fn apply(base: &Lines, edits: &[&Edit]) -> Lines {
    let mut lines = base.clone();
    let mut gone = BTreeSet::new();
    let mut settings = BTreeSet::new();
    let mut members = BTreeSet::new();
    // Words are only emptied and lines only marked, so that all edits' indices stay valid.
    for edit in edits {
        match edit {
            Edit::Line(index) => _ = gone.insert(*index),
            Edit::Words(index, span) => lines.all[*index].words[span.clone()].fill(String::new()),
            Edit::Replace(index, at, word) => lines.all[*index].words[*at].clone_from(word),
            Edit::Gap(index, gap) => lines.set_gap(*index, *gap),
            Edit::Setting(setting) => _ = settings.insert(setting.as_str()),
            Edit::Member(name) => _ = members.insert(name.as_str()),
        }
    }
    for index in &gone {
        cancel_opposite(&mut lines, *index);
    }
    for line in lines.all.iter_mut().filter(|line| !line.is_fixed()) {
        let was_joined = line.keyword() == "txn" && line.words.iter().any(|word| word == "and");
        remove_words(line, &settings, &members);
        remove_dangling_ands(line);
        if was_joined {
            unwrap_single_request(line);
        }
    }
    gone.extend((0..lines.all.len()).filter(|index| is_bare(&lines.all[*index])));
    remove_lines(&mut lines, &gone);
    if !members.is_empty() {
        remove_invalid_lines(&mut lines);
    }
    lines
}

/// Whether a line has lost all its arguments, and means nothing without them.
fn is_bare(line: &Line) -> bool {
    let has_arguments = line.words.len() > line.keyword_index() + 1;
    let mut needs_some = OPPOSITES.iter().flat_map(|(down, up)| down.iter().chain(*up));
    !has_arguments
        && (line.keyword() == "option" || needs_some.any(|keyword| *keyword == line.keyword()))
}

/// Removes the lines that the parser rejects. That may invalidate others, so it is repeated until
/// the script parses or no line is to blame.
fn remove_invalid_lines(lines: &mut Lines) {
    while let Err(errors) = parse("", &lines.text(), lines.vocabulary) {
        let before = lines.all.len();
        // The parser counts lines from 1.
        remove_lines(lines, &errors.iter().map(|error| error.line.max(1) as usize - 1).collect());
        if lines.all.len() == before {
            break;
        }
    }
}

/// Keeps `kill` and `start` lines paired when the line at `index` is removed. A member that was not
/// killed cannot be started, and vice versa. So the removed line's members are also removed from
/// the next line that does the opposite to them.
fn cancel_opposite(lines: &mut Lines, index: usize) {
    let removed = lines.all[index].clone();
    let mut pairs = OPPOSITES.into_iter().flat_map(|(down, up)| [(down, up), (up, down)]);
    let Some((_, opposites)) = pairs.find(|(own, _)| own.contains(&removed.keyword())) else {
        return;
    };
    for member in
        removed.words[removed.keyword_index() + 1..].iter().filter(|word| !word.is_empty())
    {
        let is_opposite =
            |line: &&mut Line| opposites.contains(&line.keyword()) && line.words.contains(member);
        let Some(next) = lines.all[index..].iter_mut().find(is_opposite) else { continue };
        next.words.iter_mut().filter(|word| *word == member).for_each(String::clear);
    }
}

/// Removes the words that edits have emptied, these settings, and each word that names one of these
/// members, alone or with `via=`.
fn remove_words(line: &mut Line, settings: &BTreeSet<&str>, members: &BTreeSet<&str>) {
    let is_setup = SETUP.contains(&line.keyword());
    for mut word in std::mem::take(&mut line.words) {
        let all = items(&word);
        let left = Vec::from_iter(all.iter().copied().filter(|item| !settings.contains(item)));
        if left.len() < all.len() {
            if left.is_empty() {
                continue;
            }
            word = format!("{}\"{}\"", name_of(&word), left.join(","));
        }
        let is_gone = word.is_empty()
            || (is_setup && settings.contains(word.as_str()))
            || members.contains(word.strip_prefix("via=").unwrap_or(&word));
        if !is_gone {
            line.words.push(word);
        }
    }
}

/// Removes each `and` of a transaction that has lost the request or comparison on one side.
fn remove_dangling_ands(line: &mut Line) {
    for word in std::mem::take(&mut line.words) {
        let previous = line.words.last().map_or("", String::as_str);
        if word == "and" && CLAUSE_KEYWORDS.contains(&previous) {
            continue;
        }
        // A clause ends at the next clause, or at the settings or the expectation of the line.
        let ends_clause =
            word == "then" || word == "else" || word.contains('=') || word.starts_with(';');
        if previous == "and" && ends_clause {
            line.words.pop();
        }
        line.words.push(word);
    }
    line.words.pop_if(|word| word == "and");
}

/// Turns a transaction that has no condition and only one request into that request.
fn unwrap_single_request(line: &mut Line) {
    let has_any = |words: &[&str]| line.words.iter().any(|word| words.contains(&word.as_str()));
    if has_any(&["put", "get", "delete"]) && !has_any(&["if", "else", "and"]) {
        line.words.retain(|word| word != "txn" && word != "then");
    }
}

/// Removes lines. A request that refers to the revision of a removed write then refers to the write
/// before it.
fn remove_lines(lines: &mut Lines, gone: &BTreeSet<usize>) {
    let mut renamed: BTreeMap<String, String> = BTreeMap::new();
    // Before the first write, the store has revision 1.
    let mut previous = "1".to_owned();
    for (index, mut line) in std::mem::take(&mut lines.all).into_iter().enumerate() {
        let name = line.revision_name().map(str::to_owned);
        if gone.contains(&index) {
            renamed.extend(name.map(|name| (name, previous.clone())));
            continue;
        }
        let asked =
            line.revisions().filter_map(|(at, old)| Some((at, renamed.get_key_value(old)?)));
        for (at, (old, new)) in Vec::from_iter(asked) {
            let (setting, revision) = split_setting(&line.words[at]);
            let offset = &revision[old.len()..];
            line.words[at] = match new.parse::<i64>() {
                // A number takes no offset, so add it here. The offset is empty if there is none.
                Ok(first) => {
                    format!("{setting}{}", first.saturating_add(offset.parse().unwrap_or(0)))
                }
                Err(_) => format!("{setting}{new}{offset}"),
            };
        }
        previous = name.unwrap_or(previous);
        lines.all.push(line);
    }
}

/// Splits a word into `name=` and value.
fn split_setting(word: &str) -> (&str, &str) {
    let at = word.find('=').map_or(0, |sign| sign + 1);
    word.split_at(at)
}

/// The `name=` of a setting. It is empty for any other word.
fn name_of(word: &str) -> &str {
    split_setting(word).0
}

/// The items of a setting that is one of the `LISTS`. Empty for any other word.
fn items(word: &str) -> Vec<&str> {
    let (name, list) = split_setting(word);
    if LISTS.contains(&name) { list.trim_matches('"').split(',').collect() } else { Vec::new() }
}

/// A setting with its number divided; `None` if it has no number that can become smaller.
fn divided(word: &str, divisor: u32) -> Option<String> {
    use ValueType::{Count, Percent, Rate, Size, Span};
    let (name, text) = split_setting(word);
    let count = |number: u64| (number / u64::from(divisor)).max(1);
    let less = match [Count, Rate, Size, Percent, Span].iter().find_map(|kind| kind.read(text))? {
        Value::Count(number) if number > 0 => Value::Count(count(number)),
        Value::Rate(number) if number > 0 => Value::Rate(count(number)),
        Value::Size(number) => Value::Size(count(number)),
        Value::Percent(number) => Value::Percent(number / divisor),
        Value::Span(low, high) if divisor != TO_MINIMUM && high > GAP_MIN => {
            Value::Span(rounded(low / divisor, 2), rounded(high / divisor, 2))
        }
        _ => return None,
    };
    let less = format!("{name}{less}");
    (less != word).then_some(less)
}

/// Rounds a duration up to `digits` significant digits.
fn rounded(time: Duration, digits: u32) -> Duration {
    let nanos = time.as_nanos() as u64;
    let unit = 10_u64.pow((nanos.checked_ilog10().unwrap_or(0) + 1).saturating_sub(digits));
    Duration::from_nanos(nanos.div_ceil(unit) * unit)
}
