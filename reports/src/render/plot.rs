//! Line plots as inline SVG.

use maud::{Html, html};

// All sizes are in pixels.
const WIDTH: f64 = 1_000.0;
const HEIGHT: f64 = 220.0;
/// The margins around the axes. The left and the bottom one hold the labels.
const LEFT: f64 = 52.0;
const BOTTOM: f64 = 22.0;
const TOP: f64 = 8.0;
const RIGHT: f64 = 8.0;
/// The maximum size of a label's character.
const CHARACTER_WIDTH: f64 = 7.0;
const CHARACTER_HEIGHT: f64 = 15.0;
/// The free space on each side of a label of the horizontal axis.
const LABEL_PADDING: f64 = 3.0;

/// The number of line colours in `base.css`.
pub const COLOURS: usize = 6;

/// A plot. Coordinates are fractions of an axis: (0, 0) is bottom left, (1, 1) top right.
#[derive(Default)]
pub struct Plot<'a> {
    /// The accessibility label.
    pub label: &'a str,
    /// Labels along the horizontal axis.
    pub x_labels: Vec<(f64, String)>,
    /// Labels along the vertical axis, each with a grid line.
    pub y_labels: Vec<(f64, String)>,
    /// The data series.
    pub lines: Vec<Line>,
    /// A highlighted range of the horizontal axis.
    pub marked: Option<(f64, f64)>,
    /// Moments on the horizontal axis, each with a label.
    pub events: Vec<(f64, String)>,
}

/// One data series of a plot.
pub struct Line {
    /// The legend entry; omitted if empty.
    pub name: String,
    /// The points, in the order in which the line connects them.
    pub points: Vec<Point>,
}

/// A point of a line.
pub struct Point {
    /// The position on the horizontal axis, from 0 to 1.
    pub x: f64,
    /// The position on the vertical axis, from 0 to 1.
    pub y: f64,
    /// The tooltip. A point without one gets no dot.
    pub tooltip: String,
}

impl Plot<'_> {
    /// Renders the plot and its legend. A label is omitted if it would overlap an earlier one.
    pub fn svg(&self) -> Html {
        let named =
            Vec::from_iter(self.lines.iter().enumerate().filter(|(_, line)| !line.name.is_empty()));
        let half_width = |label: &str| label.chars().count() as f64 * CHARACTER_WIDTH / 2.0;
        let x_labels = self.x_labels.iter().map(|(position, text)| {
            let half = half_width(text);
            Label {
                centre: pixel_x(*position).min(WIDTH - half),
                reach: half + LABEL_PADDING,
                text,
            }
        });
        let events = self.events.iter().map(|(position, text)| {
            let reach = half_width(text);
            Label { centre: (pixel_x(*position) + reach).min(WIDTH - reach), reach, text }
        });
        let y_labels = self.y_labels.iter().map(|(position, text)| Label {
            centre: pixel_y(*position),
            reach: CHARACTER_HEIGHT / 2.0,
            text,
        });
        // SVG places text by its baseline. The small offsets below move each label from its anchor,
        // so that it lines up with its grid line or stays inside the figure.
        html! {
            div.scrolls {
                svg.plot viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } role="img"
                    aria-label=(self.label) {
                    @for label in without_overlaps(y_labels) {
                        @let y = label.centre;
                        line.grid x1=(LEFT) x2=(pixel_x(1.0)) y1=(rounded(y)) y2=(rounded(y)) {}
                        text.left x=(LEFT - 6.0) y=(rounded(y + 4.0)) { (label.text) }
                    }
                    @if let Some((from, to)) = self.marked {
                        // A minimum width keeps the range visible if it is a single moment.
                        rect.marked x=(rounded(pixel_x(from))) y=(TOP) height=(pixel_y(0.0) - TOP)
                            width=(rounded((pixel_x(to) - pixel_x(from)).max(2.0))) {}
                    }
                    @for (at, label) in &self.events {
                        @let x = rounded(pixel_x(*at));
                        line.event x1=(x) x2=(x) y1=(TOP) y2=(pixel_y(0.0)) { title { (label) } }
                    }
                    @for (number, line) in self.lines.iter().enumerate() { (line.svg(number)) }
                    @for label in without_overlaps(events) {
                        text.event x=(rounded(label.centre)) y=(TOP + 10.0) { (label.text) }
                    }
                    @for label in without_overlaps(x_labels) {
                        text x=(rounded(label.centre)) y=(HEIGHT - 4.0) { (label.text) }
                    }
                }
            }
            @if !named.is_empty() {
                p.legend {
                    @for (number, line) in named {
                        i class=(colour_class(number)) {} (line.name) " "
                    }
                }
            }
        }
    }
}

impl Line {
    fn svg(&self, number: usize) -> Html {
        let point = |point: &Point| format!("{:.1},{:.1}", pixel_x(point.x), pixel_y(point.y));
        let points: Vec<String> = self.points.iter().map(point).collect();
        let dots = self.points.iter().filter(|point| !point.tooltip.is_empty());
        html! {
            polyline class=(colour_class(number)) points=(points.join(" ")) {}
            @for dot in dots {
                circle class=(colour_class(number))
                    cx=(rounded(pixel_x(dot.x))) cy=(rounded(pixel_y(dot.y))) r="3.5" {
                    title { (dot.tooltip) }
                }
            }
        }
    }
}

/// A label's text and the stretch of an axis that it takes up, in pixels.
struct Label<'a> {
    centre: f64,
    /// Half of the label's extent, including any gap that it keeps to its neighbours.
    reach: f64,
    text: &'a str,
}

/// Drops each label that would overlap an earlier one.
fn without_overlaps<'a>(labels: impl Iterator<Item = Label<'a>>) -> Vec<Label<'a>> {
    let mut kept: Vec<Label<'_>> = Vec::new();
    for label in labels {
        if kept.iter().all(|other| (label.centre - other.centre).abs() >= label.reach + other.reach)
        {
            kept.push(label);
        }
    }
    kept
}

/// Formats a coordinate with one decimal, to keep the SVG small.
fn rounded(coordinate: f64) -> String {
    format!("{coordinate:.1}")
}

fn colour_class(line: usize) -> String {
    format!("c{}", line % COLOURS)
}

/// Converts a fraction of the horizontal axis to pixels. A position beyond the axis is clamped.
fn pixel_x(position: f64) -> f64 {
    LEFT + position.clamp(0.0, 1.0) * (WIDTH - RIGHT - LEFT)
}

/// Like [`pixel_x`] for the vertical axis, along which SVG counts downwards.
fn pixel_y(position: f64) -> f64 {
    TOP + (1.0 - position.clamp(0.0, 1.0)) * (HEIGHT - BOTTOM - TOP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_are_clamped_to_the_axes_and_names_are_escaped() {
        let point = |x, y, tooltip: &str| Point { x, y, tooltip: tooltip.to_owned() };
        let plot = Plot {
            label: "how often",
            x_labels: vec![(0.5, "1 s".to_owned()), (0.51, "2 s".to_owned())],
            y_labels: vec![(1.0, "100 %".to_owned())],
            lines: vec![Line {
                name: "<b>".to_owned(),
                points: vec![point(0.0, 0.0, ""), point(1.0, 7.0, "all")],
            }],
            marked: Some((0.5, 0.5)),
            events: Vec::new(),
        };
        let svg = plot.svg().into_string();
        assert!(svg.contains("points=\"52.0,198.0 992.0,8.0\""), "{svg}");
        assert!(svg.contains(">1 s<") && !svg.contains(">2 s<"), "it would overprint");
        assert_eq!(svg.matches("<circle").count(), 1);
        assert!(svg.contains("</i>&lt;b&gt; </p>") && !svg.contains("<b>"));
        assert!(svg.contains("width=\"2.0\""), "what is marked can be seen");
    }
}
