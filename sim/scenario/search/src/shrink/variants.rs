//! The variants of a script with which control experiments are done.

use detsim_language::ast::{Action, StartAction, Statement, Target};
use detsim_language::{Script, Vocabulary};

use super::edits::{self, Edit, FRAME};
use super::lines::{Line, Lines, Role};

fn lines_of(script: &Script, vocabulary: Vocabulary) -> Lines {
    // A control may lack even a pinned line.
    Lines::new(script.statements().map(|statement| (statement.clone(), Role::Ordinary)), vocabulary)
}

/// A script without its faults. `None` if it has none, or is not valid without them.
pub fn without_faults(script: &Script, vocabulary: Vocabulary) -> Option<Script> {
    let is_declared_later = |target: &Target| {
        script.has(|it| {
            matches!(it, Statement::Member { name, .. } | Statement::App { name, .. }
            if *target == Target::Name(name.clone()))
        })
    };
    // Nothing goes down any more, so only the first start of each member is left.
    let mut started = Vec::new();
    let mut is_fault = |statement: &Statement| match statement.action() {
        Some(Action::Start(StartAction { targets, .. })) => {
            let is_up = |target: &Target| {
                started.contains(target)
                    || (started.contains(&Target::All) && !is_declared_later(target))
            };
            let is_again = targets.iter().all(is_up);
            started.extend(targets.iter().cloned());
            is_again
        }
        Some(Action::Ask(_) | Action::Cores(..) | Action::UsualDisk(..) | Action::Resolve(..)) => {
            false
        }
        Some(_) => true,
        None => matches!(statement, Statement::Nemesis(_) | Statement::CorruptBackup { .. }),
    };
    let calm = script.statements().filter(|statement| !is_fault(statement));
    let calm = Lines::new(calm.map(|statement| (statement.clone(), Role::Ordinary)), vocabulary);
    calm.script(0).filter(|_| calm.all.len() < lines_of(script, vocabulary).all.len())
}

/// A script without the stalls and variables that only a Go program has, and whether it had any.
pub fn without_go(script: &Script, vocabulary: Vocabulary) -> Option<(Script, bool)> {
    let all = lines_of(script, vocabulary);
    let mut lines = all.clone();
    for line in lines.all.iter_mut().filter(|line| line.keyword() == "option") {
        line.words.retain(|word| !word.starts_with("go-variables="));
    }
    let is_for_go = |line: &Line| {
        line.keyword() == "stall"
            || line.words == ["option"]
            || (line.keyword() == "kill-at"
                && line.words.iter().any(|word| word.ends_with("=stall")))
    };
    lines.all.retain(|line| !is_for_go(line));
    Some((lines.script(0)?, lines.all != all.all))
}

/// A script for another build of etcd, whose lines have other numbers.
pub fn for_other_build(script: &Script, vocabulary: Vocabulary) -> Option<Script> {
    lines_of(script, vocabulary).stalling_in_whole_functions().script(0)
}

/// Up to `count` scripts that each lack one step of this one, evenly spread over it.
pub fn neighbours(script: &Script, vocabulary: Vocabulary, count: usize) -> Vec<Script> {
    let lines = lines_of(script, vocabulary);
    let start = lines.all.iter().position(|line| line.keyword() == "start").unwrap_or_default();
    let is_step = |at: &usize| {
        let keyword = lines.all[*at].keyword();
        !FRAME.contains(&keyword) && !["wait", "stall", "heal"].contains(&keyword)
    };
    let steps = Vec::from_iter((start + 1..lines.all.len()).filter(is_step));
    let chosen = steps.iter().rev().step_by(steps.len().div_ceil(count).max(1));
    chosen.filter_map(|at| edits::apply(&lines, &[&Edit::Line(*at)]).script(0)).collect()
}

#[cfg(test)]
mod tests {
    use detsim_harness::run::VOCABULARY;
    use detsim_language::parse;

    use super::*;

    fn body(script: Option<Script>) -> Option<String> {
        Some(script?.to_string().replace("seed 0\noption lenient\n", ""))
    }

    fn script(text: &str) -> Script {
        parse("it", text, VOCABULARY).unwrap()
    }

    #[test]
    fn a_script_without_faults_keeps_its_requests_and_its_first_starts() {
        let calm = "cluster n1 n2\nmember n3\nstart all\nput k v\nmember-add n3\nstart n3\nget k\n";
        let faulty =
            calm.replace("get k", "kill n1 # pin\nstart n1 wipe\npartition n1 | n2\nheal\nget k");
        assert_eq!(body(without_faults(&script(&faulty), VOCABULARY)).as_deref(), Some(calm));
        assert_eq!(body(without_faults(&script(calm), VOCABULARY)), None);
    }

    #[test]
    fn another_build_stalls_in_the_whole_function() {
        let text =
            "cluster n1\nstart n1\nstall n1 places=\"f@a.go:3,f@a.go:5,b.go:7\" longest=1s\n";
        let other = body(for_other_build(&script(text), VOCABULARY)).unwrap();
        assert!(other.contains("b.go:7,f@a.go:0"), "{other}");
        assert_eq!(without_go(&script(text), VOCABULARY).map(|(_, had)| had), Some(true));
    }
}
