//! Generates variations: a plain sound file with one to three unusual constructs.
//!
//! Each tool has a file `constructs.txt`, whose sections give texts to named slots:
//!
//! | line | meaning |
//! |---|---|
//! | `== common` | begins the section that all variations start from |
//! | `== plain NAME` | begins a section that completes it to a sound file |
//! | `== NAME`, `== NAME @PLAIN` | begins a construct, which may need one of the plain sections |
//! | `SLOT= TEXT`, `SLOT+ TEXT` | replaces the lines of a slot, or adds one |
//! | `\| TEXT` | adds another line to the same slot |
//!
//! A slot whose name begins with `./` is a file, and the slot `given` names the file that the user
//! passes. In a text, `«a¦b»` is a random choice, and `⏎`, `␣`, `⇥` and `␍` are white space.
//! `‹slot›` repeats its line for each line of that slot, and `‹*slot›` joins those with spaces.
//!
//! So that constructs do not hide each other, each has its own flag `‹FLAG›`, variable of etcd
//! `‹VAR›`, other variable `‹X›`, position `‹I›`, and random numbers `‹N›` and `‹M›`.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

/// The values of `‹FLAG›`, `‹VAR›` and `‹X›`, by the position of the construct.
const OWN_NAMES: [[&str; 3]; 3] = [
    ["quota-backend-bytes", "ETCD_SNAPSHOT_COUNT", "ONE"],
    ["max-request-bytes", "ETCD_MAX_WALS", "TWO"],
    ["backend-batch-limit", "ETCD_MAX_TXN_OPS", "THREE"],
];

/// The random choices of one seed.
pub struct Dice(ChaCha8Rng);

impl Dice {
    pub fn new(seed: u64) -> Dice {
        Dice(ChaCha8Rng::seed_from_u64(seed))
    }

    fn below(&mut self, limit: usize) -> usize {
        self.0.next_u32() as usize % limit
    }

    /// One of the items, unless there are none.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        items.get(self.below(items.len().max(1)))
    }

    /// Replaces each `«a¦b»` with one of its alternatives, beginning with the innermost.
    fn choose(&mut self, mut text: String) -> String {
        while let Some((before, after)) = text.split_once('»') {
            let (before, choice) = before.rsplit_once('«').expect("a choice has a beginning");
            let alternatives = Vec::from_iter(choice.split('¦'));
            text = format!("{before}{}{after}", alternatives[self.below(alternatives.len())]);
        }
        text
    }
}

struct Section {
    name: &'static str,
    /// The plain section that a construct needs.
    needs: Option<&'static str>,
    lines: Vec<&'static str>,
}

/// The sections of a file `constructs.txt`.
pub struct Generator {
    common: Section,
    plain: Vec<Section>,
    constructs: Vec<Section>,
}

impl Generator {
    pub fn new(text: &'static str) -> Generator {
        let mut sections = text.split("\n== ").skip(1).map(|section| {
            let mut lines =
                section.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
            let title = lines.next().expect("a section has a title");
            let (name, needs) =
                title.split_once(" @").map_or((title, None), |(name, needs)| (name, Some(needs)));
            Section { name, needs, lines: lines.collect() }
        });
        let common = sections.next().expect("the common section is the first");
        let (plain, constructs) = sections.partition(|section| section.name.starts_with("plain "));
        Generator { common, plain, constructs }
    }

    /// The variation of a seed. Consecutive seeds take their first constructs in turn, so that a
    /// short range covers them all.
    pub fn variation(&self, seed: u64, dice: &mut Dice) -> Variation {
        let fits = |construct: &Section, plain: &Section| {
            construct.needs.is_none_or(|needs| plain.name.strip_prefix("plain ") == Some(needs))
        };
        let first = &self.constructs[seed as usize % self.constructs.len()];
        let plains = Vec::from_iter(self.plain.iter().filter(|plain| fits(first, plain)));
        let plain = *dice.pick(&plains).expect("a plain section fits");
        let others = Vec::from_iter(self.constructs.iter().filter(|other| fits(other, plain)));
        let mut chosen = vec![first];
        for _ in 0..dice.below(OWN_NAMES.len()) {
            let other = others[dice.below(others.len())];
            if chosen.iter().all(|known| known.name != other.name) {
                // The first construct comes last, where no other can replace its slots.
                chosen.insert(0, other);
            }
        }
        let mut slots = Slots::default();
        slots.apply(&self.common, 0, dice);
        slots.apply(plain, 0, dice);
        for (position, construct) in chosen.iter().enumerate() {
            slots.apply(construct, position, dice);
        }
        Variation {
            constructs: chosen.iter().map(|construct| construct.name).collect(),
            given: slots.expand("‹given›").concat().into(),
            files: slots.files(),
        }
    }
}

#[derive(Default)]
struct Slots(BTreeMap<String, Vec<String>>);

impl Slots {
    fn apply(&mut self, section: &Section, position: usize, dice: &mut Dice) {
        let [flag, variable, other] = OWN_NAMES[position];
        let [n, m] = [10_000, 20_000].map(|least| (least + dice.below(10_000)).to_string());
        let own = [
            ("‹FLAG›", flag),
            ("‹VAR›", variable),
            ("‹X›", other),
            ("‹I›", &position.to_string()),
            ("‹N›", &n),
            ("‹M›", &m),
        ];
        let mut slot = String::new();
        for line in &section.lines {
            let line = own.iter().fold(line.to_string(), |line, (old, new)| line.replace(old, new));
            let line = dice.choose(line);
            let (head, text) = line.split_once(' ').unwrap_or((&line, ""));
            if head != "|" {
                slot = head.strip_suffix(['=', '+']).expect("a line names its slot").to_owned();
            }
            let lines = self.0.entry(slot.clone()).or_default();
            if head.ends_with('=') {
                lines.clear();
            }
            if head == "|" || !text.is_empty() {
                lines.extend(text.split('⏎').map(str::to_owned));
            }
        }
    }

    fn lines_of(&self, slot: &str) -> Vec<String> {
        let lines = self.0.get(slot).unwrap_or_else(|| panic!("no section has the slot {slot}"));
        lines.iter().flat_map(|line| self.expand(line)).collect()
    }

    fn expand(&self, line: &str) -> Vec<String> {
        let Some((before, rest)) = line.split_once('‹') else { return vec![line.to_owned()] };
        let (slot, after) = rest.split_once('›').expect("the name of a slot has an end");
        let values = match slot.strip_prefix('*') {
            Some(slot) => vec![self.lines_of(slot).join(" ")],
            None => self.lines_of(slot),
        };
        values.iter().flat_map(|value| self.expand(&format!("{before}{value}{after}"))).collect()
    }

    fn files(&self) -> BTreeMap<String, String> {
        let mut files = BTreeMap::<_, String>::new();
        for slot in self.0.keys() {
            let Some(path) = slot.strip_prefix("./") else { continue };
            for line in self.lines_of(slot) {
                let line = line.replace('␣', " ").replace('⇥', "\t").replace('␍', "\r");
                *files.entry(self.expand(path).concat()).or_default() += &(line + "\n");
            }
        }
        files
    }
}

/// The files of one seed.
pub struct Variation {
    /// The names of its unusual constructs.
    pub constructs: Vec<&'static str>,
    /// The file that the user passes, relative to the directory of the variation.
    pub given: PathBuf,
    files: BTreeMap<String, String>,
}

impl Variation {
    /// Writes the files below `root`, over any patched copies.
    pub fn write(&self, root: &Path) {
        for (path, text) in &self.files {
            let path = root.join(path);
            std::fs::create_dir_all(path.parent().expect("a file is in a directory"))
                .and_then(|()| std::fs::write(&path, text))
                .expect("the temporary directory is writable");
        }
    }
}

impl fmt::Display for Variation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.files.iter().try_for_each(|(path, text)| write!(f, "--- {path}\n{text}"))
    }
}
