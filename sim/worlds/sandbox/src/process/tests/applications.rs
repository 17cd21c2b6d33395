//! Tests what applications need: Linux's behaviour in detail, trees of processes, and files.

use super::*;

pub(super) fn application(program: &Path) -> Command {
    Command {
        program: program.to_owned(),
        userland: Some(Userland::default()),
        ..Command::default()
    }
}

/// A command that runs a shell script.
fn script(text: &str) -> Command {
    let files = [("script".to_owned(), format!("#!/bin/sh\n{text}").into())].into();
    Command { files, ..application(Path::new("/script")) }
}

/// What a program prints on Linux, in an empty directory.
fn natively(program: &Path, case: Option<&str>) -> String {
    let directory = program.with_extension(format!("{}.directory", case.unwrap_or("list")));
    _ = std::fs::remove_dir_all(&directory);
    std::fs::create_dir(&directory).unwrap();
    let mut command = std::process::Command::new(program);
    let output = command.args(case).current_dir(&directory).output().unwrap();
    assert!(output.status.success() && !output.stdout.is_empty(), "{case:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn programs_print_what_they_print_on_linux() {
    need_sandbox!();
    let program = compile_file("linux.c", "linux", &["-lm"]).unwrap();
    let listed = natively(&program, None);
    let of_servers = ["files", "private", "append"].map(|case| (&*DYNAMIC, case));
    for (program, case) in listed.lines().map(|case| (&program, case)).chain(of_servers) {
        let expected = natively(program, Some(case));
        for seed in 1..=3 {
            let mut hosts = Hosts::new(seed);
            let host = hosts.start_command(case, application(program));
            assert_eq!(hosts.output(host), expected, "{case} with seed {seed}");
            let refused = &hosts.guests[host.0].refused;
            assert!(refused.iter().all(|it| it.starts_with("list all")), "{case}: {refused:?}");
        }
    }
}

#[test]
fn a_seed_decides_the_order_of_processes() {
    need_sandbox!();
    let command = script("for n in a b c d; do echo $n | cat & done; wait");
    on_each_core("", &command);
    let order = |seed| {
        let mut hosts = Hosts::new(seed);
        let host = hosts.start_command("", command.clone());
        hosts.output(host).to_owned()
    };
    assert!(BTreeSet::from_iter((1..10).map(order)).len() > 1);
}

#[test]
fn a_pause_and_a_kill_reach_the_whole_tree() {
    need_sandbox!();
    let mut hosts = Hosts::new(1);
    let host = hosts.start_command("", script("(while sleep 1; do echo; done &); sleep 99"));
    hosts.pass(3 * SECOND);
    hosts.kernel.pause(host);
    hosts.pass(9 * SECOND);
    assert_eq!(hosts.guests[host.0].printed, "\n\n");
    // Not every kernel lists the children of a thread.
    let children = || std::fs::read_to_string("/proc/thread-self/children");
    children().iter().for_each(|it| assert!((3..=4).contains(&it.split_whitespace().count())));
    hosts.guests[host.0].process = None;
    assert_eq!(children().unwrap_or_default(), "");
}

#[test]
fn stores_through_a_mapping_survive_a_kill_and_once_synced_a_power_loss() {
    need_sandbox!();
    for (end, expected) in [(Kernel::kill as fn(&mut Kernel, _), "ab"), (Kernel::power_off, "a\0")]
    {
        let mut hosts = Hosts::new(1);
        let host = hosts.start("stores");
        hosts.pass(SECOND);
        end(&mut hosts.kernel, host);
        hosts.guests[host.0].process.as_mut().unwrap().write_back(&hosts.kernel);
        assert_eq!(hosts.kernel.disk(host).read_file("mapped").unwrap(), expected.as_bytes());
    }
}

#[test]
fn a_guest_has_a_memory_hash_before_its_first_turn() {
    need_sandbox!();
    let mut hosts = Hosts::new(1);
    let host = hosts.start("sleep");
    assert_eq!(hosts.guests[host.0].process.as_mut().unwrap().memory_hash(), Some(0));
}

#[test]
fn a_cut_link_drops_datagrams() {
    need_sandbox!();
    let mut hosts = Hosts::new(1);
    let [receiver, sender] = ["receiver", "sender"].map(|it| hosts.start(it));
    hosts.pass(SECOND * 3 / 2);
    hosts.kernel.cut(sender, receiver);
    hosts.pass(SECOND);
    hosts.kernel.heal(sender, receiver);
    hosts.pass(9 * SECOND);
    assert_eq!(hosts.guests[receiver.0].printed, "ac");
}

#[test]
fn generated_code_sees_the_fixed_processor() {
    need_sandbox!();
    assert_eq!(on_each_core("generated", &application(&DYNAMIC)), "100f00\n");
}

#[test]
fn only_named_files_are_visible_and_each_refusal_is_named() {
    need_sandbox!();
    // Tests run in the crate's directory.
    let text = "exec 2>/dev/null; ls; head -c 3 src/lib.rs; cat Cargo.toml none ../loop /proc/kcore\n\
                touch src/new; echo >new";
    let userland = Some(Userland { named: vec!["src".to_owned()], ..Userland::default() });
    let mut hosts = Hosts::new(1);
    let host = hosts.start_command("", Command { userland, ..script(text) });
    let other = hosts.start_command("refused", application(&DYNAMIC));
    assert_eq!(hosts.output(host), "src\n//!");
    assert_eq!(
        [host, other].map(|it| hosts.guests[it.0].refused.clone()).concat(),
        [
            "list all of ./ unless `files=` names it",
            "show Cargo.toml unless `files=` names it",
            "show ../loop unless `files=` names it",
            "provide /proc/kcore",
            &format!("change /{}/src/new, which is not on the simulated disk", layout::WORK),
            "serve `fcntl` with F_GETLEASE",
            "serve `ioctl` with FIOQSIZE",
            "serve `prctl` with PR_GET_TSC",
            "serve the socket option SO_TIMESTAMP",
        ]
    );
}
