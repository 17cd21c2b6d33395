//! The statements that set a run up, let time pass, check the result and run offline tools.
//! Actions, requests and expectations have their own tables, to which this table refers.

use detsim_kernel::seed::RandomSource;

use super::actions::{ACTION, CORES_MAX, END};
use super::answers::{OF_STATUS, OF_TOOL};
use super::expectations::{EXPECT, FINDING, check_prefix};
use super::flags::{FLAGS, needs_of};
use super::hosts::{
    CERTIFICATE, CONTENT, HOST, NEW_AUTHORITY, PROBE, SUPERVISOR, TRUST, has_paths,
};
use super::names::*;
use super::requests::{OPERATION, REQUEST, members_of};
use crate::apps;
use crate::ast::{
    Action, Branch, Configuration, Content, CopySource, Named, Origin, Repeat, Restore, Statement,
    Target,
};
use crate::capability::Capability::{self, *};
use crate::error::did_you_mean;
use crate::fault::BackupDamage;
use crate::lexer::TokenKind;
use crate::limits::check_setting;
use crate::syntax::*;
use crate::value::{
    Entry, Parameter, Settings, ValueType, parameter, switch, value_for, word_for, words,
};

syntax! {
    pub const STATEMENT: Statement;

    "needs virtual-time": "skips the scenario in worlds that lack this capability"
    Statement::Needs(all) = ["needs" {all: Many(CAPABILITY)}], place Setup, needs all.clone();

    "seed 7": "sets the seed of the run; every plan has this line"
    Statement::Seed(seed) = ["seed" {seed: NUMBER}], place Setup;

    "from 7.3s draw 5 of=network": "reseeds the network's random choices from that time on"
    Statement::From(Branch { at, number, of }) =
        ["from" {at: DURATION} "draw" {number: NUMBER} {of: SOURCES}],
        place AboveCluster, needs [VirtualTime];

    "option client-timeout=2s" or "set-option": "sets an option; see `detsim list options`"
    Statement::Option(options) = ["option" {options: OPTIONS}],
        place Setup, needs needs_of_options(options);

    "cluster n1 n2 n3" or "nodes" "servers": "declares the initial members; etcd flags may follow"
    Statement::Cluster { members, sizes, flags } =
        ["cluster" {members: INITIAL} {sizes: Or(Set("size", SIZES), Vec::new())} {flags: FLAGS}],
        place Setup, needs needs_of(flags);

    "member n4 pre-vote=false" or "node" "server": "declares a host that is not in the cluster yet"
    Statement::Member { name, flags } = ["member" {name: NEW_MEMBER} {flags: FLAGS}],
        place Declaration, needs needs_of(flags);

    "app a1 cmd=\"./app ${endpoints}\"": "declares a host for your program; `start a1` runs it"
    Statement::App { name, settings } =
        ["app" {name: NEW_APP} {settings: Then(&apps::PARAMETERS[..], check_app)}],
        place Declaration, needs [Apps].into_iter().chain(settings.text("on").map(|_| Sidecars));

    "flags n1 snapshot-count=1000": "adds flags or variables to a member's later starts"
    Statement::Configure(targets, Configuration::Flags(flags)) =
        ["flags" {targets: TARGETS} {flags: FLAGS}],
        if !flags.is_empty(), needs needs_of(flags), members targets;

    "clear-flags n1": "removes a member's flags and variables from its later starts"
    Statement::Configure(targets, Configuration::NoFlags) = ["clear-flags" {targets: TARGETS}],
        members targets;

    "host n1 address=10.1.0.1 hostname=db1": "gives a host its addresses and its name"
    Statement::Configure(targets, Configuration::Host(host)) =
        ["host" {targets: SINGLE_HOST} {host: HOST}],
        place Declaration, needs [HostSetup], members targets;

    "file n1 /etc/etcd.yaml from=etcd.yaml": "puts a file on a host; or write `text=` or `line=`"
    Statement::Configure(targets, Configuration::File(path, content)) =
        ["file" {targets: TARGETS} {path: PATH} {content: CONTENT}],
        needs [HostSetup], members targets;

    "disk-file n1 /etc/etcd.env from=etcd.env": "writes a file that the host's scripts can change"
    Statement::Configure(targets, Configuration::DiskFile(path, content)) =
        ["disk-file" {targets: TARGETS} {path: PATH} {content: CONTENT}],
        if !matches!(content, Content::Line(_)), needs [HostSetup, Sidecars], members targets;

    "supervise n1 by=systemd restart=always": "restarts a member as systemd or the kubelet would"
    Statement::Configure(targets, Configuration::Supervisor(settings)) =
        ["supervise" {targets: TARGETS} {settings: SUPERVISOR}],
        needs settings.text("files").map(|_| Sidecars), members targets;

    "http-probe n1 path=/livez period=10s": "gives a member a liveness probe of the kubelet"
    Statement::Configure(targets, Configuration::Probe(settings)) =
        ["http-probe" {targets: TARGETS} {settings: PROBE}], members targets;

    "client-url n1 url=http://db1:2379": "makes clients dial this URL, until the next start"
    Statement::Configure(targets, Configuration::Endpoint(url)) =
        ["client-url" {targets: TARGETS} {url: Set("url", TEXT)}],
        needs [HostSetup], members targets;

    "authority new expires=3650d": "declares a certificate authority, whose key the seed determines"
    Statement::Authority { name, expires } =
        ["authority" {name: NEW_AUTHORITY} {expires: Opt(Set("expires", DURATION))}],
        place Declaration, needs [HostSetup];

    "certificate n1 file=/n1.crt key=/n1.key by=ca": "issues a certificate to hosts or to `clients`"
    Statement::Configure(targets, Configuration::Certificate(settings)) =
        ["certificate" {targets: Many(END)} {settings: CERTIFICATE}],
        if has_paths(&targets, &settings, &["file", "key"]), needs [HostSetup], members targets;

    "trust n1 file=/ca.crt authorities=ca": "writes a file of trusted authorities"
    Statement::Configure(targets, Configuration::Trust(settings)) =
        ["trust" {targets: Many(END)} {settings: TRUST}],
        if has_paths(&targets, &settings, &["file"]), needs [HostSetup], members targets;

    "let old = leader": "gives a name to the member that is the leader now"
    Statement::Let { name, target } = ["let" {name: BINDING} "=" {target: ONE}], members [target];

    "at 2s kill leader": "schedules an action or a request for 2s after the next `run` begins"
    Statement::At(after, action) = ["at" {after: DURATION} {action: SCHEDULED}],
        needs (ACTION.needs)(action), members (ACTION.members)(action);

    // `streams=` is the share of reads that call `RangeStream`. It is zero unless it is given.
    "workload mixed clients=4" or "load" "clients": "starts clients; see `detsim list workloads`"
    Statement::Workload(workload) = ["workload" {workload: WORKLOAD}],
        needs (workload.settings.number("streams") > Some(0)).then_some(RangeStream);

    "nemesis kill" or "fault" "faults": "injects random faults; see `detsim list nemeses`"
    Statement::Nemesis(nemesis) = ["nemesis" {nemesis: NEMESIS}];

    "run 10s" or "pass": "lets time pass, while workloads, nemeses and `at` lines act"
    Statement::Run(time) = ["run" {time: DURATION}];

    "wait 2s" or "sleep" "advance": "lets time pass, while only workloads act"
    Statement::Wait(time) = ["wait" {time: DURATION}];

    "warm-up 2s" or "warmup": "lets time pass like `wait`; measurements begin when it ends"
    Statement::WarmUp(time) = ["warm-up" {time: DURATION}];

    "preload 500MB size=1KB": "gives the members a database of this size, before `start`"
    "preload file=backup.db": "restores a snapshot file on all members, before `start`"
    Statement::Preload(origin) = ["preload" {origin: ORIGIN}], needs [Backups, Imports];

    "reseed": "makes the seed matter only from here on, so that all seeds share a slow start"
    Statement::Reseed = ["reseed"], needs [VirtualTime];

    "settle": "stops the workloads, and waits for their outstanding requests"
    Statement::Settle = ["settle"];

    "collect-garbage": "deletes the objects whose owners are gone, as Kubernetes' collector does"
    Statement::CollectGarbage = ["collect-garbage"];

    "stand-in 10s": "lets time pass, while detsim stands in for that collector and for the kubelets"
    "stand-in 30s quiet": "does so until no object has changed for that long"
    Statement::StandIn { time, is_quiet } = ["stand-in" {time: DURATION} {is_quiet: Switch("quiet")}],
        needs [Apps];

    "converge within=10s": "waits until all members serve clients and have caught up"
    "converge except n3": "requires that of all running members but these"
    Statement::Converge { within, except } = ["converge" {within: WITHIN} {except: EXCEPT}],
        members except;

    "check all" or "verify": "stops the workloads; names of checkers in place of `all` narrow the checks"
    Statement::Check { checkers } = ["check" {checkers: CHECKERS}];

    "allow finding linearizability": "lets the run pass despite findings of this checker or rule"
    Statement::Allow(what) = ["allow" "finding" {what: FINDING}];

    "restore n1 wipe from=monday": "erases a disk, and restores a saved snapshot onto it"
    Statement::Restore(Restore { targets, wipe, settings, expect }) = ["restore" {targets: TARGETS}
        {wipe: Switch("wipe")} {settings: Then(RESTORE, check_restore)} {expect: OF_TOOL}],
        needs [Backups], members targets;

    "defragment-offline n1": "defragments a stopped member's database"
    Statement::DefragmentOffline { targets, expect } =
        ["defragment-offline" {targets: TARGETS} {expect: OF_TOOL}],
        needs [Backups], members targets;

    "backup monday status": "reads the revision, the key count and the hash of a saved snapshot"
    Statement::Inspect { backup, expect } = ["backup" {backup: SAVED} "status" {expect: OF_STATUS}],
        needs [Backups];

    "backup monday corrupt": "damages a saved snapshot; other kinds are `truncate` and `no-hash`"
    Statement::CorruptBackup { backup, damage } = ["backup" {backup: SAVED} {damage: DAMAGE}],
        needs [Backups];

    "backup mine file=backup.db": "imports a snapshot file that etcdctl saved, under a name"
    Statement::Import { backup, file } = ["backup" {backup: IMPORTED} {file: Set("file", TEXT)}],
        needs [Imports];

    "data n1 from=/srv/copy": "gives a stopped member a copy of a real data directory"
    Statement::Data { member, path, wal_only, root_password } =
        ["data" {member: ONE} {path: Set("from", TEXT)} {wal_only: Switch("wal-only")}
            {root_password: Opt(Set("root-password", TEXT))}],
        needs [Imports, HostSetup];

    "copy /var/backups from=n1 to n2 n3" or "scp": "copies a file or directory to other hosts"
    Statement::Copy { path, from: CopySource::Host(host), to } =
        ["copy" {path: PATH} {host: Set("from", ONE)} "to" {to: TARGETS}],
        needs [Sidecars];

    "copy /var/backups/a.db snapshot=monday to all": "writes a saved snapshot to hosts' disks"
    Statement::Copy { path, from: CopySource::Snapshot(name), to } =
        ["copy" {path: PATH} {name: Set("snapshot", SAVED)} "to" {to: TARGETS}],
        needs [Sidecars];

    Statement::Expect(expect) = ["expect" {expect: Then(EXPECT, check_prefix)}];
    Statement::Do(action) = [{action: ACTION}],
        needs (ACTION.needs)(action), members (ACTION.members)(action);
    Statement::Operation(operation) = [{operation: OPERATION}],
        needs (REQUEST.needs)(&operation.request), members members_of(operation);
}

syntax! {
    pub const REPEAT: Repeat;

    "repeat 3" or "loop" "for": "repeats the lines up to `end`; in them, `${round}` is 1, 2 and 3"
    Repeat::Begin(rounds) = ["repeat" {rounds: NUMBER}];

    "end" or "done" "}": "closes a `repeat`"
    Repeat::End = ["end"];

    // This entry only prints. `parser::repeats` parses a template, once for each round.
    Repeat::Template { text, rounds } =
        [{text: VERBATIM} {rounds: unwritten::<Vec<Statement>>()}];
}

/// The members after the word `except`, or none.
const EXCEPT: Custom<Vec<Target>> = Custom {
    parse: |parser| if parser.takes("except") { TARGETS.parse(parser) } else { Ok(Vec::new()) },
    print: |targets| match targets.is_empty() {
        true => String::new(),
        false => format!(" except{}", TARGETS.print(targets)),
    },
    words: || vec!["except"],
};

/// Prints a text as it is, and matches no line.
const VERBATIM: Custom<String> = custom(|_| Err(Failure::Mismatch), |text| format!(" {text}"));

syntax! {
    const ORIGIN: Origin;
    Origin::File(file) = [{file: Set("file", TEXT)}];
    Origin::Generated { bytes, value_bytes } = [
        {bytes: Check(SIZE, |bytes| *bytes <= PRELOADED_BYTES_MAX,
            "`preload` generates at most 2GB")}
        {value_bytes: Or(Check(Set("size", SIZE), |bytes| (1..=VALUE_BYTES_MAX).contains(bytes),
            "`size=` is the size of one value, and must be from 1 to 1MB"),
            PRELOADED_VALUE_BYTES)}];
}

/// The largest database that `preload` generates. It is built in memory, and this size is also
/// etcd's default quota.
const PRELOADED_BYTES_MAX: u64 = 2 << 30;
/// The largest `size=` in `preload`. It stays below etcd's default limit of 1.5MB per request.
const VALUE_BYTES_MAX: u64 = 1 << 20;
/// The default of `size=` in `preload`.
const PRELOADED_VALUE_BYTES: u64 = 4 << 10;

syntax! {
    const DAMAGE: BackupDamage;
    BackupDamage::Corrupt = ["corrupt"];
    BackupDamage::Truncate = ["truncate"];
    BackupDamage::NoHash = ["no-hash"];
}

/// Accepts only a single named member, because two hosts cannot have the same address.
const SINGLE_HOST: Custom<Vec<Target>> = custom(
    |parser| Ok(vec![Target::Name(MEMBER.parse(parser)?)]),
    |targets| TARGETS.print(targets),
);

const PATH: Word<String> = Word(
    "an absolute path",
    |text| text.starts_with('/').then(|| text.to_owned()),
    |text| show_free(text),
);

const CAPABILITY: OneOf<Capability> = OneOf("a capability", Capability::WORDS);

const OF: &[Parameter] =
    &[parameter("of", ValueType::Words(&words(&RandomSource::ALL)), "the sources to reseed")];
const SOURCES: Custom<Vec<RandomSource>> = Custom {
    parse: |parser| {
        // This rejects every word that names no source, so the lookup below drops none.
        let given = OF.parse(parser)?;
        Ok(given
            .words("of")
            .iter()
            .filter_map(|word| value_for(&RandomSource::ALL, word))
            .collect())
    },
    print: |sources| {
        let words: Vec<&str> =
            sources.iter().map(|source| word_for(&RandomSource::ALL, source)).collect();
        if words.is_empty() { String::new() } else { format!(" of={}", words.join(",")) }
    },
    words: || OF.words(),
};

const OPTIONS: Custom<Settings> =
    custom(|parser| limited(parser, parser.vocabulary.options, None), Settings::to_string);

/// Parses settings whose values must be within the [limits](crate::limits), except for one.
fn limited(
    parser: &mut Parser,
    parameters: &[Parameter],
    unlimited: Option<&str>,
) -> Parsed<Settings> {
    let column = parser.column();
    let settings = parser.settings(parameters)?;
    let checked = settings
        .0
        .iter()
        .filter(|(name, _)| Some(&**name) != unlimited)
        .try_for_each(|(name, value)| check_setting(name, value));
    checked.or_else(|what| invalid(column, what)).map(|()| settings)
}

/// The capabilities without which a world would ignore one of these options.
fn needs_of_options(options: &Settings) -> impl Iterator<Item = Capability> {
    let needs = [
        options.has("go-variables").then_some(GoVariables),
        options.has("tls").then_some(RealProcesses),
        options.text("planted").is_some_and(|names| names != "none").then_some(PlantedDefects),
        (options.has("gateway") || options.has("dialects")).then_some(Http),
    ];
    needs.into_iter().flatten()
}

/// The members in the `cluster` line. Parsing them sets `Parser::has_cluster` even if they are
/// invalid, so that the lines below do not also complain of a missing cluster.
const INITIAL: Custom<Vec<String>> = custom(
    |parser| {
        if parser.has_cluster {
            return invalid(
                parser.column(),
                "a script has only one `cluster`: add hosts with `member`",
            );
        }
        parser.has_cluster = true;
        Many(NEW_MEMBER).parse(parser)
    },
    |members| Many(NEW_MEMBER).print(members),
);

const SIZES: Then<Word<Vec<usize>>> = Then(
    Word(
        "numbers of members like `1|3`",
        |sizes| sizes.split('|').map(|size| size.parse().ok()).collect(),
        |sizes| sizes.iter().map(usize::to_string).collect::<Vec<_>>().join("|"),
    ),
    |parser, sizes| {
        let most = parser.members.len();
        if sizes.iter().all(|size| (1..=most).contains(size)) {
            return Ok(());
        }
        Err(format!("`size=` must be from 1 to {most}, the number of members in this line"))
    },
);

/// What follows `at` and its time: an action or a request.
const SCHEDULED: Custom<Action> = custom(
    |parser| {
        super::find_form(parser, "an action", ACTION.forms.iter().chain(REQUEST.forms).collect())?;
        ACTION.parse(parser)
    },
    ACTION.print,
);

pub const WORKLOAD: Custom<Named> = custom(
    |parser| named(parser, "a workload", parser.vocabulary.workloads),
    |named| format!(" {}{}", named.kind, named.settings),
);
const NEMESIS: Custom<Named> =
    custom(|parser| named(parser, "a nemesis", parser.vocabulary.nemeses), WORKLOAD.print);

/// Parses the name of one of `kinds`, and the settings that follow it.
fn named(parser: &mut Parser, what: &str, kinds: &[Entry]) -> Parsed<Named> {
    let names: Vec<&str> = kinds.iter().map(|entry| entry.name).collect();
    let entry = kinds[parser.one_of(what, &names)?];
    // `workload kv` keeps nothing for a key that it has not written.
    let unlimited = (entry.name == "kv").then_some("keys");
    let settings = limited(parser, entry.parameters, unlimited)?;
    Ok(Named { kind: entry.name.to_owned(), settings })
}

const CHECKER: Custom<String> =
    name(|parser| parser.word_of("a checker", parser.vocabulary.checkers));
/// A list of checkers. The empty list stands for `all`.
const CHECKERS: Custom<Vec<String>> = custom(
    |parser| if parser.takes("all") { Ok(Vec::new()) } else { Many(CHECKER).parse(parser) },
    |checkers| if checkers.is_empty() { " all".to_owned() } else { Many(CHECKER).print(checkers) },
);

/// The name of an imported snapshot. It matches only if a setting follows, so that the error for
/// `backup mondy status` suggests a saved snapshot instead of asking for `file=`.
const IMPORTED: Custom<String> = name(|parser| {
    let is_import = matches!(parser.rest().nth(1), Some(TokenKind::Setting { .. }));
    if is_import { NEW_SNAPSHOT.parse(parser) } else { Err(Failure::Mismatch) }
});

/// Parameters of `restore`.
const RESTORE: &[Parameter] = &[
    parameter("from", ValueType::Text, "the saved snapshot"),
    parameter("token", ValueType::Text, "the new cluster's token"),
    parameter("initial-cluster", ValueType::Text, "the new cluster's members"),
    parameter("initial-advertise-peer-urls", ValueType::Text, "the member's peer URLs"),
    parameter("name", ValueType::Text, "the member's name"),
    parameter("data-dir", ValueType::Text, "the data directory to create"),
    parameter("wal-dir", ValueType::Text, "the WAL directory to create"),
    parameter("bump-revision", ValueType::Count, "amount to add to the revision"),
    switch("mark-compacted", "marks earlier revisions compacted"),
    switch("skip-hash-check", "skips the integrity check"),
];

/// Checks that `restore` names a saved snapshot, and that its URLs name declared hosts.
fn check_restore(parser: &Parser, settings: &Settings) -> Valid {
    let from = settings.text("from").ok_or("`restore` needs `from=` with a saved snapshot")?;
    if !parser.backups.iter().any(|backup| backup == from) {
        let saved = parser.backups.join(", ");
        let suggestion = did_you_mean(from, parser.backups.iter().map(String::as_str));
        return Err(format!("expected a saved snapshot ({saved}), found `{from}`{suggestion}"));
    }
    let urls = ["initial-cluster", "initial-advertise-peer-urls"].map(|name| settings.text(name));
    urls.into_iter().flatten().try_for_each(|urls| check_variables(parser, urls))
}

/// Checks the settings of `app` against each other and against the declared members.
fn check_app(parser: &Parser, settings: &Settings) -> Valid {
    let missing = "an application needs its command: `cmd=\"./program ${endpoints}\"`";
    let command = settings.text("cmd").ok_or(missing)?;
    apps::split(command).ok_or("`cmd=` names no program, or has a quote that is not closed")?;
    if settings.duration("restart").is_some_and(|delay| delay.is_zero()) {
        return Err("`restart=` must be more than zero".to_owned());
    }
    if settings.number("cpus").is_some_and(|cpus| !(1..=CORES_MAX.into()).contains(&cpus)) {
        return Err(format!("`cpus=` must be from 1 to {CORES_MAX}"));
    }
    if settings.has("ignore") && !settings.has("kubernetes") {
        return Err("`ignore=` belongs to the application with `kubernetes`".to_owned());
    }
    match settings.text("on") {
        Some(host) if !parser.members.iter().any(|member| member == host) => {
            let members = parser.members.join(", ");
            return Err(format!("`on=` must name a member ({members}), not `{host}`"));
        }
        None if settings.duration("retry").is_some() => {
            return Err("`retry=` works only together with `on=`".to_owned());
        }
        _ => {}
    }
    // Remove the variables that only applications have, and check the rest as in any other text.
    let known = apps::PLACEHOLDERS.into_iter().chain(parser.app_hosts.iter().map(String::as_str));
    let rest = known.fold(command.to_owned(), |text, variable| text.replace(variable, ""));
    check_variables(parser, &rest).map_err(|_| {
        format!(
            "`cmd=` has an unknown variable. It can use {}; ${{NAME.client}}, ${{NAME.host}} and \
             ${{NAME.port}} of a member that is declared above; and ${{NAME.host}} of any \
             application",
            apps::PLACEHOLDERS.join(", ")
        )
    })
}
