//! Tests of the rules that rest on an inferred log. Each history is checked twice: as a correct
//! server writes it, and with one wrong entry or answer.

use detsim_record::{
    Alarm, AlarmEntry, AuthCall, Blob, Body, Call, Caller, CheckReport, Command, ConcurrencyCall,
    Contender, DeleteRange, DowngradeAction, FaultEvent, FaultKind, MemberEntry, MemberIndex,
    MembershipChange, Observation, ProcessFlags, Put, RaftRole, RaftState, Release, Retention,
    ServerProcess, StatusSample,
};

use crate::check::tests::script::{Script, begins, follower, found_one, get, kv, put, us};
use crate::check::{Selection, all, attribute_entries};

const S: u64 = 1_000_000;
const FULL: AlarmEntry = AlarmEntry { member: 1, alarm: Alarm::NoSpace };

/// One member of etcd 3.7, which does one thing after another.
struct Server {
    script: Script,
    now: u64,
    revision: i64,
}

impl Server {
    /// Writes an entry, applies it, and reports the new applied index.
    fn logs(&mut self, command: Command) {
        self.script.entry(self.now + 1, command, None);
        let internals = &mut self.script.internals;
        let (at, applied) = (us(self.now + 2), internals.committed.len() as u64);
        internals.statuses.push(StatusSample {
            at,
            cluster: 1,
            member: MemberIndex(0),
            leader: 1,
            applied,
        });
        self.now += 10;
    }

    /// Makes root the caller of the last entry.
    fn names_root(&mut self, auth_revision: u64) {
        let entry = self.script.internals.committed.last_mut().unwrap();
        entry.caller = Some(Box::new(Caller { user: "root".into(), auth_revision }));
    }

    fn answers(&mut self, call: Call, body: Body) {
        self.script.ok(self.now, self.now + 5, call, self.revision, body);
        self.now += 10;
    }

    fn writes(&mut self, call: Call, body: Body) {
        self.revision += i64::from(matches!(call, Call::Put(_)));
        self.script.ok(self.now, self.now + 5, call.clone(), self.revision, body);
        self.logs(Command::Client(call));
    }

    /// Grants lease 7 for ten minutes, and attaches the key `l/7`.
    fn leases(&mut self) {
        self.writes(Call::LeaseGrant { id: 7, ttl_s: 600 }, Body::LeaseGrant { id: 7, ttl_s: 600 });
        let put = Put { key: Blob::text("l/7"), lease: 7, ..Put::default() };
        self.writes(Call::Put(put), Body::Put { prev_kv: None });
    }

    fn tells_ttl(&mut self, ttl_s: i64, keys: &[&str]) {
        let keys = keys.iter().map(|it| Blob::text(it)).collect();
        self.answers(
            Call::LeaseTimeToLive { id: 7, keys: true },
            Body::LeaseTimeToLive { id: 7, ttl_s, granted_ttl_s: 600, keys },
        );
    }

    /// Leaves the auth revision at 3.
    fn enables_auth(&mut self) {
        let root = || "root".to_owned();
        for change in [
            AuthCall::UserAdd { user: root(), password: root() },
            AuthCall::UserGrant { user: root(), role: root() },
            AuthCall::Enable,
        ] {
            self.writes(Call::Auth(Box::new(change)), Body::Auth);
        }
    }

    fn publishes(&mut self, url: &str) {
        self.logs(Command::Attributes {
            member: 1,
            name: "n1".into(),
            client_urls: vec![url.into()],
        });
    }
}

/// Requires that the rule's checker finds nothing with the first value, and only this rule's
/// violation with the second.
#[track_caller]
fn check<T>(signature: &str, values: [T; 2], write: impl Fn(&mut Server, T)) {
    let found = values.map(|value| {
        let checker = signature.split('/').next().unwrap();
        let findings = report(checker, |server| write(server, value)).findings;
        Vec::from_iter(findings.iter().map(|finding| finding.signature()))
    });
    assert_eq!(found, [vec![], vec![signature]]);
}

/// One checker's report on the history that `write` makes.
fn report(checker: &str, write: impl FnOnce(&mut Server)) -> CheckReport {
    let mut script = Script::new();
    let flags = vec![("advertise-client-urls".into(), "http://n1".into())];
    script.history.processes =
        vec![ServerProcess { release: Release::parse("3.7.5"), flags, ..Default::default() }];
    script.internals.raft = vec![RaftState { role: RaftRole::Leader, ..follower(0, 1) }];
    script.internals.is_inferred = true;
    let mut server = Server { script, now: 1, revision: 1 };
    server.logs(Command::TermStart);
    write(&mut server);
    let Script { history, mut internals } = server.script;
    attribute_entries(&history, &mut internals);
    all(&history, Some(&internals), &Selection::of(&[checker.parse().unwrap()])).remove(0)
}

#[test]
fn a_finding_does_not_invent_a_cluster_version() {
    let found = report("log", |server| {
        server.logs(Command::Downgrade(Some(6)));
        let call = Call::Downgrade { action: DowngradeAction::Validate, version: "3.6".into() };
        server.answers(call, Body::Downgrade { version: "3.7".into() });
    });
    let mut texts = found.findings.iter().map(|finding| &finding.explanation);
    assert!(texts.any(|it| it.contains("the cluster version is unknown")), "{found:?}");
}

#[test]
fn skipped_entries_are_listed_once_as_not_checked() {
    let forced = report("log", |server| {
        let member = MemberIndex(0);
        let events = [FaultEvent::Started(member), FaultEvent::Forced(member)];
        server.script.nemesis_event(1, 0, &events);
        for id in [2, 3] {
            let change = Some(MembershipChange::Remove(id));
            server.logs(Command::ConfChange { what: String::new(), change });
        }
    });
    let old = report("leases", |server| {
        server.script.history.processes[0].release = Release::parse("3.5.21");
        server.leases();
        server.now = 300 * S;
        for _ in 0..2 {
            server.logs(Command::LeaseCheckpoints(vec![(7, 301)]));
        }
        server.script.internals.installs.push((MemberIndex(0), us(server.now)));
        server.tells_ttl(600, &["l/7"]);
    });
    for (report, words) in [(forced, "--force-new-cluster"), (old, "only in memory")] {
        assert!(report.findings.is_empty() && report.remarks.is_empty() && !report.undecided);
        assert_eq!(report.not_checked.iter().filter(|line| line.text.contains(words)).count(), 1);
    }
}

#[test]
fn a_member_knows_the_alarms() {
    check("log/wrong-alarms", [vec![FULL], vec![]], |it, listed| {
        it.writes(Call::AlarmRaise(FULL), Body::Alarms(vec![FULL]));
        it.answers(Call::AlarmList, Body::Alarms(listed));
    });
    check("log/wrong-alarms", ["/health?exclude=NOSPACE", "/health"], |it, path| {
        it.writes(Call::AlarmRaise(FULL), Body::Alarms(vec![FULL]));
        it.answers(Call::Http { path: path.into() }, Body::Page(String::new()));
    });
}

#[test]
fn a_member_knows_the_leases_that_it_has_applied_and_their_keys() {
    check("log/wrong-leases", [1, 0], |it, member| {
        it.leases();
        it.logs(Command::LeaseExpired { id: 7 });
        let list = it.script.invoke_at(member, it.now, Call::LeaseLeases);
        it.script.answer(list, it.now + 1, 2, Body::LeaseLeases { ids: vec![7] });
    });
    check("log/wrong-leases", [&["l/7"][..], &[]], |it, keys| {
        it.leases();
        it.tells_ttl(599, keys);
    });
}

#[test]
fn a_member_knows_its_revisions_and_the_cluster_version() {
    check("log/wrong-status", [2, 1], |it, revision| {
        it.leases();
        it.revision = revision;
        it.answers(
            Call::Status,
            Body::Status { leader: 1, raft_index: 3, raft_applied_index: 3, is_learner: false },
        );
    });
    check("log/wrong-status", [2, -1], |it, compact_revision| {
        it.leases();
        it.writes(Call::Compact { revision: 2, physical: false }, Body::Compact);
        it.answers(
            Call::HashKv { revision: 0 },
            Body::HashKv { hash: 1, compact_revision, hash_revision: 2 },
        );
    });
    check("log/wrong-status", [3, 2], |it, revision| {
        it.enables_auth();
        it.answers(
            Call::Auth(Box::new(AuthCall::Status)),
            Body::AuthStatus { is_enabled: true, revision },
        );
    });
    check("log/wrong-status", ["3.7", "3.6"], |it, version| {
        it.logs(Command::ClusterVersion(7));
        let call = Call::Downgrade { action: DowngradeAction::Validate, version: "3.6".into() };
        it.answers(call, Body::Downgrade { version: version.into() });
    });
}

#[test]
fn the_lock_service_goes_by_the_keys_and_deletes_only_its_clients_key() {
    let contender = |lease| Contender { name: Blob::text("l"), lease };
    let lock = |lease| Call::Concurrency(Box::new(ConcurrencyCall::Lock(contender(lease))));
    check("log/wrong-owner", [7, 8], |it, lease| {
        it.leases();
        it.answers(
            lock(lease),
            Body::Acquired { key: contender(lease).key(), create_revision: None },
        );
    });
    check("linearizability/unowed-write", [8, 7], |it, lease| {
        it.leases();
        it.script.invoke(it.now, lock(8));
        let delete = DeleteRange { key: contender(lease).key(), ..DeleteRange::default() };
        it.logs(Command::Client(Call::DeleteRange(delete)));
    });
}

#[test]
fn only_etcd_may_elect_a_candidate_whose_key_is_gone() {
    check("log/wrong-owner", [Release::parse("3.7.5"), None], |server, release| {
        for process in &mut server.script.history.processes {
            process.release = release;
        }
        let contender = Contender { name: Blob::text("l"), lease: 7 };
        let elected = Body::Acquired { key: contender.key(), create_revision: Some(2) };
        let campaign = ConcurrencyCall::Campaign { contender, value: Blob::text("v") };
        server.leases();
        server.revision += 1;
        server.writes(Call::LeaseRevoke { id: 7 }, Body::LeaseRevoke);
        server.answers(Call::Concurrency(Box::new(campaign)), elected);
    });
}

#[test]
fn a_request_justifies_one_entry() {
    let removal =
        Command::ConfChange { what: String::new(), change: Some(MembershipChange::Remove(2)) };
    let downgrade = Call::Downgrade { action: DowngradeAction::Enable, version: "3.6".into() };
    for (call, command) in [
        (Call::MemberRemove { id: 2 }, removal),
        (downgrade, Command::Downgrade(Some(6))),
        (Call::AlarmDisarm(FULL), Command::Client(Call::AlarmDisarm(FULL))),
    ] {
        check("log/unowed-entry", [1, 2], |it, times| {
            it.script.invoke(it.now, call.clone());
            (0..times).for_each(|_| it.logs(command.clone()));
        });
    }
}

#[test]
fn attributes_and_versions_follow_from_the_members() {
    check("log/unowed-entry", ["https://n1", "http://old"], Server::publishes);
    for wrong in [Command::ClusterVersion(8), Command::ClusterVersion(5), Command::Downgrade(None)]
    {
        check("log/unowed-entry", [Command::ClusterVersion(6), wrong], |it, command| {
            it.publishes("http://n1");
            it.logs(Command::ClusterVersion(7));
            it.script.invoke(
                it.now,
                Call::Downgrade { action: DowngradeAction::Enable, version: "3.6".into() },
            );
            it.logs(Command::Downgrade(Some(6)));
            it.logs(command);
        });
    }
}

#[test]
fn an_entry_needs_permission() {
    check("linearizability/lost-write", [3, 2], |it, auth_revision| {
        it.enables_auth();
        it.writes(put("a", "1"), Body::Put { prev_kv: None });
        it.names_root(auth_revision);
    });
    check("replicas/expiry-refused", [true, false], |it, is_root| {
        it.leases();
        it.enables_auth();
        it.now = 601 * S;
        it.logs(Command::LeaseExpired { id: 7 });
        if is_root {
            it.names_root(3);
        }
    });
    check("replicas/expiry-refused", [2 * S * 1_000, 0], |it, round_trip_ns| {
        it.script.history.hardware.round_trip_ns = round_trip_ns;
        it.leases();
        it.enables_auth();
        it.now = 601 * S;
        it.logs(Command::LeaseExpired { id: 7 });
    });
}

#[test]
fn expiries_and_checkpoints_keep_the_ttl() {
    check("leases/expired-early", [601, 599], |it, at_s| {
        it.leases();
        it.now = at_s * S;
        it.logs(Command::LeaseExpired { id: 7 });
    });
    let saves = |server: &mut Server, left_s| {
        server.leases();
        server.now = 300 * S;
        server.logs(Command::LeaseCheckpoints(vec![(7, left_s)]));
    };
    check("leases/ttl-too-short", [301, 299], saves);
    check("leases/wrong-ttl", [301, 601], saves);
    for release in ["3.5.21", "3.7.5"] {
        check("leases/wrong-ttl", [301, 600], |it, ttl_s| {
            it.script.history.processes[0].release = Release::parse(release);
            saves(it, 301);
            it.tells_ttl(ttl_s, &["l/7"]);
        });
    }
}

#[test]
fn automatic_compaction_keeps_the_retention() {
    use Retention::{All, Period, Revisions};
    for retentions in [[Period(900), Period(1_100)], [Revisions(1), Revisions(2)], [Period(1), All]]
    {
        check("flags/compacted-early", retentions, |it, retention| {
            it.script.internals.flags =
                vec![ProcessFlags { retention, max_request_bytes: 99, ..Default::default() }];
            it.now = S;
            it.leases();
            it.now = 2 * S;
            it.writes(put("a", "1"), Body::Put { prev_kv: None });
            it.logs(Command::Client(Call::Compact { revision: 2, physical: false }));
        });
    }
}

#[test]
fn an_alarm_needs_its_cause() {
    check("replicas/false-alarm", [10_000, 1 << 30], |it, quota| {
        it.script.history.settings.quota_bytes = quota;
        it.logs(Command::Client(Call::AlarmRaise(FULL)));
    });
    check("replicas/false-alarm", [FaultKind::BitRot, FaultKind::Pause], |it, kind| {
        it.script.nemesis_event(1, 0, &[begins(0, kind, 0)]);
        it.logs(Command::Client(Call::AlarmRaise(AlarmEntry { alarm: Alarm::Corrupt, ..FULL })));
    });
}

/// Puts 1 MB, spread over some keys, and then raises the alarm for a quota of 500 kB.
fn fills(it: &mut Server, keys: usize, puts_per_compaction: usize) {
    it.script.history.settings.quota_bytes = 500_000;
    for round in 1..=100 {
        let key = format!("k{}", round % keys);
        it.writes(put(&key, &format!("{round:10000}")), Body::Put { prev_kv: None });
        if round % puts_per_compaction == 0 {
            it.writes(Call::Compact { revision: it.revision, physical: true }, Body::Compact);
        }
    }
    it.logs(Command::Client(Call::AlarmRaise(FULL)));
}

#[test]
fn an_alarm_is_needless_if_compactions_have_always_made_room() {
    let rule = "replicas/false-alarm";
    check(rule, [100, 1], |it, keys| fills(it, keys, 1));
    check(rule, [100, 1], |it, puts_per_compaction| fills(it, 1, puts_per_compaction));
    check(rule, [1, 1_000], |it, limit| {
        it.script.history.settings.compaction_batch_limit = limit;
        fills(it, 1, 1);
    });
    check(rule, [true, false], |it, is_saved| {
        if is_saved {
            let body =
                Body::Snapshot { size_bytes: 1, version: String::new(), revision: 1, index: 1 };
            it.answers(Call::Snapshot { into: "a".into() }, body);
        }
        fills(it, 1, 1);
    });
}

#[test]
fn a_member_knows_the_members_that_it_has_applied() {
    let adds = |server: &mut Server, member, is_learner| {
        let change = Some(MembershipChange::AddById { member, is_learner });
        server.logs(Command::ConfChange { what: String::new(), change });
    };
    let lists = |server: &mut Server, count| {
        let members = (1..=count).map(|id| MemberEntry { id, ..Default::default() }).collect();
        server.answers(
            Call::MemberList { linearizable: false },
            Body::Members { added: None, members },
        );
    };
    check("membership/wrong-list", [2, 1], |it, count| {
        (1..=2).for_each(|id| adds(it, id, false));
        lists(it, count);
    });
    check("membership/wrong-list", [true, false], |it, is_learner| {
        adds(it, 1, true);
        it.answers(
            Call::Status,
            Body::Status { leader: 1, raft_index: 2, raft_applied_index: 2, is_learner },
        );
    });
    check("membership/wrong-list", [1, 2], |it, count| {
        it.script.internals.committed.clear();
        let member = MemberIndex(0);
        it.script.nemesis_event(1, 0, &[FaultEvent::Started(member), FaultEvent::Forced(member)]);
        lists(it, count);
    });
}

#[test]
fn a_later_leader_does_not_explain_a_lease_without_its_keys() {
    check("log/wrong-leases", [&["l/7"][..], &[]], |it, keys| {
        it.leases();
        it.tells_ttl(599, keys);
        let (member, role) = (MemberIndex(1), RaftRole::Leader);
        let elected = RaftState { member, identity: 2, term: 3, role, ..follower(S, 2) };
        it.script.internals.raft.push(elected);
    });
}

#[test]
fn no_response_has_a_revision_before_its_entry() {
    check("answers/wrong-field", [1, 2], |it, revision| {
        let write = it.script.invoke(it.now, put("a", "1"));
        it.script.ok(it.now + 1, it.now + 2, get("b"), revision, found_one(None));
        it.now += 10;
        it.script.answer(write, it.now + 5, 2, Body::Put { prev_kv: None });
        it.logs(Command::Client(put("a", "1")));
    });
}

#[test]
fn a_member_registers_its_own_urls_for_discovery() {
    check(
        "linearizability/unowed-write",
        ["n1=https://n1:2380", "n1=http://n2:2380"],
        |it, value| {
            let flags = [
                ("name", "n1"),
                ("discovery-token", "t"),
                ("initial-advertise-peer-urls", "http://n1:2380"),
            ];
            it.script.history.processes[0]
                .flags
                .extend(flags.map(|(name, to)| (name.into(), to.into())));
            it.logs(Command::Client(put("/_etcd/registry/t/members/1", value)));
        },
    );
}

#[test]
fn an_observer_of_etcd_gets_every_value_of_a_leader() {
    check("answers/wrong-field", [&[1, 2, 3][..], &[1, 3]], |it, versions| {
        let since = it.now;
        (0..3).for_each(|_| it.writes(put("l/7", "v"), Body::Put { prev_kv: None }));
        let seen = |&version: &i64| Observation {
            at: us(it.now),
            revision: version + 1,
            kv: kv("l/7", "v", 2, version + 1, version),
        };
        let body = Body::Observed(versions.iter().map(seen).collect());
        let observe =
            Call::Concurrency(Box::new(ConcurrencyCall::Observe { name: Blob::text("l") }));
        it.script.ok(since, it.now, observe, it.revision, body);
    });
}
