//! Applies seeded, ordinary slips to failing scenarios and to a file of muted failures. None may
//! turn the failure into a pass.

use detsim::seed::{Draw, Stream, Streams};

use super::{RUN, Workdir};

/// Scenarios that fail, each in another way. A word after `¤` is the user's own data. Only its
/// quotes slip, because another spelling of it is simply another test.
const FAILING: [&str; 7] = [
    "cluster n1\nstart all\nput ¤k ¤v\nkill n1\nstart n1 wipe\nget ¤k\ncheck all\n",
    "cluster n1\nstart all\nput ¤config ¤v\nget ¤\"config\" ; expect none\ncheck all\n",
    "cluster n1\nstart all\nexpect all ready\nexpect n1 no-log=¤\"elected\"\ncheck all\n",
    "cluster n1\nstart all\nrepeat 2\nput k${round} ¤v\nend\nget ¤k2 ; expect none\n",
    "cluster n1\nstart all\nput ¤k ¤v\nexpect finding linearizability/stale-read\ncheck all\n",
    "cluster n1 max-request-bytes=100\nstart all\nput ¤k ¤v size=1KB\ncheck linearizability\n",
    "option client-timeout=1s\ncluster n1 n2 n3\nstart all\nworkload register rate=20/s\nrun 1s\n\
     kill all\nstart n1 n2 wipe state=new\nrun 3s\nallow finding watch\ncheck all\n",
];
/// Each line makes its scenario fail, which otherwise passes.
const STRICTER: [(&str, &str); 2] = [
    ("fail-on remarks\n", "cluster n1\nstart all\nworkload mixed\nput m v\nrun 100ms\n"),
    ("fail-on findings\n", "cluster n1\nstart all\nget k; expect count=1\nallow finding answer\n"),
];
const QUOTES: [(&str, &str); 5] = [("'", "'"), ("“", "”"), ("‘", "’"), ("`", "`"), ("„", "“")];

/// A word with one letter dropped, doubled, swapped or replaced, or in another case.
fn misspelt(word: &str, stream: &mut Stream) -> String {
    let mut letters = Vec::from_iter(word.chars());
    let at = stream.below(letters.len() as u64) as usize;
    match stream.below(7) {
        0 => _ = letters.remove(at),
        1 => letters.insert(at, letters[at]),
        2 => letters.swap(at, at.saturating_sub(1)),
        3 => letters[at] = *stream.pick(&['e', 's', '_', ' ']),
        4 => letters[0].make_ascii_uppercase(),
        5 => return word.to_uppercase().replace('-', "_"),
        _ => return word.to_uppercase(),
    }
    String::from_iter(letters)
}

/// The text with one slip. A text may be unchanged.
fn with_slip(text: &str, stream: &mut Stream) -> String {
    let is_letter = |letter: char| letter.is_ascii_alphabetic() || letter == '-';
    let mut words = Vec::from_iter(text.split_inclusive([' ', '\n']).map(str::to_owned));
    let at = stream.below(words.len() as u64) as usize;
    let word = words[at].clone();
    let (bare, end) = word.split_at(word.len() - 1);
    let (open, close) = *stream.pick(&QUOTES);
    words[at] = match bare.split_once('¤') {
        Some((name, data)) => format!("{name}{open}{}{close}{end}", data.trim_matches('"')),
        None if stream.below(8) == 0 => {
            let kept = text.lines().filter(|line| !line.starts_with("check "));
            return String::from_iter(kept.map(|line| format!("{line}\n"))).replace('¤', "");
        }
        None if stream.below(8) == 0 => format!("{open}{bare}{close}{end}"),
        None => {
            // A keyword, or the name of an option, a rule or a placeholder.
            let names = Vec::from_iter(bare.split(|it| !is_letter(it)).filter(|it| it.len() > 2));
            if names.is_empty() {
                return text.replace('¤', "");
            }
            let name = *stream.pick(&names);
            word.replacen(name, &misspelt(name, stream), 1)
        }
    };
    words.concat().replace('¤', "")
}

fn code(workdir: &Workdir, line: &str) -> i32 {
    workdir.run(&Vec::from_iter(line.split(' '))).status.code().unwrap()
}

/// The seeds: 1 to 60, or up to `DETSIM_SLIPS`.
fn streams() -> impl Iterator<Item = Stream> {
    let count = std::env::var("DETSIM_SLIPS").map_or(60, |count| count.parse().unwrap());
    (1..=count).map(|seed| Streams::new(seed).stream("slips"))
}

#[test]
fn no_slip_makes_a_failing_scenario_pass() {
    let workdir = Workdir::new("slips-scenarios");
    for text in FAILING {
        let clean = text.replace('¤', "");
        workdir.write("it.scenario", &clean);
        assert!([1, 7].contains(&code(&workdir, RUN)), "{clean}");
        let slips = streams().map(|mut stream| with_slip(text, &mut stream));
        let slips = std::collections::BTreeSet::from_iter(slips);
        assert!(slips.len() > 20, "{slips:?}");
        for slipped in slips {
            workdir.write("it.scenario", &slipped);
            assert_ne!(code(&workdir, RUN), 0, "{slipped}");
        }
    }
}

#[test]
fn no_slip_makes_a_file_of_muted_failures_less_strict() {
    let workdir = Workdir::new("slips-muted");
    for (line, scenario) in STRICTER {
        workdir.write("it.scenario", scenario);
        workdir.write("detsim-muted.txt", "");
        assert_eq!(code(&workdir, RUN), 0, "{scenario}");
        for mut stream in streams() {
            let slipped = with_slip(line, &mut stream);
            workdir.write("detsim-muted.txt", &slipped);
            assert_ne!(code(&workdir, RUN), 0, "{slipped}");
        }
    }
}
