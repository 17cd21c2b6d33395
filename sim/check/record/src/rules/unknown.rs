//! The reasons for which the checkers may be unable to tell whether a response is right. Each makes
//! a run undecided, unless the user accepts it by name.

macro_rules! causes {
    ($($(#[doc = $meaning:literal])+ $cause:ident $name:literal;)*) => {
        /// Why some answers of a run are neither known to be right nor known to be wrong.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Unknown { $($(#[doc = $meaning])+ $cause,)* }

        impl Unknown {
            /// All causes.
            pub const ALL: &'static [Unknown] = &[$(Unknown::$cause,)*];

            /// Its name in reports and in `option accept=`.
            pub const fn name(self) -> &'static str {
                match self { $(Unknown::$cause => $name,)* }
            }

            /// What it means, in whole sentences.
            pub const fn meaning(self) -> &'static str {
                match self { $(Unknown::$cause => concat!($($meaning),+).trim_ascii(),)* }
            }
        }
    };
}

causes! {
    /// An application's connection to a member cannot be decoded, for example because it uses TLS.
    /// Other clients' responses are checked only until that application may have written something.
    UndecodedCalls "undecoded-calls";
    /// A member's response or an entry of the Raft log cannot be decoded. Responses are checked
    /// only until such an entry.
    UndecodedData "undecoded-data";
    /// A cluster was restored from a snapshot whose content is not in the record.
    Snapshot "unknown-snapshot";
    /// The users and roles come from an imported snapshot, or too many changes to them have unknown
    /// outcomes.
    Users "unknown-users";
    /// Members that the checkers treat as one cluster have founded several clusters, each with its
    /// own leases.
    SeveralClusters "several-clusters";
    /// A proxy answered after its cluster's data had been replaced, perhaps from its cache.
    ReplacedUpstream "replaced-upstream";
    /// The record has no Raft log, and the search for a linearization reached its limit of steps.
    SearchLimit "search-limit";
    /// With `--endpoints`, detsim cannot tell which revisions its own writes have created.
    RevisionGap "revision-gap";
    /// With `--endpoints`, a workload got no response, or its watches got no event.
    NoAnswers "no-answers";
    /// A server has served with a flag or a configuration file that detsim cannot read, so its
    /// limits and timeouts are not known.
    UnreadSetting "unread-setting";
}
