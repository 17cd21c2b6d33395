//! Makes a scenario into a benchmark, and changes one of its settings.

use crate::engine::library::parse;
use crate::engine::{Choice, Loaded, Usage};
use detsim::language::flags;
use detsim::language::value::show_size;
use detsim::run::Options;

use super::inputs;
use super::load::Setup;
use crate::engine::disks::USUAL_BANDWIDTH;

/// A change with which everything is measured again.
#[derive(Clone, Debug, PartialEq)]
pub enum Variant {
    /// Flags of etcd, such as `election-timeout=500`, or a statement.
    Scenario(String),
    /// Another cluster or load, or another server.
    Inputs {
        /// The change as the user wrote it.
        text: String,
        /// The whole setup after the change.
        setup: Box<Setup>,
        /// The server, as in [`Context::server`](crate::engine::Context), if that changes.
        server: Option<String>,
    },
}

/// Returns the scenario with `option benchmark` and with a variant applied. An empty variant
/// changes nothing.
pub(crate) fn benchmark(scenario: &Loaded, variant: &str) -> Result<Loaded, Usage> {
    let is_benchmark = Options::of(&scenario.script, 0).is_benchmark();
    let option = if is_benchmark { "" } else { "option benchmark" };
    apply(&apply(scenario, variant)?, option)
}

/// The scenario with the default bandwidth for simulated disks, unless it has its own.
pub(crate) fn with_usual_disk(scenario: &Loaded, choice: &Choice) -> Result<Loaded, Usage> {
    if !choice.is_deterministic() || inputs::disk(&scenario.script).bandwidth.is_some() {
        return Ok(scenario.clone());
    }
    apply(scenario, &format!("disk all bandwidth={} usual", show_size(USUAL_BANDWIDTH)))
}

/// Applies a variant to a scenario. The variant is flags such as `election-timeout=500`, a
/// statement, or empty. This edits the scenario's text and not its script, so that its random
/// choices are preserved.
///
/// # Errors
///
/// If the result does not parse, or the scenario lacks the `cluster` or `start` line at which the
/// variant belongs.
fn apply(scenario: &Loaded, variant: &str) -> Result<Loaded, Usage> {
    let mut lines: Vec<String> = scenario.text().lines().map(str::to_owned).collect();
    let find = |lines: &[String], word: &str| {
        let found = lines.iter().position(|line| line.split_whitespace().next() == Some(word));
        found.ok_or_else(|| Usage(format!("{}: a benchmark needs a `{word}` line", scenario.name)))
    };
    let cluster = find(&lines, "cluster")?;
    match variant.split_whitespace().next() {
        None => {}
        Some(first) if first.contains('=') => {
            // The flags of a single member would override those of the cluster.
            for line in &mut lines {
                if matches!(keyword(line), Some("member" | "flags" | "start" | "restart")) {
                    *line = with_values_of(line, variant);
                }
            }
            lines[cluster] = without_flags(&lines[cluster], variant);
            lines[cluster].extend(flags_in(variant).map(|flag| format!(" {flag}")));
        }
        Some("option") => lines.insert(cluster, variant.to_owned()),
        Some(word) => {
            // The statement goes before the first `start`. If a statement of the same kind stands
            // between that line and the load, it would override the variant, which then follows it.
            // A scenario without a `workload` line has no such part, so nothing is searched.
            let setup = &lines[..find(&lines, "workload").unwrap_or(0)];
            let last = setup.iter().rposition(|line| line.starts_with(&format!("{word} ")));
            lines.insert(
                find(&lines, "start")?.max(last.map_or(0, |index| index + 1)),
                variant.to_owned(),
            );
        }
    }
    let file = format!("{} with `{variant}`", scenario.name);
    Ok(parse(&scenario.name, &file, &(lines.join("\n") + "\n"), scenario.registry)?.0)
}

/// The word that names a line's statement, or the action that its `at` schedules. The marks of
/// random choices before it, such as `either` and `20x`, are skipped.
fn keyword(line: &str) -> Option<&str> {
    let mut words = line.split_whitespace().skip_while(|word| {
        matches!(*word, "?" | "either" | "or" | "and") || word.starts_with(char::is_numeric)
    });
    match words.next() {
        Some("at") => words.nth(1),
        first => first,
    }
}

/// The flags of a variant, without their leading dashes.
fn flags_in(variant: &str) -> impl Iterator<Item = &str> {
    variant.split_whitespace().map(|flag| flag.trim_start_matches('-'))
}

/// The full name of the flag that a word like `state=new` sets. `None` if the word has no `=`.
fn flag_name(word: &str) -> Option<&str> {
    word.split_once('=').map(|(name, _)| flags::long(name))
}

/// Gives a line's flags the values that `variant` has for them. They are not removed instead,
/// because a `flags` statement must keep at least one.
fn with_values_of(line: &str, variant: &str) -> String {
    let words = line.split(' ').map(|word| {
        let Some(name) = flag_name(word) else { return word };
        flags_in(variant).find(|flag| flag_name(flag) == Some(name)).unwrap_or(word)
    });
    Vec::from_iter(words).join(" ")
}

/// Removes a line's comment, and the flags that `variant` sets too.
fn without_flags(line: &str, variant: &str) -> String {
    let replaced = Vec::from_iter(flags_in(variant).filter_map(flag_name));
    let is_replaced = |word: &str| flag_name(word).is_some_and(|name| replaced.contains(&name));
    let words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
    Vec::from_iter(words.filter(|word| !is_replaced(word))).join(" ")
}

#[cfg(test)]
mod tests {
    use detsim::run::Registry;

    use super::*;

    #[test]
    fn a_variant_replaces_a_flag_under_either_of_its_names() {
        assert_eq!(without_flags("start n1 token=a", "--initial-cluster-token=b"), "start n1");
    }

    #[test]
    fn no_later_statement_overrides_the_flag_of_a_variant() {
        let text = "cluster n1\nflags n1 pre-vote=true\nstart all\n\
                    at 1s restart n1 pre-vote=true\nrun 2s\n";
        let scenario = parse("x", "x", text, Registry::BUILT_IN).expect("it is legal").0;
        let varied = benchmark(&scenario, "pre-vote=false").unwrap().text();
        assert!(!varied.contains("true"), "{varied}");
    }

    #[test]
    fn a_variant_is_a_flag_or_a_statement_before_the_start() {
        let text = "cluster n1 election-timeout=900 snapshot-count=50\nstart all\n";
        let scenario = parse("x", "x", text, Registry::BUILT_IN).expect("it is legal").0;
        let with = |variant| benchmark(&scenario, variant).map(|it| it.text().replace('\n', " / "));
        assert_eq!(
            with("--election-timeout=500").unwrap(),
            "option benchmark / cluster n1 snapshot-count=50 election-timeout=500 / start all / "
        );
        assert!(
            with("disk all iops=50 usual")
                .unwrap()
                .ends_with(" / disk all iops=50 usual / start all / ")
        );
        let late = parse(
            "y",
            "y",
            "cluster n1\nstart all pre-vote=true\ndisk n1 iops=9 usual\nworkload kv\n",
            Registry::BUILT_IN,
        )
        .unwrap()
        .0;
        assert!(!benchmark(&late, "pre-vote=false").unwrap().text().contains("true"));
        assert!(
            benchmark(&late, "disk n1 iops=5 usual")
                .unwrap()
                .text()
                .ends_with("iops=5 usual\nworkload kv\n")
        );
        assert!(with("disc all").unwrap_err().0.starts_with("x with `disc all`"));
    }
}
