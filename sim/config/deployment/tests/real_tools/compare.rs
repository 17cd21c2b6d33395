//! Runs the variations of one tool, and counts the results.

use std::ops::RangeInclusive;
use std::path::Path;

use crate::ours::{Ours, Patch};
use crate::patches;
use crate::reading::{Oracle, Reading};
use crate::variation::{Dice, Generator, Variation};

/// Environment variable: the seeds, as `FIRST..LAST`.
const SEEDS: &str = "DETSIM_VARIATIONS";

/// With fewer accepted variations, the share that we understand says little.
const SAMPLE_MIN: usize = 20;

#[derive(Default)]
struct Tally {
    /// The variations that the real tool accepts.
    accepted: usize,
    agreed: usize,
    not_understood: usize,
    refused_by_both: usize,
    patches_checked: usize,
    patches_by_hand: usize,
    /// One line for each disagreement.
    disagreements: Vec<String>,
}

/// Compares all seeds, and prints a line for each. Fails at the end if any of them disagreed.
pub fn run(tool: &str, constructs: &'static str, oracle: &dyn Oracle, seeds: RangeInclusive<u64>) {
    let generator = Generator::new(constructs);
    let mut tally = Tally::default();
    for seed in chosen_seeds().unwrap_or(seeds) {
        let mut dice = Dice::new(seed);
        let variation = generator.variation(seed, &mut dice);
        let directory = tempfile::tempdir().expect("there is a temporary directory");
        // Compose names the project after this directory.
        let root = directory.path().canonicalize().expect("it exists").join("cluster");
        variation.write(&root);
        let title = format!("{tool}, seed {seed} ({})", variation.constructs.join(", "));
        match tally.compare(oracle, &variation, &root, &mut dice) {
            Ok(result) => println!("{title}: {result}"),
            Err(details) => {
                println!("{title}: DISAGREES: {details}\n{variation}");
                let summary = details.lines().next().unwrap_or_default();
                tally.disagreements.push(format!("{title}: {summary}"));
            }
        }
    }
    let Tally { accepted, agreed, not_understood, refused_by_both, .. } = tally;
    println!(
        "{tool}: {agreed} agreed, {not_understood} not understood, {refused_by_both} refused by \
         both, {} disagreed; {} patches checked, {} left to the operator",
        tally.disagreements.len(),
        tally.patches_checked,
        tally.patches_by_hand,
    );
    assert!(tally.disagreements.is_empty(), "disagreements:\n{}", tally.disagreements.join("\n"));
    assert!(
        refused_by_both < SAMPLE_MIN.max(accepted),
        "{tool} refuses most variations, so its oracle may be broken"
    );
    assert!(
        accepted < SAMPLE_MIN || not_understood * 2 <= accepted,
        "we understand less than half of the {accepted} variations that {tool} accepts"
    );
}

fn chosen_seeds() -> Option<RangeInclusive<u64>> {
    let range = std::env::var(SEEDS).ok()?;
    let parse = |(first, last): (&str, &str)| Some(first.parse().ok()?..=last.parse().ok()?);
    let seeds = range.split_once("..").and_then(parse).filter(|seeds| !seeds.is_empty());
    Some(seeds.unwrap_or_else(|| panic!("{SEEDS} must be FIRST..LAST, not {range}")))
}

impl Tally {
    /// Returns the result of one variation in words, or else the disagreement.
    fn compare(
        &mut self,
        oracle: &dyn Oracle,
        variation: &Variation,
        root: &Path,
        dice: &mut Dice,
    ) -> Result<String, String> {
        let real = oracle.read(root, &variation.given);
        self.accepted += usize::from(real.is_ok());
        let (real, ours) = match (real, Ours::read(root, &variation.given)) {
            (Ok(real), Ok(ours)) => (real, ours),
            (Ok(_), Err(why)) => {
                self.not_understood += 1;
                return Ok(format!("not understood: {why}"));
            }
            (Err(why), Ok(ours)) if !ours.has_fatal_problem() => {
                return Err(format!("only we accept it: {why}\nours: {:?}", ours.readings()));
            }
            (Err(why), _) => {
                self.refused_by_both += 1;
                return Ok(format!("refused by both: {why}"));
            }
        };
        require_equal(&real, &ours.readings(), "ours")?;
        for change in patches::changes(&real, dice) {
            let patch = ours.patch(&change);
            self.patches_by_hand += usize::from(matches!(patch, Patch::ByHand));
            let (directory, diff) = match patch {
                Patch::None | Patch::ByHand => continue,
                Patch::Empty => return Err(format!("the patch for {change:?} is empty")),
                Patch::Diff(directory, diff) => (directory, diff),
            };
            self.patches_checked += 1;
            patches::apply(&directory, &diff)
                .and_then(|()| oracle.read(root, &variation.given))
                .and_then(|patched| patches::require_intended(&change, &real, &patched))
                .map_err(|why| format!("after the patch for {change:?}: {why}\n{diff}"))?;
            variation.write(root);
        }
        self.agreed += 1;
        Ok("agreed".into())
    }
}

/// Fails with the first difference and both readings. `whose` names the `other` side.
pub fn require_equal(real: &[Reading], other: &[Reading], whose: &str) -> Result<(), String> {
    let [real, other] = [real, other].map(|members| {
        let mut members = members.to_vec();
        members.sort_by_key(|member| member.settings().remove("name"));
        members
    });
    let difference = if real.len() == other.len() {
        real.iter().zip(&other).find_map(|(real, other)| difference(real, other, whose))
    } else {
        Some(format!("members: real {}, {whose} {}", real.len(), other.len()))
    };
    difference.map_or(Ok(()), |it| Err(format!("{it}\nreal: {real:?}\n{whose}: {other:?}")))
}

fn difference(real: &Reading, other: &Reading, whose: &str) -> Option<String> {
    let mut fields = Vec::new();
    for (real, other) in [(&real.flags, &other.flags), (&real.variables, &other.variables)] {
        for name in real.keys().chain(other.keys()) {
            fields.push((&**name, [real, other].map(|it| format!("{:?}", it.get(name)))));
        }
    }
    let both = |show: fn(&Reading) -> String| [real, other].map(show);
    fields.extend([
        ("the data directory", both(|it| format!("{:?}", it.data_dir))),
        ("the holder", both(|it| format!("{:?}", it.holder))),
        ("persistent", both(|it| it.is_persistent.to_string())),
        ("restart", both(|it| it.restart.clone())),
        ("guarded", both(|it| it.is_guarded.to_string())),
    ]);
    let (name, [real, other]) = fields.into_iter().find(|(_, [real, other])| real != other)?;
    Some(format!("{name}: real {real}, {whose} {other}"))
}
