//! Definite refusals: the errors determined by the request and the state, with etcd's texts and
//! codes. Errors caused by the cluster's condition (no leader, timeouts, quotas) are not refusals.

/// The error of a leader that cannot confirm its leadership when it is to renew a lease.
pub const NOT_PRIMARY: &str = "not a primary lessor";

/// The text with which a history records an error whose gRPC status code is unexpected.
pub fn with_code(code: &str, text: &str) -> String {
    format!("rpc error: code = {code} desc = {text}")
}

/// Defines `Refusal` from a table. Each row has a variant, its gRPC status code and its text.
macro_rules! refusals {
    ($($(#[$doc:meta])* $name:ident $code:ident $text:literal;)*) => {
        /// An error that the request and the state of the store determine.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Refusal { $($(#[$doc])* $name,)* }

        impl Refusal {
            /// The text that a client sees.
            pub const fn text(self) -> &'static str {
                match self { $(Refusal::$name => $text,)* }
            }

            /// The name of the gRPC status code that etcd returns with this error.
            pub const fn code(self) -> &'static str {
                match self { $(Refusal::$name => stringify!($code),)* }
            }

            /// The refusal with this text.
            pub fn from_text(text: &str) -> Option<Refusal> {
                match text {
                    $($text => Some(Refusal::$name),)*
                    _ => None,
                }
            }
        }
    };
}

refusals! {
    /// A request or an operation of a transaction has an empty key.
    EmptyKey InvalidArgument "etcdserver: key is not provided";
    /// `ignore_value` or `ignore_lease` on a key that does not exist.
    KeyNotFound InvalidArgument "etcdserver: key not found";
    /// `ignore_value` together with a value.
    ValueProvided InvalidArgument "etcdserver: value is provided";
    /// `ignore_lease` together with a lease.
    LeaseProvided InvalidArgument "etcdserver: lease is provided";
    /// A transaction is too long.
    TooManyOps InvalidArgument "etcdserver: too many operations in txn request";
    /// A transaction may change a key twice.
    DuplicateKey InvalidArgument "etcdserver: duplicate key given in txn request";
    /// A revision below the compact revision, or a compaction at or below it.
    Compacted OutOfRange "etcdserver: mvcc: required revision has been compacted";
    /// A revision above the newest.
    FutureRevision OutOfRange "etcdserver: mvcc: required revision is a future revision";
    /// The lease does not exist.
    LeaseNotFound NotFound "etcdserver: requested lease not found";
    /// A lease with this id exists.
    LeaseExists FailedPrecondition "etcdserver: lease already exists";
    /// A TTL above 9,000,000,000 s.
    LeaseTtlTooLarge OutOfRange "etcdserver: too large lease TTL";
}

impl Refusal {
    /// The text with which a history records this refusal if it came with the status `code`. `None`
    /// if that is the expected code. The format is that of gRPC's Go library.
    pub fn miscoded(self, code: &str) -> Option<String> {
        (code != self.code()).then(|| with_code(code, self.text()))
    }

    /// Parses a text of [`Refusal::miscoded`] into the refusal and the status code that it came
    /// with.
    pub fn from_miscoded(text: &str) -> Option<(Refusal, &str)> {
        let (code, text) = text.strip_prefix("rpc error: code = ")?.split_once(" desc = ")?;
        let refusal = Refusal::from_text(text)?;
        (refusal.code() != code).then_some((refusal, code))
    }

    /// Whether the refusal depends only on the request, not on the state.
    pub const fn is_static(self) -> bool {
        matches!(
            self,
            Refusal::EmptyKey
                | Refusal::ValueProvided
                | Refusal::LeaseProvided
                | Refusal::TooManyOps
                | Refusal::DuplicateKey
                | Refusal::LeaseTtlTooLarge
        )
    }
}
