//! Collects which key changed at which revision of a server.

use std::collections::BTreeMap;
use std::fmt;

use detsim_record::{Blob, words};

use super::proxy::Upstream;
use detsim_spec::model::Span;

/// What a revision did to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change<'a> {
    /// A put, with its value unless that was left out.
    Put(Option<&'a Blob>),
    Delete,
}

impl<'a> Change<'a> {
    pub fn of(is_delete: bool, value: &'a Blob) -> Change<'a> {
        if is_delete { Change::Delete } else { Change::Put(Some(value)) }
    }
}

impl fmt::Display for Change<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Put(Some(it)) => write!(f, "set to {}", words::cut(&format!("{it:?}"), 40)),
            Change::Put(None) => write!(f, "set"),
            Change::Delete => write!(f, "deleted"),
        }
    }
}

/// The changes of one key, by revision.
pub(super) type OfKey<'a> = BTreeMap<i64, Change<'a>>;

pub(super) struct Changes<'a> {
    pub upstream: Option<Upstream<'a>>,
    by_key: BTreeMap<Blob, OfKey<'a>>,
}

impl<'a> Changes<'a> {
    pub fn new(upstream: Option<Upstream<'a>>) -> Changes<'a> {
        let mut by_key: BTreeMap<Blob, OfKey<'a>> = BTreeMap::new();
        if let Some(Upstream { timeline, namespace }) = upstream {
            for change in timeline.model.changes() {
                if let Some(key) = change.kv.key.0.strip_prefix(namespace)
                    && !timeline.is_uncertain(change.kv.mod_revision)
                {
                    let of_key = by_key.entry(Blob(key.into())).or_default();
                    of_key.insert(
                        change.kv.mod_revision,
                        Change::of(change.is_delete, &change.kv.value),
                    );
                }
            }
        }
        Changes { upstream, by_key }
    }

    /// Whether all changes up to a revision are known.
    pub fn is_complete(&self, revision: i64) -> bool {
        self.upstream.as_ref().is_some_and(|it| it.timeline.is_certain_at(revision))
    }

    /// Adds a change that a client was shown, or says what contradicts it.
    pub fn learn(&mut self, key: &Blob, revision: i64, change: Change<'a>) -> Result<(), String> {
        let is_known = self.upstream.as_ref().is_some_and(|it| !it.timeline.is_uncertain(revision));
        let of_key = self.by_key.entry(key.clone()).or_default();
        let instead = match (of_key.get(&revision), change) {
            (None, _) if is_known => "the cluster has no such change".to_owned(),
            // kine gives no revision for the key in which Kubernetes notes its compactions.
            (None, _) if revision == 0 => return Ok(()),
            (None, _) | (Some(Change::Put(None)), Change::Put(_)) => {
                of_key.insert(revision, change);
                return Ok(());
            }
            (Some(Change::Put(_)), Change::Put(None)) => return Ok(()),
            (Some(known), _) if *known == change => return Ok(()),
            (Some(known), _) => format!("at that revision it was {known}"),
        };
        Err(format!("shows {key:?} {change} at revision {revision}, but {instead}"))
    }

    pub fn of_key(&self, key: &Blob) -> Option<&OfKey<'a>> {
        self.by_key.get(key)
    }

    pub fn within(&self, span: Span<'_>) -> impl Iterator<Item = (&Blob, &OfKey<'a>)> {
        span.bounds().map(|bounds| self.by_key.range::<Blob, _>(bounds)).into_iter().flatten()
    }
}
