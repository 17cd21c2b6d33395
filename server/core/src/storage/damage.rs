//! What a member tells its operator when it finds that its files are damaged.

use crate::report::LogLine;

/// A member cannot repair its files, but the others can give a new member all the data.
const REMEDY: &str = "replace this member: remove it with `etcdctl member remove`, move its data \
    directory and any --wal-dir aside, add it again with `etcdctl member add`, and start it with \
    the settings that this command prints. Then disarm any CORRUPT alarm with `etcdctl alarm \
    disarm`. If this is the only member, or the others have no quorum, restore the cluster from a \
    backup instead";

/// Adds the remedy to a line about damaged files.
pub fn with_remedy(line: LogLine) -> LogLine {
    line.with("remedy", REMEDY)
}

/// The line for damage to the database that does not stop the member yet, because no request has
/// needed the damaged page.
#[track_caller]
pub fn found_line(error: impl ToString) -> LogLine {
    with_remedy(LogLine::error("the database file is damaged").with("error", error))
}
