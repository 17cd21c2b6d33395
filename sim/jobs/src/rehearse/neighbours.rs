//! Rehearses several clusters, and tries what each pair of them can do to each other.
//!
//! etcd derives a cluster's ID from its token and its first peer URLs. Members accept each other's
//! messages only if their IDs are equal. So both clusters are created in one network, where the
//! second takes over the addresses that they share, and their IDs are compared.

use std::path::PathBuf;

use detsim::language::value::show_duration;
use detsim_deployment::{Deployment, Member, initial_cluster};
use detsim_record::words::and;
use detsim_record::{Blob, Call, RunRecord, Verdict};
use detsim_reports::rehearsal::{Cluster, Decision, Outcome, Replay, Report, Row};
use detsim_settings::url;

use super::accident::TOKEN;
use super::observed::Observed;
use super::{Options, Rehearsed, conclude, deployments, releases, servers};
use crate::engine::library::cluster::name_of;
use crate::engine::{
    Artifact, Campaign, Case, Context, Files, Keep, Loaded, Usage, budget, header, shown,
};

/// The name of the step.
pub const STEP: &str = "neighbours";
/// The keys through which the first and the second cluster are asked for their IDs.
const KEYS: [&str; 2] = ["/detsim-first", "/detsim-second"];

/// Rehearses each cluster in a directory of its own, and then each pair.
pub fn rehearse(
    context: &Context,
    options: &Options,
    clusters: &[Vec<PathBuf>],
) -> Result<Rehearsed, Usage> {
    let names = Vec::from_iter(clusters.iter().map(|files| name_of(files)));
    if options.since.is_some() || !options.to.is_empty() || options.backup.is_some() {
        let (count, names) = (names.len(), names.join(" and "));
        return Err(Usage(format!(
            "the files describe {count} clusters, {names}: with --since, --to or --backup, name the files of one"
        )));
    }
    let _budget = budget::begin(options.budget);
    let campaign = Campaign::open(context, "rehearse", context.criteria.policy([])?)?;
    let summary = format!("{} clusters: {}", names.len(), and(names));
    context.monitor.announce(&summary);
    let cluster = Cluster { summary, ..Cluster::default() };
    let mut report = Report { subject: options.title(), cluster, ..Report::default() };
    let own =
        |files: &Vec<PathBuf>| Options { files: files.clone(), budget: None, ..options.clone() };
    for (index, first) in clusters.iter().enumerate() {
        for second in &clusters[index + 1..] {
            add_pair(context, &campaign, [&own(first), &own(second)], &mut report)?;
        }
    }
    let verdict = |row: &Row| match row.outcome {
        Outcome::Failed => Verdict::Unmet,
        Outcome::Undecided => Verdict::Undecided,
        _ => Verdict::Passed,
    };
    let mut verdict = report.rows.iter().map(verdict).max().expect("there is a pair");
    for (number, files) in (1..).zip(clusters) {
        let directory = format!("cluster-{number}");
        let out = Some(campaign.directory.path().join(&directory));
        let context = &Context { out, ..context.clone() };
        let inner = Campaign::open(context, "rehearse", campaign.policy.clone())?;
        let (alone, worst) = super::rehearse_in(context, &own(files), &inner, None)?;
        campaign.directory.defer_error(inner.directory.put("index.html", alone.html()));
        verdict = verdict.max(worst);
        report.clusters.push((directory, alone));
    }
    Ok(conclude(context, &campaign, report, verdict.exit_code()))
}

fn add_pair(
    context: &Context,
    campaign: &Campaign,
    [one, other]: [&Options; 2],
    report: &mut Report,
) -> Result<(), Usage> {
    let (_, first) = deployments(one)?;
    let second = first.read_next(&other.files).map_err(|error| Usage(error.to_string()))?;
    let choice = &servers(context, &releases(context, one, &first, &first)?[..1])?;
    let name = campaign.directory.reserve(STEP.to_owned());
    let text = header::write(&scenario(&first, &second), choice.environment());
    let path = shown(&campaign.directory.put(&Artifact::Scenario.of(&name), &text)?);
    let scenario = &Loaded::read(&path, &text, context.registry)?;
    let case = Case { scenario, seed: 1, choice };
    let record = case.run();
    let (ids, effects) = (KEYS.map(|key| cluster_id(&record, key)), Observed::of(&record).seen);
    let command = context.command_on_run("replay", scenario, 1, &choice.amendments());
    let keep = Keep { name: Some(format!("{name}-1")), ..Keep::always(Files::Report) };
    let summary = campaign.add(&case, record, command, &keep).into_summary();
    let (outcome, sentence) = conclusion(&first, &second, ids);
    let pair = format!("{} and {}", one.title(), other.title());
    let accepts = context.criteria.accepted(crate::engine::criteria::STEP).any(|it| it == STEP);
    let outcome = if accepts { outcome.min(Outcome::Allowed) } else { outcome };
    if outcome == Outcome::Failed {
        report.decisions.push(Decision {
            title: "Give each cluster its own token, and restore one of them from a snapshot with that token.".to_owned(),
            outcome,
            reasons: vec![second.understood[0].place_of(TOKEN).locate(&sentence)],
            steps: vec![STEP],
            ..Decision::default()
        });
    }
    report.rows.push(Row {
        name: STEP,
        story: format!("The clusters of {pair} meet in one network. The second takes the addresses that they share."),
        outcome,
        seen: effects,
        note: Some(sentence),
        run: summary.html_report.map(|html_report| Replay {
            scenario: Artifact::Scenario.of(&name),
            html_report,
            command: summary.command.to_string(),
        }),
        ..Row::default()
    });
    Ok(())
}

/// The cluster ID in the response to the write of a key.
fn cluster_id(record: &RunRecord, key: &str) -> Option<u64> {
    let mut all = record.history.operations.iter();
    let put = all.find(|it| matches!(&it.call, Call::Put(put) if put.key == Blob::text(key)))?;
    Some(put.reply()?.header.cluster_id)
}

fn host_of(member: &Member) -> String {
    url::host(&member.peer_url()).to_owned()
}

/// What the clusters' IDs mean.
fn conclusion(first: &Deployment, second: &Deployment, ids: [Option<u64>; 2]) -> (Outcome, String) {
    let [Some(one), Some(other)] = ids else {
        return (
            Outcome::Undecided,
            "One of the clusters did not serve in the common network.".to_owned(),
        );
    };
    let mut shared = Vec::from_iter(first.members.iter().map(host_of));
    shared.retain(|host| second.members.iter().any(|member| host_of(member) == *host));
    let has_one_token = first.members[0].get(TOKEN) == second.members[0].get(TOKEN);
    if one == other {
        let why = format!(
            "Both clusters get the ID {one:x}, from the same token and peer URLs. So a member of one that reaches the other is not refused."
        );
        return (Outcome::Failed, why);
    }
    let token = if has_one_token {
        "The shared token does no harm, because the peer URLs differ. "
    } else {
        ""
    };
    let addresses = if shared.is_empty() {
        String::new()
    } else {
        format!(
            " But clients do not check the ID: one that dials {} in the wrong network writes to the other cluster.",
            and(shared)
        )
    };
    (
        Outcome::Passed,
        format!(
            "{token}The clusters get the IDs {one:x} and {other:x}, so their members refuse each other.{addresses}"
        ),
    )
}

fn scenario(first: &Deployment, second: &Deployment) -> String {
    let patience = first.patience().max(second.patience());
    let within = show_duration(patience);
    let mut lines = vec![
        "# Two clusters meet in one network.".to_owned(),
        "option exact-flags all-endpoints accept=unfixed,variable=all lenient no-cpu-model"
            .to_owned(),
    ];
    lines.extend(first.configuration());
    lines.extend(second.authorities().into_iter().skip(first.authorities().len()));
    let listed = initial_cluster(&second.members);
    let founders = second.with(|member| {
        member.set("initial-cluster", &listed);
        member.set("initial-cluster-state", "new");
    });
    let mut takeover = Vec::new();
    let mut hosts = Vec::new();
    let mut old = Vec::from_iter(first.hosts());
    for (name, member) in founders.hosts() {
        match old.iter().position(|(_, it)| host_of(it) == host_of(member)) {
            // The last member of the first cluster stays, if the second has a majority without it.
            Some(_) if old.len() == 1 && 2 * hosts.len() > founders.members.len() => {}
            Some(index) => {
                let (host, before) = old.remove(index);
                takeover.push(format!("kill {host}"));
                takeover.extend(before.change_to(&host, member));
                hosts.push(host);
            }
            None => {
                let host = format!("other-{name}");
                lines.push(format!("member {host}"));
                lines.extend(second.host(&host, member));
                hosts.push(host);
            }
        }
    }
    lines.extend(first.first_start(patience));
    lines.push(format!("put {} v via={}", KEYS[0], first.names()[0]));
    lines.extend(takeover);
    // The members that stay are away while the second cluster is created.
    let staying = Vec::from_iter(old.iter().map(|(host, _)| host.clone())).join(" ");
    lines.extend((!old.is_empty()).then(|| format!("kill {staying}")));
    let started = hosts.join(" ");
    lines.extend([
        format!("start {started} wipe"),
        format!("expect {started} ready within={within}"),
    ]);
    lines.push(format!("put {} v via={}", KEYS[1], hosts[0]));
    lines.extend((!old.is_empty()).then(|| format!("start {staying}")));
    lines.extend(["wait 5s", "allow finding process", "check process"].map(str::to_owned));
    lines.join("\n") + "\n"
}
