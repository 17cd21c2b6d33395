//! Records users' programs that run as clients ("applications"), and the assertions and lock
//! acquisitions that they print ("claims"). A "sidecar" is an application that shares a member's
//! machine and disk, such as a backup script.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{ClientId, History, MemberIndex, Operation, ProcessExit, Time};

/// An application whose calls are in the history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct App {
    /// Its host, which is listed among `History::members`; `None` for programs outside the run.
    pub host: Option<MemberIndex>,
    /// The line of the script that declares it; 0 for none.
    pub line: u32,
    /// The logical clients that represent it in the history, one for each concurrent call.
    pub clients: BTreeSet<ClientId>,
    /// Why some of its calls are not in the history, if some are not: `it uses TLS`.
    pub unread: Option<String>,
    /// When the first unrecorded call began.
    #[serde(default)]
    pub unread_since: Time,
    /// The hosts of the other applications that it calls, with any protocol.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub callees: BTreeSet<MemberIndex>,
    /// The `callees` to which it had a connection that could not be decoded.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unread_callees: BTreeSet<MemberIndex>,
    /// The operations that the sandbox has refused to this application, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusals: Vec<Refused>,
    /// Whether `expect APP exits` or `expect APP log=` tests it. It then need not call etcd.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_expectation: bool,
    /// Whether it only serves the test of a Kubernetes controller: it has `step` or `built-in`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_helper: bool,
    /// What `intercept` has done to its requests, each with its time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub intercepted: Vec<(Time, crate::Situation)>,
    /// When the application first reported a panic, and its message. It may have recovered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub panic: Option<(Time, String)>,
    /// The claims that the application has printed, in order.
    pub claims: Vec<TimedClaim>,
    /// For a sidecar, the programs that it has executed, in order, beginning with the sidecar
    /// itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub commands: Vec<ScriptCommand>,
    /// For a sidecar, the data directories into which it has restored a snapshot, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restored_into: Vec<String>,
}

/// Something that an application does continually, and must resume after faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Activity {
    /// The application has a key with a lease that it renews.
    Registered,
    /// The application renews a lease, or is granted new ones.
    Renewing,
    /// The application has a watch that can deliver events.
    Watching,
    /// The application's reads or writes of keys succeed.
    Calling,
    /// The application's writes of keys succeed.
    Writing,
}

impl Activity {
    /// The activities by their keywords in a scenario.
    pub const WORDS: [(&'static str, Activity); 5] = [
        ("registered", Activity::Registered),
        ("renewing", Activity::Renewing),
        ("watching", Activity::Watching),
        ("calling", Activity::Calling),
        ("writing", Activity::Writing),
    ];

    /// Describes the activity as a verb phrase, with the prefix of its keys: `watch "/jobs/"`.
    pub fn describe(self, prefix: Option<&str>) -> String {
        let keys = prefix.map_or("a key".to_owned(), |prefix| format!("{prefix:?}"));
        match self {
            Activity::Registered => format!("hold {keys} with a lease"),
            Activity::Renewing => "renew a lease".to_owned(),
            Activity::Watching => format!("watch {keys}"),
            Activity::Calling => "access keys".to_owned(),
            Activity::Writing => "write keys".to_owned(),
        }
    }
}

/// A program that a sidecar has executed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptCommand {
    /// Its command line, without passwords.
    pub line: String,
    /// Whether the program has exited with a code other than 0.
    pub has_failed: bool,
    /// The line of its output that best says why it failed.
    pub error: String,
    /// The program's disk operations, each with the `count=` at which `kill-at` would hit it.
    pub operations: Vec<(u64, DiskOperation)>,
}

/// A kind of disk operation. The variants are ordered by how likely a crash after them is to do
/// harm, the likeliest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs)]
pub enum DiskOperation {
    Rename,
    Removal,
    Sync,
    Write,
}

/// An operation that the sandbox has refused to an application's process, although Linux would have
/// allowed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refused {
    /// When the process first asked for it.
    pub at: Time,
    /// What the sandbox cannot do: `open a raw socket`.
    pub what: String,
    /// The line of its output that best says how the process ended, once it has.
    pub last_words: Option<String>,
}

/// A claim, and the interval in which it was printed. In a simulation the interval is an instant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimedClaim {
    /// The claim was not printed before this time.
    pub earliest: Time,
    /// The claim had been printed by this time.
    pub latest: Time,
    /// What was claimed.
    pub claim: Claim,
}

/// A statement that an application prints for the checkers, as one line of its output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Claim {
    /// The application declares or evaluates an assertion.
    Assertion(Box<Assertion>),
    /// The application has acquired an exclusive resource, such as a lock.
    Acquire(Holding),
    /// The application has released the resource.
    Release(Holding),
    /// The application is a Kubernetes API server, and has received or answered a request.
    Request(crate::kubernetes::ApiRequest),
}

/// Something exclusive, such as a lock or the leadership, and who holds it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Holding {
    /// What is held.
    pub name: String,
    /// Distinguishes the holders within one process; may be empty.
    #[serde(default)]
    pub holder: String,
}

/// An assertion, in the terms of Antithesis' SDKs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assertion {
    /// The kind of assertion.
    pub kind: AssertionKind,
    /// Its name.
    pub message: String,
    /// The value of the condition; `None` if the assertion is only declared, and not evaluated.
    pub holds: Option<bool>,
    /// `file:line`; may be empty.
    pub location: String,
    /// The details, as JSON text; may be empty.
    pub details: String,
}

/// What an assertion asserts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AssertionKind {
    /// Its condition holds whenever it is reached, and some run reaches it.
    Always,
    /// Its condition holds whenever it is reached.
    AlwaysOrUnreachable,
    /// Its condition holds in some run.
    Sometimes,
    /// Some run reaches it.
    Reachable,
    /// No run reaches it.
    Unreachable,
}

impl Assertion {
    /// Whether this evaluation violates it.
    pub fn is_violated(&self) -> bool {
        match self.kind {
            AssertionKind::Always | AssertionKind::AlwaysOrUnreachable => self.holds == Some(false),
            AssertionKind::Unreachable => self.holds.is_some(),
            AssertionKind::Sometimes | AssertionKind::Reachable => false,
        }
    }

    /// Explains that this evaluation has violated it in the named application.
    pub fn violation(&self, app: &str) -> String {
        let how = if self.kind == AssertionKind::Unreachable { "is reached" } else { "fails" };
        let mut text = format!("\"{}\" {how} in {app}", self.message);
        for (joint, part) in [(" at ", &self.location), (", with ", &self.details)] {
            if !part.is_empty() {
                text.extend([joint, part]);
            }
        }
        text
    }

    /// For an assertion that some run must reach or satisfy, whether this evaluation does. `None`
    /// for other kinds.
    fn is_reached(&self) -> Option<bool> {
        match self.kind {
            AssertionKind::Sometimes => Some(self.holds == Some(true)),
            AssertionKind::Always | AssertionKind::Reachable => Some(self.holds.is_some()),
            AssertionKind::AlwaysOrUnreachable | AssertionKind::Unreachable => None,
        }
    }
}

/// An interval in which an application definitely held an exclusive resource.
#[derive(Clone, Copy, Debug)]
pub struct Tenure<'a> {
    /// The time by which the application had acquired the resource.
    pub from: Time,
    /// The end. It precedes `from` if the timestamps are too inexact to prove any interval.
    pub until: Time,
    /// The application.
    pub app: &'a App,
    /// The resource, and its holder within the application.
    pub holding: &'a Holding,
}

impl App {
    /// The intervals in which the application held resources. One that is still open lasts until
    /// `ended`, the end of the run. A release without an earlier acquisition ends no interval.
    pub fn tenures(&self, ended: Time) -> Vec<Tenure<'_>> {
        let mut all = Vec::new();
        let mut open = BTreeMap::new();
        let app = self;
        for claimed in &self.claims {
            match &claimed.claim {
                Claim::Acquire(holding) => {
                    // Acquiring a resource again does not begin a new tenure.
                    open.entry(holding).or_insert(claimed.latest);
                }
                Claim::Release(holding) => {
                    if let Some(from) = open.remove(holding) {
                        all.push(Tenure { from, until: claimed.earliest, app, holding });
                    }
                }
                Claim::Assertion(_) | Claim::Request(_) => {}
            }
        }
        for (holding, from) in open {
            all.push(Tenure { from, until: ended, app, holding });
        }
        all
    }

    /// Its assertions, in order.
    pub fn assertions(&self) -> impl Iterator<Item = (Time, &Assertion)> {
        self.claims.iter().filter_map(|timed| match &timed.claim {
            Claim::Assertion(assertion) => Some((timed.latest, &**assertion)),
            _ => None,
        })
    }
}

impl History {
    /// The application that a client stands for, if any.
    pub fn app_of(&self, client: ClientId) -> Option<&App> {
        // From `first_caller` on, each application has one client, in the order of `apps`.
        match self.first_caller.and_then(|first| client.0.checked_sub(first.0)) {
            Some(index) => self.apps.get(index as usize),
            None => self.apps.iter().find(|app| app.clients.contains(&client)),
        }
    }

    /// The application on a host, which then runs no member.
    pub fn app_on(&self, host: MemberIndex) -> Option<&App> {
        self.apps.iter().find(|app| app.host == Some(host))
    }

    /// Whether the application on this host finished by itself at this time, which is not a fault.
    pub fn is_app_done(&self, host: MemberIndex, at: Time) -> bool {
        // The first kubectl fails, because it creates the kinds of its own objects.
        let is_done =
            |app: &App, exit: &ProcessExit| exit.code == 0 || (app.is_helper && exit.expected);
        let mut exits = self.own_exits().filter(|exit| (exit.member, exit.at) == (host, at));
        self.app_on(host).is_some_and(|app| exits.any(|exit| is_done(app, exit)))
    }

    /// An application's name.
    pub fn app_name(&self, app: &App) -> &str {
        app.host.map_or("the application", |host| &self.members[host].0)
    }

    /// An application's name, and the line that declares it. A derived scenario has no lines.
    pub fn app_and_line(&self, app: &App) -> String {
        match (self.app_name(app), app.line) {
            (name, 0) => name.to_owned(),
            (name, line) => format!("{name} (line {line})"),
        }
    }

    /// A client's number, after the name of the application that it stands for: `a1/3`.
    pub fn client_name(&self, client: ClientId) -> String {
        let Some(app) = self.app_of(client) else { return client.0.to_string() };
        let name = app.host.map_or("app", |host| &self.members[host].0);
        format!("{name}/{}", client.0)
    }

    /// An application's calls to the members, in the order of their invocations.
    pub fn calls_of<'a>(
        &'a self,
        app: &'a App,
    ) -> impl DoubleEndedIterator<Item = &'a Operation> + Clone {
        self.operations.iter().filter(|operation| app.clients.contains(&operation.client))
    }

    /// The TTL of the last lease that an application was granted or has renewed, up to `at`.
    pub fn ttl_of(&self, app: &App, at: Time) -> Option<Duration> {
        self.calls_of(app)
            .rev()
            .filter(|operation| operation.completed <= at)
            .find_map(Operation::renewal)
            .map(|(_, ttl)| ttl)
    }

    /// Finds an application that has tested nothing: it got no response from etcd, and either it is
    /// connected with no other application, or none got a response. A sidecar that ran commands
    /// does not count, since it may work on files alone. Nor does one that an expectation names.
    pub fn unconnected_app(&self) -> Option<&App> {
        let is_etcd_used = self.apps.iter().any(|app| self.uses_etcd(app));
        let mut apps = self.apps.iter().filter(|app| !app.has_expectation && !app.is_helper);
        apps.find(|app| !(self.uses_etcd(app) || (is_etcd_used && self.is_linked(app))))
    }

    /// Whether an application has received or served a response or a watch message. It is presumed
    /// to have done so if some of its calls could not be read, or if it has run commands.
    fn uses_etcd(&self, app: &App) -> bool {
        let is_own = |operation: &Operation| {
            self.app_of(operation.client).is_some_and(|owner| owner.host == app.host)
                || Some(operation.member) == app.host
        };
        let answered = self.operations.iter().filter(|operation| operation.has_succeeded());
        let watches = self.watched.iter().map(|watched| self.operation(watched.op));
        app.unread.is_some() || !app.commands.is_empty() || answered.chain(watches).any(is_own)
    }

    /// Whether an application calls another one, or is called by one.
    fn is_linked(&self, app: &App) -> bool {
        // A connection to the API server proves nothing, since it may refuse every request.
        let api_server = self.api_server().and_then(|server| server.host);
        if api_server.is_some_and(|host| app.callees.contains(&host)) {
            return self.api_requests_of(app).any(|(_, request)| request.has_succeeded());
        }
        let mut callees = self.apps.iter().flat_map(|other| &other.callees);
        !app.callees.is_empty() || callees.any(|callee| Some(*callee) == app.host)
    }

    /// The operations of the harness's own clients, whose deadlines, links and logins are known.
    pub fn own_operations(&self) -> impl Iterator<Item = &Operation> + Clone {
        self.operations.iter().filter(|operation| self.app_of(operation.client).is_none())
    }

    /// The applications' coverage goals: each assertion that some run must satisfy, by message, and
    /// whether this run has satisfied it.
    pub fn app_goals(&self) -> BTreeMap<&str, bool> {
        let mut by_kind = BTreeMap::new();
        let mut goals = BTreeMap::new();
        for (_, assertion) in self.apps.iter().flat_map(App::assertions) {
            if let Some(is_reached) = assertion.is_reached() {
                *by_kind.entry((&*assertion.message, assertion.kind)).or_insert(false) |=
                    is_reached;
            }
        }
        // Assertions of different kinds can share a message, and must then all be satisfied.
        for ((message, _), is_reached) in by_kind {
            *goals.entry(message).or_insert(true) &= is_reached;
        }
        goals
    }
}
