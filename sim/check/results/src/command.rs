//! The shell command that replays a run.

use detsim_record::RunRecord;

/// The command that replays a run by scenario name and seed.
pub fn replay(run: &RunRecord) -> String {
    let seed = run.seed.to_string();
    let world = run.world_arguments();
    let words = ["detsim", "replay", &run.scenario, "--seed", &seed];
    line(words.into_iter().chain(world.iter().map(String::as_str)))
}

/// Joins words into a command line, with shell quoting where needed.
pub fn line<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    let words: Vec<String> = words.into_iter().map(quoted).collect();
    words.join(" ")
}

fn quoted(word: &str) -> String {
    let is_plain =
        |character: char| character.is_ascii_alphanumeric() || "/._-=+:,".contains(character);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', "'\\''"))
}

#[cfg(test)]
mod tests {
    use super::line;

    #[test]
    fn words_with_shell_metacharacters_are_quoted() {
        assert_eq!(line(["detsim", "a b", "it's", ""]), r"detsim 'a b' 'it'\''s' ''");
        assert_eq!(line(["detsim", "$(x)"]), "detsim '$(x)'");
    }
}
