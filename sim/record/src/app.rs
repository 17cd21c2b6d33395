//! Applications: users' programs that are clients of the cluster, and their claims.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{ClientId, History, MemberIndex, Operation, ProcessExit, Time};

/// An application whose calls are in the history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct App {
    /// Its host, which is listed among `History::members`; `None` for programs outside the run.
    pub host: Option<MemberIndex>,
    /// The line of the script that declares it; 0 for none.
    pub line: u32,
    /// The clients that stand for it: as many as it has had calls under way at once.
    pub clients: BTreeSet<ClientId>,
    /// Why some of its calls are not in the history, if some are not: `it uses TLS`.
    pub unread: Option<String>,
    /// What it has claimed, in order.
    pub claims: Vec<TimedClaim>,
}

/// A claim, and the interval in which it was written. That is one instant in a simulation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct TimedClaim {
    pub earliest: Time,
    pub latest: Time,
    pub claim: Claim,
}

/// What an application says of itself, in a line of its output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Claim {
    /// It has an assertion, or has evaluated one.
    Assertion(Box<Assertion>),
    /// It holds something from now on that nobody else may hold.
    Acquire(Holding),
    /// It no longer holds that.
    Release(Holding),
}

/// Something exclusive, such as a lock or the leadership, and who holds it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Holding {
    /// What is held.
    pub name: String,
    /// Tells the holders within one process apart; may be empty.
    #[serde(default)]
    pub holder: String,
}

/// An assertion, in the terms of Antithesis' SDKs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assertion {
    /// What it asserts.
    pub kind: AssertionKind,
    /// Its name.
    pub message: String,
    /// Its condition; `None` if it is only declared.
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

    /// If it asks something of some run, whether this evaluation provides that.
    fn is_reached(&self) -> Option<bool> {
        match self.kind {
            AssertionKind::Sometimes => Some(self.holds == Some(true)),
            AssertionKind::Always | AssertionKind::Reachable => Some(self.holds.is_some()),
            AssertionKind::AlwaysOrUnreachable | AssertionKind::Unreachable => None,
        }
    }
}

/// An interval in which an application has certainly held something.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)]
pub struct Tenure<'a> {
    pub from: Time,
    /// Before `from`, if no instant is certain.
    pub until: Time,
    pub app: &'a App,
    pub holding: &'a Holding,
}

impl App {
    /// What it has held, in a run that ends at this time.
    pub fn tenures(&self, ended: Time) -> Vec<Tenure<'_>> {
        let (mut all, mut open, app) = (Vec::new(), BTreeMap::new(), self);
        for it in &self.claims {
            match &it.claim {
                Claim::Acquire(holding) => _ = open.entry(holding).or_insert(it.latest),
                Claim::Release(holding) => {
                    let tenure = |from| Tenure { from, until: it.earliest, app, holding };
                    all.extend(open.remove(holding).map(tenure));
                }
                Claim::Assertion(_) => {}
            }
        }
        all.extend(open.into_iter().map(|(holding, from)| Tenure {
            from,
            until: ended,
            app,
            holding,
        }));
        all
    }

    /// Its assertions, in order.
    pub fn assertions(&self) -> impl Iterator<Item = (Time, &Assertion)> {
        self.claims.iter().filter_map(|it| match &it.claim {
            Claim::Assertion(assertion) => Some((it.latest, &**assertion)),
            Claim::Acquire(_) | Claim::Release(_) => None,
        })
    }
}

impl History {
    /// The application that a client stands for, if any.
    pub fn app_of(&self, client: ClientId) -> Option<&App> {
        self.apps.iter().find(|app| app.clients.contains(&client))
    }

    /// The application on a host, which then runs no member.
    pub fn app_on(&self, host: MemberIndex) -> Option<&App> {
        self.apps.iter().find(|app| app.host == Some(host))
    }

    /// Whether an application has come to its own end on this host at this time, which is no fault.
    pub fn is_app_done(&self, host: MemberIndex, at: Time) -> bool {
        let is_success = |it: &ProcessExit| (it.member, it.at, it.code) == (host, at, 0);
        self.app_on(host).is_some() && self.exits.iter().any(is_success)
    }

    /// An application's name.
    pub fn app_name(&self, app: &App) -> &str {
        app.host.map_or("the application", |host| &self.members[host.0].0)
    }

    /// A client's number, after the name of the application that it stands for: `a1/3`.
    pub fn client_name(&self, client: ClientId) -> String {
        match self.app_of(client).map(|app| app.host) {
            None => client.0.to_string(),
            Some(None) => format!("app/{}", client.0),
            Some(Some(host)) => format!("{}/{}", self.members[host.0].0, client.0),
        }
    }

    /// The operations of the harness's own clients, whose deadlines, links and logins are known.
    pub fn own_operations(&self) -> impl Iterator<Item = &Operation> + Clone {
        self.operations.iter().filter(|it| self.app_of(it.client).is_none())
    }

    /// The assertions that some run must satisfy, by message, and whether this run has.
    pub fn app_goals(&self) -> BTreeMap<&str, bool> {
        let mut goals = BTreeMap::new();
        for (_, assertion) in self.apps.iter().flat_map(App::assertions) {
            if let Some(is_reached) = assertion.is_reached() {
                *goals.entry(&*assertion.message).or_default() |= is_reached;
            }
        }
        goals
    }
}
