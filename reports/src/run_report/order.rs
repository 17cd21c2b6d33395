//! Draws the end of the longest partial linearization of an imported history, as Porcupine does.
//! Each client has a row and each operation a box. A line joins the linearization points, and the
//! operation that cannot come next is red. Time is not to scale, so that each box fits its text.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};

use super::sections::{link, operation_table};
use crate::render::html::grouped;
use detsim_record::names::Names;
use detsim_record::words;
use detsim_record::{Body, ClientId, LongestOrder, OpId, Operation, RunRecord, Time};

/// The maximum numbers of operations drawn from the order, and of operations pending at its end.
const DRAWN_MAX: usize = 12;
const PENDING_MAX: usize = 4;
/// This many operations of the order are drawn even if the figure becomes too wide.
const DRAWN_MIN: usize = 2;
/// The maximum number of operations in the table.
const LISTED_MAX: usize = 200;
/// The maximum length of the text in a box.
const CHARS_MAX: usize = 44;

// The following sizes are in pixels.
const WIDTH_MAX: usize = 1_340;
/// The width of the column of client names.
const NAMES_WIDTH: usize = 84;
const CHARACTER_WIDTH: usize = 8;
/// The minimum distance between two events on the horizontal axis.
const GAP: usize = 11;
const BOX_HEIGHT: usize = 36;
const ROW_HEIGHT: usize = 52;
/// The margin above the first row.
const MARGIN: usize = 4;

/// Renders the section. It is empty unless the linearizability search recorded a partial order.
pub fn section(run: &RunRecord, names: &Names) -> Html {
    let Some(order) = run.source.as_ref().and_then(|source| source.order.as_ref()) else {
        return Html::default();
    };
    let count = order.placed.len();
    let mut figure = Figure::of(run, order, DRAWN_MAX);
    for drawn in (DRAWN_MIN..DRAWN_MAX).rev() {
        if figure.width <= WIDTH_MAX {
            break;
        }
        figure = Figure::of(run, order, drawn);
    }
    let listed = order.placed[count.saturating_sub(LISTED_MAX)..].iter().chain([&order.blocked]);
    html! {
        section.order {
            h2 { "The longest legal order" @if !order.is_proven { " that was found" } }
            p {
                @match count {
                    0 => "No operation can come first, so nothing explains ",
                    1 => "1 operation has a legal order. After it, nothing explains ",
                    _ => {
                        (grouped(count as u64)) " operations have a legal order. After them, "
                        "nothing explains "
                    }
                }
                code { (describe(run.history.operation(order.blocked))) }
                " (" (link(run, order.blocked)) ")."
            }
            div.scrolls { (figure.svg(run)) }
            p.hint {
                "The figure shows the end of that order. A box spans an operation from invocation \
                 to return, not to scale. Its "
                "dot is the linearization point. Dashed operations could not be linearized."
            }
            details.rules {
                summary {
                    @if count > LISTED_MAX { "The last " (LISTED_MAX) " steps" }
                    @else { "The order" }
                    " as a table"
                }
                (operation_table(run, listed.map(|op| run.history.operation(*op)), names))
            }
        }
    }
}

/// Describes a call and its result, truncated to fit into a box.
fn describe(operation: &Operation) -> String {
    let call = words::call(&operation.call);
    let text = match operation.body() {
        Some(Body::Foreign) => call,
        _ => format!("{} → {}", words::cut(&call, CHARS_MAX / 2), words::outcome(operation)),
    };
    words::cut(&text, CHARS_MAX)
}

/// An event on the horizontal axis. At equal times, invocations sort before returns, so that
/// operations which touch are drawn as overlapping.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Invocation,
    /// The linearization point of the drawn operation with this rank.
    Point(usize),
    Return,
}

/// An operation's box, in pixels.
#[derive(Clone, Copy, Default)]
struct Bar {
    left: usize,
    right: usize,
    row: usize,
    /// The position of the linearization point. A pending operation has none.
    point: Option<usize>,
}

/// The layout of the figure.
struct Figure {
    bars: BTreeMap<OpId, Bar>,
    /// The operations drawn from the end of the order, followed by the one that cannot be
    /// linearized.
    path: Vec<OpId>,
    /// The number of operations of the order that precede `path`.
    before: usize,
    /// The client of each row.
    rows: Vec<ClientId>,
    width: usize,
}

impl Figure {
    /// Lays out the last `drawn` operations of the order.
    fn of(run: &RunRecord, order: &LongestOrder, drawn: usize) -> Figure {
        let before = order.placed.len().saturating_sub(drawn);
        let path: Vec<OpId> =
            order.placed[before..].iter().copied().chain([order.blocked]).collect();
        let mut bars = BTreeMap::<OpId, Bar>::new();
        let mut x = NAMES_WIDTH;
        for (_, event, op) in events(run, order, before, &path) {
            let bar = bars.entry(op).or_default();
            x += GAP;
            match event {
                Event::Invocation => bar.left = x,
                Event::Point(_) => bar.point = Some(x),
                Event::Return => {
                    let texts = [describe(run.history.operation(op)), run.operation_name(op)];
                    let chars = texts.iter().map(|text| text.chars().count()).max().unwrap_or(0);
                    // The text has a margin of one character on each side.
                    x = x.max(bar.left + (chars + 2) * CHARACTER_WIDTH);
                    bar.right = x;
                }
            }
        }
        let rows = assign_rows(run, &mut bars);
        Figure { bars, path, before, rows, width: x + GAP }
    }

    /// The coordinates of the linearization point of an operation in `path`. The point lies on the
    /// lower edge of the operation's box.
    fn point(&self, op: OpId) -> (usize, usize) {
        let bar = self.bars[&op];
        (bar.point.expect("each operation on the path has a point"), top(bar.row) + BOX_HEIGHT)
    }

    fn svg(&self, run: &RunRecord) -> Html {
        let blocked = *self.path.last().expect("the path ends with the blocked operation");
        let class = |op: OpId, bar: &Bar| match bar.point {
            Some(_) if op == blocked => "blocked",
            Some(_) => "placed",
            None => "pending",
        };
        html! {
            svg width=(self.width) height=(top(self.rows.len())) role="img"
                aria-label="the end of the longest legal order of operations" {
                @for (row, client) in self.rows.iter().enumerate() {
                    // The offset puts the baseline below the middle of the box.
                    text.client x="0" y=(top(row) + BOX_HEIGHT / 2 + 4) {
                        "client " (run.history.client_name(*client))
                    }
                }
                @for (op, bar) in &self.bars {
                    rect class=(class(*op, bar)) x=(bar.left) y=(top(bar.row)) rx="4"
                        width=(bar.right - bar.left) height=(BOX_HEIGHT) {}
                }
                @for pair in self.path.windows(2) {
                    @let (x1, y1) = self.point(pair[0]);
                    @let (x2, y2) = self.point(pair[1]);
                    line class=(class(pair[1], &self.bars[&pair[1]]))
                        x1=(x1) y1=(y1) x2=(x2) y2=(y2) {}
                }
                @for (op, bar) in &self.bars {
                    @let x = bar.left + CHARACTER_WIDTH;
                    @let y = top(bar.row);
                    a class=(class(*op, bar)) href={ "#op-" (op.0) } data-op=(op.0) {
                        title { (words::call(&run.history.operation(*op).call)) }
                        // The offsets are the baselines of the box's two lines of text.
                        text.call x=(x) y=(y + 15) { (describe(run.history.operation(*op))) }
                        text x=(x) y=(y + 28) { (run.operation_name(*op)) }
                    }
                }
                @for (rank, op) in self.path.iter().enumerate() {
                    @let (x, y) = self.point(*op);
                    circle class=(class(*op, &self.bars[op])) cx=(x) cy=(y) r="4.5" {
                        title { "step " (self.before + rank + 1) }
                    }
                }
            }
        }
    }
}

/// The events of the operations in `path` and of the pending ones, in the order of the horizontal
/// axis. The first `before` operations of the order precede `path`.
fn events(
    run: &RunRecord,
    order: &LongestOrder,
    before: usize,
    path: &[OpId],
) -> Vec<(Time, Event, OpId)> {
    let mut events = Vec::new();
    let earlier = order.placed[..before].iter().map(|op| run.history.operation(*op).invoked);
    // A linearization point is drawn as early as possible: after the invocations of all operations
    // up to its own. It stays inside its box, even if that puts it before its predecessor.
    let mut at = earlier.max().unwrap_or_default();
    for (rank, op) in path.iter().enumerate() {
        let operation = run.history.operation(*op);
        at = at.max(operation.invoked);
        events.push((at.min(returned(operation)), Event::Point(rank), *op));
    }
    for op in path.iter().copied().chain(pending(run, order)) {
        let operation = run.history.operation(op);
        events.push((operation.invoked, Event::Invocation, op));
        events.push((returned(operation), Event::Return, op));
    }
    events.sort_unstable();
    events
}

/// The upper edge of the boxes in a row.
fn top(row: usize) -> usize {
    MARGIN + row * ROW_HEIGHT
}

/// The latest time at which an operation can take effect. There is no such limit if its outcome is
/// unknown.
fn returned(operation: &Operation) -> Time {
    if operation.is_indefinite() { Time::NEVER } else { operation.completed.max(operation.invoked) }
}

/// Up to [`PENDING_MAX`] successful operations that are concurrent with the blocked one, and are
/// not in the order either.
fn pending(run: &RunRecord, order: &LongestOrder) -> Vec<OpId> {
    let blocked = run.history.operation(order.blocked);
    let placed: BTreeSet<OpId> = order.placed.iter().copied().chain([blocked.id]).collect();
    let concurrent = run.history.operations.iter().filter(|operation| {
        operation.has_succeeded()
            && operation.invoked <= blocked.completed
            && operation.completed >= blocked.invoked
    });
    concurrent
        .map(|operation| operation.id)
        .filter(|op| !placed.contains(op))
        .take(PENDING_MAX)
        .collect()
}

/// Gives each client a row, and more if its operations overlap. Returns the client of each row.
fn assign_rows(run: &RunRecord, bars: &mut BTreeMap<OpId, Bar>) -> Vec<ClientId> {
    let mut sorted: Vec<_> =
        bars.iter_mut().map(|(op, bar)| (run.history.operation(*op).client, bar)).collect();
    sorted.sort_by_key(|(client, bar)| (*client, bar.left));
    // The client of each row, and the right edge of the row's last box.
    let mut rows: Vec<(ClientId, usize)> = Vec::new();
    for (client, bar) in sorted {
        let free = rows.iter().position(|(owner, end)| *owner == client && *end < bar.left);
        bar.row = free.unwrap_or(rows.len());
        match free {
            Some(row) => rows[row] = (client, bar.right),
            None => rows.push((client, bar.right)),
        }
    }
    rows.into_iter().map(|(client, _)| client).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::samples::RecordBuilder;

    #[test]
    fn points_advance_within_their_boxes_and_boxes_of_a_row_are_apart() {
        let mut history = RecordBuilder::new(1);
        // The long put takes effect after the short one, which was invoked later.
        let long = history.put(0, 10, "k", "long");
        let short = history.put(1, 20, "k", "short");
        history.wrote(short, 30, 2);
        let overlapping = history.get(0, 25, "k");
        history.read(overlapping, 90, 3, "k", Some(("never", 3)));
        history.wrote(long, 50, 3);
        let stale = history.get(1, 60, "k");
        history.read(stale, 70, 2, "k", Some(("short", 2)));
        let order = LongestOrder { placed: vec![short, long], blocked: stale, is_proven: true };
        let figure = Figure::of(&history.run, &order, DRAWN_MAX);
        let points: Vec<usize> = figure.path.iter().map(|op| figure.point(*op).0).collect();
        assert!(points.is_sorted() && points.len() == 3, "{points:?}");
        for (op, point) in figure.path.iter().zip(points) {
            assert!((figure.bars[op].left..figure.bars[op].right).contains(&point));
        }
        assert!(figure.bars[&long].right < figure.bars[&stale].left, "it had returned");
        assert_eq!(figure.bars[&overlapping].point, None);
        assert_eq!(figure.rows, [0, 0, 1].map(ClientId));
    }
}
