//! Calculates when a member's real quota will be full. A simulated run could not last that long.

use detsim::language::value::show_size;
use detsim_deployment::{LauncherKind, Member, Remedy};
use detsim_outcomes::advice::Advice;
use detsim_record::Retention;
use detsim_record::words::counted;
use detsim_reports::rehearsal::Unseen;
use detsim_settings::Quota;

use super::concern::{Concern, Overflow};
use super::subject::Subject;

const QUOTA: &str = "quota-backend-bytes";
const MODE: &str = "auto-compaction-mode";
const RETENTION: &str = "auto-compaction-retention";
/// The largest quota that etcd recommends.
const QUOTA_MAX: u64 = 8 << 30;
/// The disk space of the WAL: the five segments that etcd keeps, and the one that it preallocates.
const WAL_BYTES: u64 = 6 * 64_000_000;
/// The size of a page of bbolt, and of the header with which it begins.
const PAGE_BYTES: f64 = 4_096.0;
const PAGE_HEADER_BYTES: f64 = 16.0;
/// An estimate of what a revision needs beside its value: a short key, and the headers.
const ENTRY_OVERHEAD_BYTES: f64 = 80.0;
/// Writes per second, unless the user states a rate.
const ASSUMED_RATE: u64 = 10;
const HOUR_S: f64 = 3_600.0;
/// The seconds between kube-apiserver's compactions. etcd's own compaction in the mode `revision`
/// has the same interval.
const INTERVAL_S: f64 = 300.0;

/// A member's `quota-backend-bytes`, or etcd's default.
pub fn quota(member: &Member) -> u64 {
    member.config().quota.bytes_or_default()
}

/// Whether a member's auto-compaction is on.
pub fn compacts(member: &Member) -> bool {
    retained_by(member, 0.0).is_some()
}

/// Applies [`retained`] to a member's settings.
fn retained_by(member: &Member, rate: f64) -> Option<f64> {
    retained(member.config().retention, rate)
}

/// The bytes of the database that one revision needs, for a value of this size. It includes the
/// key, the headers, and the unused space in bbolt's leaf pages. bbolt splits a leaf when it is
/// nine tenths full and has at least two entries.
fn revision_bytes(value: u64) -> f64 {
    let entry = value as f64 + ENTRY_OVERHEAD_BYTES;
    let in_leaf = ((0.9 * PAGE_BYTES - PAGE_HEADER_BYTES).floor() / entry).floor().max(2.0);
    let pages = ((PAGE_HEADER_BYTES + in_leaf * entry) / PAGE_BYTES).ceil();
    pages * PAGE_BYTES / in_leaf
}

/// The most revisions that a member's auto-compaction keeps, at `rate` writes per second. `None` if
/// auto-compaction is off.
fn retained(retention: Retention, rate: f64) -> Option<f64> {
    // The history also grows until the next compaction. In the mode `periodic`, that comes after
    // the retention, or after an hour at most.
    match retention {
        Retention::All => None,
        Retention::Revisions(count) => Some(count as f64 + rate * INTERVAL_S),
        Retention::Period(millis) => {
            let seconds = millis as f64 / 1e3;
            Some(rate * (seconds + seconds.min(HOUR_S)))
        }
    }
}

/// Shows a time, rounded down to whole seconds, minutes, hours or days.
fn show_time(seconds: f64) -> String {
    match seconds as u64 {
        seconds @ ..60 => counted(seconds, "seconds"),
        seconds @ ..7_200 => counted(seconds / 60, "minutes"),
        seconds @ ..172_800 => counted(seconds / 3_600, "hours"),
        seconds => counted(seconds / 86_400, "days"),
    }
}

/// How the database of the member with the smallest quota grows.
pub struct Growth<'a> {
    subject: &'a Subject<'a>,
    member: &'a Member,
    rate: f64,
    /// The size of the database at the beginning, in bytes.
    initial: f64,
    revision_bytes: f64,
    /// The seconds between a client's compactions, or `None` if no client compacts.
    client_interval: Option<f64>,
    /// Whether detsim only assumes that a client compacts, because neither etcd nor a known client
    /// does.
    is_client_assumed: bool,
    /// Whether a change turns auto-compaction off.
    stops_compacting: bool,
}

impl<'a> Growth<'a> {
    pub fn of(subject: &'a Subject<'a>) -> Growth<'a> {
        // The member with the least room, and among those the one that keeps the most history.
        let kept = |member| retained_by(member, 1.0).map_or(0, |revisions| revisions as u64);
        let member = subject
            .deployment
            .understood
            .iter()
            .min_by_key(|member| (quota(member), std::cmp::Reverse(kept(member))))
            .expect("there is a member");
        let is_of_kubernetes =
            matches!(member.launcher.kind, LauncherKind::StaticPod | LauncherKind::Rancher);
        let stated = subject.conditions.compacted_every.map(|time| time.as_secs_f64());
        let any_compacts = |it: &Subject<'_>| it.deployment.understood.iter().any(compacts);
        // Files that let etcd compact give no reason to assume that a client does.
        let stops_compacting = !any_compacts(subject) && subject.running.is_some_and(any_compacts);
        let is_client_assumed =
            stated.is_none() && !is_of_kubernetes && !any_compacts(subject) && !stops_compacting;
        let assumed = (is_of_kubernetes || is_client_assumed).then_some(INTERVAL_S);
        Growth {
            subject,
            member,
            rate: subject.conditions.write_rate.unwrap_or(ASSUMED_RATE) as f64,
            initial: subject.backup.map_or(0.0, |backup| backup.content.size_bytes as f64),
            revision_bytes: revision_bytes(subject.conditions.value_bytes),
            client_interval: stated.or(assumed).filter(|interval| *interval > 0.0),
            is_client_assumed,
            stops_compacting,
        }
    }

    /// The size of the database in bytes when it has this many more revisions.
    fn size(&self, revisions: f64) -> f64 {
        self.initial + revisions * self.revision_bytes
    }

    /// The largest size in bytes that the database reaches at `rate` writes per second. It is
    /// infinite if nothing compacts. Only the leader's auto-compaction acts, and any member may
    /// lead, so the longest retention counts.
    fn peak(&self, rate: f64) -> f64 {
        let kept = |member| retained_by(member, rate).unwrap_or(f64::INFINITY);
        let members = self.subject.deployment.understood.iter();
        let own = members.map(kept).fold(0.0, f64::max);
        // A client keeps one interval of history, which grows for another until it compacts again.
        self.size(self.client_interval.map_or(own, |interval| own.min(2.0 * interval * rate)))
    }

    /// Returns the question whether a client compacts the history, if detsim had to assume that one
    /// does.
    pub fn question(self) -> Option<Unseen> {
        let without = Growth { client_interval: None, ..self };
        without.is_client_assumed.then(|| Unseen {
            what: format!(
                "Does a client compact the history, as kube-apiserver does? etcd does not. {}",
                without.forecast()
            ),
            check: format!(
                "If no client compacts, set {RETENTION} to 1h. Tell detsim with --load \
                 compacted-every=5m if one does, or with compacted-every=0s if none does."
            ),
        })
    }

    /// A sentence on when the quota will be full, or on how much of it stays free.
    pub fn forecast(&self) -> String {
        let quota = quota(self.member);
        let peak = self.peak(self.rate);
        let load = format!(
            "At {} of {} a second",
            counted(self.rate as u64, "writes"),
            show_size(self.subject.conditions.value_bytes)
        );
        let client = self
            .client_interval
            .map(|interval| format!(", with a client that compacts every {}", show_time(interval)))
            .unwrap_or_default();
        let shown = show_size(quota);
        if peak < quota as f64 {
            format!(
                "{load}{client}, the database stays below {:.0} % of its quota of {shown}.",
                (100.0 * peak / quota as f64).ceil()
            )
        } else {
            format!(
                "{load}{client}, the quota of {shown} is full in {}.",
                show_time((quota as f64 - self.initial) / self.rate / self.revision_bytes)
            )
        }
    }

    /// The concerns about the quota, the history that is kept, and the size of the volume.
    pub fn concerns(&self) -> Vec<Concern> {
        let member = self.member;
        let quota = quota(member) as f64;
        // The bytes that the database needs, after the remedies so far.
        let mut needed = self.peak(self.rate);
        let mut all = Vec::new();
        // If the write rate is only assumed, the step fails only if auto-compaction is or was on,
        // and even one write per second would fill the quota.
        let is_fatal = self.subject.conditions.write_rate.is_some()
            || ((compacts(member) || self.stops_compacting) && self.peak(1.0) >= quota);
        let overflow = Some(Overflow { quota, peak: needed });
        // A quota below the default is raised before the history is shortened.
        let room = quota.max(Quota::DEFAULT_BYTES as f64);
        // The history grows to twice its retention before a compaction shortens it.
        let [after_5m, after_1h] =
            [INTERVAL_S, HOUR_S].map(|kept_s| self.size(self.rate * 2.0 * kept_s));
        // A shorter history is advised only if the shortest one would need less space.
        if needed >= room && needed > after_5m {
            let (retention, size) =
                if after_1h < room { ("1h", after_1h) } else { ("5m", after_5m) };
            needed = size;
            let why = format!("{} {}", self.describe_retention(), self.forecast());
            let why = member.place_of(RETENTION).locate(why);
            all.push(Concern { why, is_fatal, remedy: self.shorter_history(retention), overflow });
        }
        if needed >= quota {
            let why = member.place_of(QUOTA).locate(self.forecast());
            all.push(Concern { why, is_fatal, remedy: self.larger_quota(needed), overflow });
        }
        all.extend(self.small_volume().into_iter().chain(self.exceeded_limit()));
        all
    }

    fn shorter_history(&self, retention: &str) -> Remedy {
        let deployment = self.subject.deployment;
        let edits = [deployment.set(MODE, "periodic"), deployment.set(RETENTION, retention)];
        let advice = Advice::Compact { retention: retention.to_string() };
        Remedy::new(advice, edits.concat()).then(
            "Clients can then no longer read or watch older revisions. If a client already \
             compacts the history, say so with --load compacted-every=TIME instead.",
        )
    }

    /// The remedy for a database that needs this many bytes.
    fn larger_quota(&self, needed: f64) -> Remedy {
        match [Quota::DEFAULT_BYTES, QUOTA_MAX].into_iter().find(|quota| needed < *quota as f64) {
            Some(raised) => Remedy::new(
                Advice::Raise { name: QUOTA.to_string(), value: show_size(raised).to_string() },
                self.subject.deployment.set(QUOTA, &raised.to_string()),
            ),
            None => Remedy::new(Advice::WriteLess, []),
        }
    }

    /// A sentence on how much history the member's settings keep.
    fn describe_retention(&self) -> String {
        let value = self.member.get(RETENTION).unwrap_or_default();
        // Without writes, only the mode `revision` keeps any revisions.
        match retained_by(self.member, 0.0) {
            None => "etcd never compacts its history.".to_owned(),
            Some(count) if count > 0.0 => {
                format!("In the mode revision, {value} means {count} revisions.")
            }
            Some(_) if value.parse::<u64>().is_ok() => {
                format!("{value} means {value} hours of history.")
            }
            Some(_) => format!("etcd keeps {value} of history."),
        }
    }

    /// The concern about values that etcd refuses, which is fatal, or else about a quota that is
    /// larger than etcd recommends.
    fn exceeded_limit(&self) -> Option<Concern> {
        let value = self.subject.conditions.value_bytes;
        let request = self.member.config().max_request_bytes;
        if value >= request {
            let why = format!("etcd refuses a request of more than {}.", show_size(request));
            return Some(Concern::manual(why, Advice::WriteSmallerValues).fatal());
        }
        let why = self
            .member
            .place_of(QUOTA)
            .locate("etcd suggests at most 8GB, since it maps the database into memory.");
        (quota(self.member) > QUOTA_MAX).then(|| Concern::manual(why, Advice::LowerQuota))
    }

    /// Warns if the smallest volume is too small. The quota must stop writes while every volume
    /// still has room for a defragmentation.
    fn small_volume(&self) -> Option<Concern> {
        let capacity =
            self.subject.deployment.understood.iter().filter_map(Member::capacity).min()?;
        let quota = quota(self.member);
        let needed = quota.saturating_mul(2).saturating_add(WAL_BYTES);
        let why = format!(
            "A volume of {} MB cannot hold a database of {}, the copy that a defragmentation \
             makes, and the WAL. etcd exits when its disk is full.",
            capacity >> 20,
            show_size(quota)
        );
        let advice = Advice::EnlargeVolumes { gibibytes: needed.div_ceil(1 << 30).to_string() };
        (capacity < needed).then(|| Concern::manual(why, advice))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_grows_until_the_next_compaction() {
        let kept = |retention| retained(retention, 1.0);
        assert_eq!(kept(Retention::Revisions(1_000)), Some(1_300.0));
        assert_eq!(kept(Retention::Period(36_000_000)), Some(11.0 * HOUR_S));
        assert_eq!(kept(Retention::Period(300_000)), Some(600.0));
    }

    #[test]
    fn a_retention_of_zero_is_off_in_any_unit() {
        let (_, deployment) = super::super::deployments(&Default::default()).unwrap();
        let mut member = deployment.members[0].clone();
        for (retention, is_on) in [("0", false), ("0s", false), ("0h", false), ("1h", true)] {
            member.set(RETENTION, retention);
            assert_eq!(compacts(&member), is_on, "{retention}");
        }
    }

    #[test]
    fn a_time_below_a_minute_is_shown_in_seconds() {
        assert_eq!([30.0, 60.0, 7_200.0].map(show_time), ["30 seconds", "1 minute", "2 hours"]);
    }

    #[test]
    fn any_size_of_values_gives_a_forecast() {
        assert!(revision_bytes(u64::MAX) >= u64::MAX as f64);
    }
}
