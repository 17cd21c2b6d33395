//! The difficult situations into which faults can put an application. A sweep reports which of them
//! it has covered.

use serde::{Deserialize, Serialize};

macro_rules! situations {
    ($(#[doc = $meaning:literal] $name:ident,)*) => {
        /// Something that happened to a running application, as the history shows.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Situation { $(#[doc = $meaning] $name,)* }

        impl Situation {
            /// All situations.
            pub const ALL: &'static [Situation] = &[$(Situation::$name,)*];

            /// What happened, as a noun with its article.
            pub const fn meaning(self) -> &'static str {
                match self { $(Situation::$name => $meaning.trim_ascii(),)* }
            }
        }
    };
}

// Reports print these doc comments: each is the text of `Situation::meaning`.
situations! {
    /// any fault
    AnyFault,
    /// a lost answer to a committed write
    LostAnswer,
    /// a partition shorter than its TTL
    ShortPartition,
    /// a partition longer than its TTL
    LongPartition,
    /// a pause shorter than its TTL
    ShortPause,
    /// a pause longer than its TTL
    LongPause,
    /// a broken watch
    BrokenWatch,
    /// a compaction past its watch
    CompactedWatch,
    /// a member without a leader
    LeaderlessMember,
    /// a stale member
    StaleMember,
    /// a silent connection
    SilentConnection,
    /// an expired token
    ExpiredToken,
    /// a restart of its member
    MemberRestart,
    /// its own restart
    OwnRestart,
    /// a restored cluster
    Restore,
    /// a late response
    LateResponse,
    /// a failed request
    FailedRequest,
    /// a kill right after a write
    KillAfterWrite,
    /// a cache that lags
    LaggingCache,
    /// an API server whose cache is behind
    StaleApiServer,
}

impl Situation {
    /// Whether only a Kubernetes controller can meet it.
    pub const fn is_of_controllers(self) -> bool {
        use Situation::{
            FailedRequest, KillAfterWrite, LaggingCache, LateResponse, StaleApiServer,
        };
        matches!(
            self,
            LateResponse | FailedRequest | KillAfterWrite | LaggingCache | StaleApiServer
        )
    }
}
