//! Reads of the `mixed` workload: keys and ranges, with every option, at current or past revisions.

use detsim_kernel::seed::Draw;
use detsim_record::{Range, SortOrder, SortTarget};

use super::draft::Draft;

const ORDERS: [SortOrder; 3] = [SortOrder::None, SortOrder::Ascend, SortOrder::Descend];
const TARGETS: [SortTarget; 5] =
    [SortTarget::Key, SortTarget::Version, SortTarget::Create, SortTarget::Mod, SortTarget::Value];

impl Draft<'_> {
    /// A read of one key. Occasionally it has options that make little sense for a single key.
    pub fn get(&mut self) -> Range {
        let mut range = Range::get(self.pool.key(self.stream));
        if self.stream.one_in(16) {
            self.add_options(&mut range);
        }
        range
    }

    /// A read of a random range, with random options.
    pub fn list(&mut self) -> Range {
        let (key, range_end) = self.pool.span(self.stream);
        let mut range = Range { key, range_end, ..Range::default() };
        self.add_options(&mut range);
        range
    }

    /// A read of a key or a range at a past revision.
    pub fn historic(&mut self) -> Range {
        let mut range = if self.stream.one_in(2) { self.get() } else { self.list() };
        range.revision = self.observed.revision_to_read(self.stream);
        range.serializable = self.stream.one_in(3);
        range
    }

    /// A read within a transaction.
    pub fn inner_range(&mut self) -> Range {
        let mut range = if self.stream.one_in(2) { self.get() } else { self.list() };
        if self.stream.one_in(8) {
            range.revision = self.observed.revision_to_read(self.stream);
        }
        range
    }

    fn add_options(&mut self, range: &mut Range) {
        if self.stream.one_in(3) {
            range.limit = match self.stream.below(12) {
                0 => -1,
                _ => 1 + self.stream.below(self.pool.size() + 1) as i64,
            };
        }
        if self.stream.one_in(3) {
            range.sort_order = *self.stream.pick(&ORDERS);
            range.sort_target = *self.stream.pick(&TARGETS);
        }
        range.keys_only = self.stream.one_in(6);
        range.count_only = self.stream.one_in(10);
        if self.stream.one_in(5) {
            let bound = self.observed.recent_revision(self.stream);
            let bounded = match self.stream.below(4) {
                0 => &mut range.min_mod_revision,
                1 => &mut range.max_mod_revision,
                2 => &mut range.min_create_revision,
                _ => &mut range.max_create_revision,
            };
            *bounded = bound;
            if self.stream.one_in(4) {
                range.min_mod_revision = self.observed.recent_revision(self.stream);
                range.max_mod_revision = self.observed.newest;
            }
        }
    }
}
