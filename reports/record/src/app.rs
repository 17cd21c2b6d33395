//! Applications: users' programs that are clients of the cluster.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{ClientId, History, MemberIndex, Operation};

/// An application whose calls are in the history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct App {
    /// Its host, which is listed among `History::members`; `None` for programs outside the run.
    pub host: Option<MemberIndex>,
    /// The clients that stand for it: as many as it has had calls under way at once.
    pub clients: BTreeSet<ClientId>,
    /// Why some of its calls are not in the history, if some are not: `it uses TLS`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unread: Option<String>,
}

impl History {
    /// The application that a client stands for, if any.
    pub fn app_of(&self, client: ClientId) -> Option<&App> {
        self.apps.iter().find(|app| app.clients.contains(&client))
    }

    /// An application's name.
    pub fn app_name(&self, app: &App) -> &str {
        app.host.map_or("the application", |host| &self.members[host.0].0)
    }

    /// The operations of the harness's own clients, whose deadlines, links and logins are known.
    pub fn own_operations(&self) -> impl Iterator<Item = &Operation> {
        self.operations.iter().filter(|it| self.app_of(it.client).is_none())
    }
}
