//! Warnings about restores that are valid but cause problems later, when the old cluster may be
//! gone. They are issued before anything is written.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::status::require_content;
use super::{BackupError, HashCheck, RestoreSettings};
use crate::config::DEFAULT_CLUSTER_TOKEN;
use crate::id::MemberId;
use crate::member::bootstrap::listed_members;
use crate::membership::check_downgrade;
use crate::report::LogLine;
use crate::storage::bolt::Bolt;
use crate::storage::disk::Disk;
use crate::storage::schema::{DatabaseImage, bucket};

/// The warnings for a planned restore. There are none if the snapshot cannot be read, and rows
/// that cannot be decoded give none. Warnings are only advice, so they never stop a restore.
pub fn warnings(disk: &Arc<dyn Disk>, settings: &RestoreSettings) -> Vec<LogLine> {
    let Ok((image, missing)) = cluster_rows(disk, settings) else { return Vec::new() };
    let mut lines = Vec::new();
    if !missing.is_empty() {
        lines.push(
            LogLine::warn(
                "the file lacks buckets of an etcd database: the server would refuse it, or start \
                 without their data",
            )
            .with("buckets", missing.join(" ")),
        );
    }
    if let Ok(Some(version)) = image.cluster_version()
        && let Err(stop) = check_downgrade(settings.compat, &version)
    {
        lines.push(
            LogLine::warn(
                "the snapshot is of a newer version: this server version cannot start from it",
            )
            .with("server-version", settings.compat.server_version())
            .with("cluster-version", version.short())
            .with("error", stop.reason),
        );
    }
    if settings.hash_check == HashCheck::Skipped {
        lines.push(LogLine::warn(
            "the snapshot's hash is not checked: corruption goes undetected, as do writes that \
             were in progress while the database was copied",
        ));
    }
    if settings.bump_revision == 0 {
        lines.push(LogLine::warn(
            "revisions restart at the snapshot's: clients that have seen later ones miss changes, \
             and caches such as those of Kubernetes stay out of date; --bump-revision and \
             --mark-compacted prevent this",
        ));
    }
    let alarms = image.alarms().flatten().map(|alarm| alarm.alarm().as_str_name());
    let alarms: BTreeSet<&str> = alarms.collect();
    if !alarms.is_empty() {
        lines.push(
            LogLine::warn(
                "alarms are restored too: the new cluster refuses writes until `etcdctl alarm \
                 disarm`, however much space it has",
            )
            .with("alarms", Vec::from_iter(alarms).join(" ")),
        );
    }
    if let Some(why) = shared_token(&image, settings) {
        lines.push(
            LogLine::warn(
                "members of two clusters with one token and the same addresses mix their data",
            )
            .with("initial-cluster-token", &settings.token)
            .with("reason", why),
        );
    }
    if settings.data_dir.path.trim_end_matches('/').rsplit('/').next() == Some("member") {
        lines.push(
            LogLine::warn(
                "the server appends `member` itself: given the parent directory, it would start \
                 an empty cluster",
            )
            .with("data-dir", &settings.data_dir.named),
        );
    }
    lines
}

/// Reads the snapshot's cluster metadata, without the client data, and names the buckets that it
/// lacks.
fn cluster_rows(
    disk: &Arc<dyn Disk>,
    settings: &RestoreSettings,
) -> Result<(DatabaseImage, Vec<&'static str>), BackupError> {
    let file = &settings.snapshot;
    require_content(&**disk, file)?;
    let tx = Bolt::inspect(&**disk, &file.path)?;
    let names = [bucket::ALARM, bucket::CLUSTER, bucket::MEMBERS];
    Ok((DatabaseImage::read_buckets(&tx, &names)?, bucket::missing(&tx.buckets()?)))
}

/// Why another cluster may have the new one's token. An invalid `--initial-cluster` gives no
/// reason, because the restore itself refuses it.
fn shared_token(image: &DatabaseImage, settings: &RestoreSettings) -> Option<&'static str> {
    let RestoreSettings { initial_cluster, token, .. } = settings;
    // Member IDs are derived from the peer URLs and the token.
    let old: Vec<MemberId> = image.members().flatten().map(|member| member.id).collect();
    if listed_members(initial_cluster, token).ok()?.iter().any(|member| old.contains(&member.id)) {
        return Some("the source cluster has the same token");
    }
    (*token == DEFAULT_CLUSTER_TOKEN).then_some("it is the default one")
}
