//! What choices draw, how they are printed, and where their errors point.

use super::*;

const WORDS: Vocabulary =
    Vocabulary { workloads: &[], nemeses: &[], options: &[], checkers: &[], rules: Vec::new };
const HEAD: &str = "cluster n1 n2\nstart all\n";

fn read(lines: &str) -> Result<Option<Template>, String> {
    let read = Template::read("it", &format!("{HEAD}{lines}"), WORDS);
    read.map(|it| it.map(|(template, _)| template)).map_err(|errors| errors[0].to_string())
}

#[test]
fn seeds_draw_every_valid_combination_and_nothing_else() {
    for (lines, expected) in [
        ("{partition n1 | n2|kill {n1|n2}}", &["kill n1", "kill n2", "partition n1 | n2"][..]),
        ("? kill n1\nand start n1\nheal", &["heal", "kill n1,start n1,heal"]),
        ("either heal\nor kill n1\nand wait 1s", &["heal", "kill n1,wait 1s"]),
        ("2x get {a|b}", &["get a,get a", "get a,get b", "get b,get a", "get b,get b"]),
        ("kill ${each}\nand start ${members}", &["kill n1,start n1 n2,kill n2,start n1 n2"]),
        ("{start|kill} n1{| wipe}", &["kill n1", "start n1", "start n1 wipe"]),
    ] {
        let template = read(lines).unwrap().unwrap();
        let draw =
            |seed| template.of_seed(seed).to_string()[HEAD.len()..].trim().replace('\n', ",");
        assert_eq!(Vec::from_iter((0..64).map(draw).collect::<BTreeSet<_>>()), expected);
    }
}

#[test]
fn quotes_comments_and_other_braces_hold_no_choices_even_after_printing() {
    let lines = "put \"{a|b}\" {c} # {d|e}\nput k \"\\\"{f|g}\"\n";
    let printed = parse("it", &format!("{HEAD}{lines}"), WORDS).unwrap().to_string();
    assert!(read(lines).unwrap().is_none() && read(&printed).unwrap().is_none());
}

#[test]
fn an_error_in_any_alternative_names_its_place_in_the_file() {
    for (lines, error) in [
        ("9x heal\n? wait {1s|{2s|soon}}", "it:4:16: "),
        ("either heal\nor heal\n  and kill n3", "it:5:12: "),
        ("? let old = leader\nkill old", "it:4:6: "),
        ("wait {1s|2s", "it:3:6: this choice has no closing `}`"),
        ("either heal", "it:3:1: `either` has no `or`"),
        ("or heal", "it:3:1: `or` has no `either`"),
        ("0x heal", "it:3:1: expected `1x`"),
        ("profile", "it:3:1: `profile` must be the first"),
    ] {
        let found = read(lines).unwrap_err();
        assert!(found.starts_with(error), "{found}");
    }
}

#[test]
fn printing_keeps_the_choices() {
    let template = read("\n\nrepeat {2|3}\n?  wait 1000ms #why\nand  kill  {n1|n2}\nheal\nend\n\n");
    let canonical = "\nrepeat {2|3}\n  ? wait 1s # why\n    and kill {n1|n2}\n  heal\nend\n";
    assert_eq!(template.unwrap().unwrap().to_string(), format!("{HEAD}{canonical}"));
}

#[test]
fn a_series_begins_with_all_optional_lines_and_soon_has_all_pairs() {
    let text = "cluster n1\nstart all\n? get a\n? get b\nput {c|d|e} {f|g|h}\nput {i|j} {k|l}\n";
    let (template, _) = Template::read("", text, WORDS).unwrap().unwrap();
    for series in 0..10 {
        let draw = |nth| template.of_series(&Streams::new(series), nth, 0).to_string();
        let all = Vec::from_iter((0..15).map(draw));
        assert!(all[0].contains("get a\nget b") && !all[1].contains("get"));
        for key in ["c", "d", "e"] {
            assert!(all[..3].iter().any(|it| it.contains(&format!("put {key} "))));
            assert!(
                ["f", "g", "h"]
                    .iter()
                    .all(|value| all.concat().contains(&format!("put {key} {value}")))
            );
        }
    }
}
