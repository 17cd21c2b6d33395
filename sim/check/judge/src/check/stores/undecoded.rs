//! Finds the part of a run that can be checked although some calls of an application are missing
//! from the history. It ends where such a call may have changed something.

use detsim_record::{Command, Committed, History, Internals, Time, words};

/// The calls that were not decoded.
pub(in crate::check) struct Undecoded {
    /// When the first undecoded call may have taken effect; `Time::NEVER` if none has.
    pub effective: Time,
    /// What cannot be checked.
    pub what: String,
}

impl Undecoded {
    /// `None` if the calls of all applications were decoded.
    pub fn of(history: &History, internals: Option<&Internals>) -> Option<Undecoded> {
        let unread = history.apps.iter().filter_map(|app| Some((app, app.unread.as_ref()?)));
        let (app, why) = unread.min_by_key(|(app, _)| app.unread_since)?;
        let effective = match internals {
            Some(Internals { committed, .. }) if !committed.is_empty() => {
                let foreign =
                    committed.iter().filter(|it| app.unread_since <= it.at && may_be_foreign(it));
                foreign.map(|it| it.at).fold(Time::NEVER, Time::min)
            }
            // Without a log, the very first call may have changed something.
            _ => app.unread_since,
        };
        let mut what = format!(
            "the responses to {}, whose calls cannot be decoded ({why})",
            history.app_name(app)
        );
        if effective != Time::NEVER {
            what += &format!(", and most other responses from {} on", words::duration(effective.0));
        }
        Some(Undecoded { effective, what })
    }
}

/// Whether a client that is not in the history may have proposed an entry.
fn may_be_foreign(entry: &Committed) -> bool {
    entry.op.is_none()
        && match &entry.command {
            Command::Client(call) => !call.is_read(),
            // The initial members are added in term 1, without a request.
            Command::ConfChange { .. } => entry.term > 1,
            command => matches!(command, Command::LeaseExpired { .. } | Command::Downgrade(_)),
        }
}
