//! Rebuilds an informer's cache from the pages of a list, then event by event. A key's version
//! counts its changes, so a gap in versions reveals a missed event regardless of the writer.

use std::collections::BTreeMap;

use detsim_record::{Blob, Event, KeyValue, Operation, Range, Rule, WatchMessage};

use crate::check::support::describe;

/// A violation found in a page or a watch message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CacheViolation {
    pub rule: Rule,
    pub text: String,
}

fn mismatch<T>(rule: Rule, text: String) -> Result<T, CacheViolation> {
    Err(CacheViolation { rule, text })
}

/// The keys of an informer: `key` and `range_end`.
pub(super) type Keys = (Blob, Blob);

/// A paginated list in progress.
#[derive(Clone, Debug)]
pub(super) struct Listing<'a> {
    pub keys: Keys,
    pub revision: i64,
    pub content: BTreeMap<Blob, KeyValue>,
    pub is_complete: bool,
    pub is_serializable: bool,
    /// The operation of the last page.
    pub operation: &'a Operation,
}

impl<'a> Listing<'a> {
    /// Starts a list if the range is a first page.
    pub fn begin(range: &Range, revision: i64, operation: &'a Operation) -> Option<Listing<'a>> {
        let plain = Range {
            key: range.key.clone(),
            range_end: range.range_end.clone(),
            limit: range.limit,
            serializable: range.serializable,
            ..Range::default()
        };
        (plain == *range && !range.range_end.is_empty()).then(|| Listing {
            keys: (range.key.clone(), range.range_end.clone()),
            revision,
            content: BTreeMap::new(),
            is_complete: false,
            is_serializable: range.serializable,
            operation,
        })
    }

    /// Whether the range asks for the next page.
    pub fn is_continued_by(&self, range: &Range) -> bool {
        let last = self.content.keys().next_back();
        let next = last.map(|last| Blob([last.0.as_ref(), b"\0"].concat().into()));
        !self.is_complete
            && range.revision == self.revision
            && range.range_end == self.keys.1
            && next.as_ref() == Some(&range.key)
    }

    /// Adds a page.
    pub(crate) fn add(
        &mut self,
        kvs: &[KeyValue],
        more: bool,
        operation: &'a Operation,
    ) -> Result<(), CacheViolation> {
        self.operation = operation;
        self.is_complete = !more;
        for kv in kvs {
            if kv.mod_revision > self.revision {
                let text = format!(
                    "a page of the list at revision {} holds {}",
                    self.revision,
                    describe::key_value(kv)
                );
                return mismatch(Rule::PageFromFuture, text);
            }
            if self.content.keys().next_back().is_some_and(|last| *last >= kv.key) {
                let text = format!("the pages of a list are out of key order at {:?}", kv.key);
                return mismatch(Rule::PagesOutOfOrder, text);
            }
            self.content.insert(kv.key.clone(), kv.clone());
        }
        Ok(())
    }
}

/// An informer's cache.
#[derive(Clone, Debug)]
pub(super) struct Cache<'a> {
    pub keys: Keys,
    pub content: BTreeMap<Blob, KeyValue>,
    /// The cache is complete up to this revision.
    pub known: i64,
    /// The number of events applied.
    pub events: usize,
    /// The list page or watch that last fed the cache.
    pub operation: &'a Operation,
}

impl<'a> Cache<'a> {
    /// Builds a cache from a complete list.
    pub fn of(listing: Listing<'a>) -> Cache<'a> {
        Cache {
            keys: listing.keys,
            content: listing.content,
            known: listing.revision,
            events: 0,
            operation: listing.operation,
        }
    }

    /// Applies a watch message.
    pub(crate) fn receive(&mut self, message: &WatchMessage) -> Result<(), CacheViolation> {
        let mut newest = self.known;
        for event in &message.events {
            let revision = event.kv.mod_revision;
            if revision <= self.known || revision < newest {
                let text = format!(
                    "it received the event of {:?} at revision {revision} when its cache was \
                     already at {newest}",
                    event.kv.key
                );
                return mismatch(Rule::CacheWentBack, text);
            }
            newest = revision;
            self.apply(event)?;
        }
        // The rest of a revision may be in the next fragment.
        self.known = if message.fragment { self.known.max(newest - 1) } else { newest };
        if message.progress {
            if message.revision < self.known {
                let text = format!(
                    "it received a progress notification for revision {} when its cache was \
                     already at {}",
                    message.revision, self.known
                );
                return mismatch(Rule::CacheWentBack, text);
            }
            self.known = message.revision;
        }
        Ok(())
    }

    fn apply(&mut self, event: &Event) -> Result<(), CacheViolation> {
        self.events += 1;
        let kv = &event.kv;
        let cached = self.content.get(&kv.key);
        let show = |cached: Option<&KeyValue>| {
            cached.map_or_else(|| "nothing".to_owned(), describe::key_value)
        };
        let fits = match cached {
            None => !event.is_delete && kv.version == 1,
            Some(_) if event.is_delete => true,
            Some(cached) => {
                kv.version == cached.version + 1 && kv.create_revision == cached.create_revision
            }
        };
        if !fits {
            let what = if event.is_delete { "the delete of " } else { "" };
            let text = format!(
                "it received {what}{} at revision {} while its cache held {}",
                describe::key_value(kv),
                kv.mod_revision,
                show(cached)
            );
            return mismatch(Rule::MissedEvent, text);
        }
        if event.prev_kv.is_some() && event.prev_kv.as_ref() != cached {
            let text = format!(
                "an event reports {} as the previous value while the cache held {}",
                show(event.prev_kv.as_ref()),
                show(cached)
            );
            return mismatch(Rule::WrongPrevious, text);
        }
        if event.is_delete {
            self.content.remove(&kv.key);
        } else {
            self.content.insert(kv.key.clone(), kv.clone());
        }
        Ok(())
    }
}
