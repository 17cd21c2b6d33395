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
    pub fn of(history: &History, internals: Option<&Internals>) -> Option<Undecoded> {
        let unread = history.apps.iter().filter_map(|app| Some((app, app.unread.as_ref()?)));
        let (app, why) = unread.min_by_key(|(app, _)| app.unread_since)?;
        let log = internals.map(|it| &it.committed).filter(|it| !it.is_empty());
        let effective = log.map_or(app.unread_since, |log| {
            let foreign = log.iter().filter(|it| app.unread_since <= it.at && may_be_foreign(it));
            foreign.map(|it| it.at).min().unwrap_or(Time::NEVER)
        });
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
