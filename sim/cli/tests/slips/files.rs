//! Tests of files as people save them, and of users' text in what detsim writes.

use super::{RUN, Workdir};

const FAILS: &str = "# Café\ncluster n1\nstart all\nput k v\nwait 1m30s\nget k; expect none\n";

fn utf_16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn a_mark_and_crlf_change_nothing_and_another_encoding_is_named() {
    let workdir = Workdir::new("files-encodings");
    let passes = "cluster n1\nstart all\nworkload mixed\nput m v\nrun 1s\n";
    let unit = "# Café\n[Service]\nExecStart=/usr/bin/etcd --name a\n";
    workdir.write("shared.scenario", passes);
    for (file, text, line, code) in [
        ("it.scenario", FAILS, RUN, 7),
        ("muted", "# Café\nfail-on remarks\n", "run shared.scenario --seed 1 --muted muted", 6),
        ("etcd.service", unit, "rehearse etcd.service --dry-run", 0),
        ("h.edn", "; Café\n{:type :invoke, :f :read, :process 0}\n", "check h.edn", -1),
    ] {
        let path = workdir.0.join(file);
        workdir.write(file, text);
        let clean = workdir.run(&Vec::from_iter(line.split(' '))).status.code().unwrap();
        assert!(clean == code || (code < 0 && clean != 2), "{file}: {clean}");
        workdir.write(file, &format!("\u{feff}{}", text.replace('\n', "\r\n")));
        workdir.check(line, clean, &[]);
        let latin_1 = text.chars().map(|letter| letter as u8).collect();
        for bytes in [latin_1, utf_16(&format!("\u{feff}{text}")), utf_16(text)] {
            std::fs::write(&path, bytes).unwrap();
            workdir.check(line, 2, &[file, "line 1 is not UTF-8"]);
        }
    }
}

#[test]
fn a_line_break_in_a_name_and_backticks_in_a_value_stay_text() {
    let workdir = Workdir::new("files-text");
    let text = "cluster n1\nstart all\nput k v\nget k; expect value=\"`<b>B</b>``\"\n";
    workdir.write("a\nkill all.scenario", text);
    let output = workdir.run(&["nightly", ".", "--seeds", "1", "--shrink", "0s", "--out", "out"]);
    assert_eq!(output.status.code(), Some(7));
    let files = std::fs::read_dir(workdir.0.join("out")).unwrap().map(|it| it.unwrap().path());
    let bundle = files.filter(|it| it.extension().is_some_and(|it| it == "bundle")).last().unwrap();
    assert_eq!(workdir.run(&["replay", bundle.to_str().unwrap()]).status.code(), Some(7));
    let markdown = workdir.read("out/night.md");
    assert!(markdown.contains(r"\<b>B\</b>") && !markdown.contains("`<b>"), "{markdown}");
}
