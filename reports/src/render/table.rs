//! A table that can be rendered as HTML (through `maud::ToHtml`), aligned text, Markdown or CSV.
//!
//! A cell is plain text, which each renderer escapes in its own way. Links, classes and tooltips
//! appear only in HTML, colours only in text.

use crate::markdown;
use maud::{Html, Output, ToHtml, html};

use crate::render::html::{address, grouped, prose};

/// Columns with headings, and rows with one cell for each column.
#[derive(Default)]
pub struct Table {
    columns: Vec<Column>,
    rows: Vec<Row>,
}

/// A column's heading and alignment.
struct Column {
    heading: String,
    /// Numbers are aligned to the right, and never wrap.
    is_numeric: bool,
}

enum Row {
    Cells { cells: Vec<Cell>, class: Option<&'static str> },
    Heading(String),
    Note(String),
}

/// One value of a row. It is made from a string or a `u64`. Only HTML groups a number's digits.
#[derive(Default)]
pub struct Cell {
    text: String,
    markup: Option<Html>,
    class: Option<&'static str>,
    tooltip: Option<String>,
    colour: Option<u8>,
}

/// Builds the cells of a row from values of different types: `cells!["put", 3_u64]`.
macro_rules! cells {
    ($($value:expr),* $(,)?) => { [$($crate::render::table::Cell::from($value)),*] };
}
pub(crate) use cells;

impl Column {
    fn class(&self) -> Option<&'static str> {
        self.is_numeric.then_some("n")
    }
}

impl Table {
    /// A table that starts with these left-aligned columns.
    pub fn new(headings: impl IntoIterator<Item: Into<String>>) -> Table {
        Table::default().texts(headings)
    }

    /// Appends left-aligned columns.
    pub fn texts(mut self, headings: impl IntoIterator<Item: Into<String>>) -> Table {
        for heading in headings {
            self.columns.push(Column { heading: heading.into(), is_numeric: false });
        }
        self
    }

    /// Appends right-aligned columns.
    pub fn numbers(mut self, headings: impl IntoIterator<Item: Into<String>>) -> Table {
        for heading in headings {
            self.columns.push(Column { heading: heading.into(), is_numeric: true });
        }
        self
    }

    /// Adds a row that consists of a label and values. Panics unless they fill the columns exactly.
    pub fn labelled_row(
        &mut self,
        label: impl Into<Cell>,
        values: impl IntoIterator<Item: Into<Cell>>,
    ) {
        self.row([label.into()].into_iter().chain(values.into_iter().map(Into::into)));
    }

    /// Adds a row. Panics unless it has one cell for each column.
    pub fn row(&mut self, cells: impl IntoIterator<Item = Cell>) {
        self.row_with_class(None, cells);
    }

    /// Like `row`, with a CSS class for the row.
    pub fn row_with_class(
        &mut self,
        class: Option<&'static str>,
        cells: impl IntoIterator<Item = Cell>,
    ) {
        let cells: Vec<Cell> = cells.into_iter().collect();
        assert_eq!(cells.len(), self.columns.len(), "a row has one cell for each column");
        self.rows.push(Row::Cells { cells, class });
    }

    /// Adds a heading for the following rows, which spans all columns. CSV omits it.
    pub fn heading(&mut self, text: impl Into<String>) {
        self.rows.push(Row::Heading(text.into()));
    }

    /// Adds a note about the preceding row, which spans all columns. CSV omits it.
    pub fn note(&mut self, text: impl Into<String>) {
        self.rows.push(Row::Note(text.into()));
    }

    /// Whether the table has no rows.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// An HTML section with a heading, an explanation and this table. It is empty if the table is.
    pub fn section(&self, heading: &str, explanation: &str) -> Html {
        html! { @if !self.is_empty() {
            section { h2 { (heading) } p.rest { (explanation) } (self) }
        } }
    }

    /// Renders the table for a terminal, with two spaces between columns.
    pub fn text(&self) -> String {
        let headings = self.headings();
        let mut widths = vec![0; self.columns.len()];
        for cells in self.cells().chain([headings.as_slice()]) {
            for (width, cell) in widths.iter_mut().zip(cells) {
                *width = cell.text.chars().count().max(*width);
            }
        }
        let line = |cells: &[Cell]| {
            let cells = cells.iter().zip(&self.columns).zip(&widths);
            let padded = cells.map(|((cell, column), width)| cell.padded(column, *width));
            format!("{}\n", padded.collect::<Vec<_>>().join("  ").trim_end())
        };
        let rows = self.rows.iter().map(|row| match row {
            Row::Cells { cells, .. } => line(cells),
            Row::Heading(text) => format!("{text}\n"),
            Row::Note(text) => format!("  {text}\n"),
        });
        line(&headings) + &rows.collect::<String>()
    }

    /// Renders the table as GitHub Flavored Markdown.
    pub fn markdown(&self) -> String {
        let line = |cells: &[Cell]| {
            let cells: Vec<String> = cells.iter().map(|cell| markdown::text(&cell.text)).collect();
            format!("| {} |\n", cells.join(" | "))
        };
        let rule =
            self.columns.iter().map(|column| if column.is_numeric { "--:|" } else { "---|" });
        let rows = self.rows.iter().map(|row| match row {
            Row::Cells { cells, .. } => line(cells),
            Row::Heading(text) => format!("| **{}** |\n", markdown::text(text)),
            Row::Note(text) => format!("| {} |\n", markdown::text(text)),
        });
        format!(
            "{}|{}\n{}",
            line(&self.headings()),
            String::from_iter(rule),
            String::from_iter(rows)
        )
    }

    /// Renders the headings and the rows as CSV, quoted as in RFC 4180.
    pub fn csv(&self) -> String {
        csv_line(&self.headings()) + &String::from_iter(self.cells().map(csv_line))
    }

    fn headings(&self) -> Vec<Cell> {
        self.columns.iter().map(|column| Cell::from(&column.heading)).collect()
    }

    fn cells(&self) -> impl Iterator<Item = &[Cell]> {
        self.rows.iter().filter_map(|row| match row {
            Row::Cells { cells, .. } => Some(cells.as_slice()),
            Row::Heading(_) | Row::Note(_) => None,
        })
    }
}

/// A table that is wider than the report scrolls sideways, so that no word has to break.
impl ToHtml for Table {
    fn append_html_to(&self, output: &mut Output) {
        let span = self.columns.len();
        output.push(html! {
            div.scrolls { table {
                thead { tr { @for column in &self.columns {
                    th class=[column.class()] { (column.heading) }
                } } }
                tbody { @for row in &self.rows {
                    @match row {
                        Row::Cells { cells, class } => tr class=[class] {
                            @for (cell, column) in cells.iter().zip(&self.columns) {
                                (cell.html(column))
                            }
                        }
                        Row::Heading(text) => tr.heading { th colspan=(span) { (text) } }
                        Row::Note(text) => tr.note { td colspan=(span) { (prose(text)) } }
                    }
                    "\n"
                } }
            } }
        });
    }
}

impl Cell {
    /// Shows `markup` in HTML, in place of the text.
    #[must_use]
    pub fn markup(self, markup: Html) -> Cell {
        Cell { markup: Some(markup), ..self }
    }

    /// Links the cell to a file, if there is one. `path` is relative to the report.
    #[must_use]
    pub fn link(self, path: Option<&str>) -> Cell {
        let Some(path) = path else { return self };
        let link = html! { a href=(address(path)) { (self.content()) } };
        self.markup(link)
    }

    /// Sets the CSS classes. `name` never wraps; `v` is monospaced.
    #[must_use]
    pub fn class(self, class: &'static str) -> Cell {
        Cell { class: Some(class), ..self }
    }

    /// Sets the tooltip.
    #[must_use]
    pub fn tooltip(self, tooltip: String) -> Cell {
        Cell { tooltip: Some(tooltip), ..self }
    }

    /// Sets the colour in a terminal, as an ANSI SGR parameter.
    #[must_use]
    pub fn colour(self, colour: Option<u8>) -> Cell {
        Cell { colour, ..self }
    }

    fn content(&self) -> Html {
        self.markup.clone().unwrap_or_else(|| self.text.to_html())
    }

    fn html(&self, column: &Column) -> Html {
        let classes: Vec<&str> = column.class().into_iter().chain(self.class).collect();
        let class = (!classes.is_empty()).then(|| classes.join(" "));
        html! { td class=[class] title=[&self.tooltip] { (self.content()) } }
    }

    fn padded(&self, column: &Column, width: usize) -> String {
        let text = &self.text;
        let padded =
            if column.is_numeric { format!("{text:>width$}") } else { format!("{text:width$}") };
        match self.colour {
            Some(colour) => format!("\u{1b}[{colour}m{padded}\u{1b}[0m"),
            None => padded,
        }
    }
}

impl From<String> for Cell {
    fn from(text: String) -> Cell {
        Cell { text, ..Cell::default() }
    }
}

impl From<&String> for Cell {
    fn from(text: &String) -> Cell {
        Cell::from(text.clone())
    }
}

impl From<&str> for Cell {
    fn from(text: &str) -> Cell {
        Cell::from(text.to_owned())
    }
}

impl From<u64> for Cell {
    fn from(count: u64) -> Cell {
        Cell::from(count.to_string()).markup(grouped(count).to_html())
    }
}

fn csv_line(cells: &[Cell]) -> String {
    let field = |Cell { text, .. }: &Cell| {
        if text.contains([',', '"', '\n', '\r']) {
            format!("\"{}\"", text.replace('"', "\"\""))
        } else {
            text.clone()
        }
    };
    Vec::from_iter(cells.iter().map(field)).join(",") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        let mut table = Table::new(["call"]).numbers(["count"]);
        table.heading("writes");
        table.row(cells![Cell::from("<a|b>, \"c\"").link(Some("x y.html")), 12_345_u64]);
        table.note("µs & more");
        table.row_with_class(Some("never"), cells!["µ", Cell::from("-").class("rest")]);
        table
    }

    #[test]
    fn text_is_aligned_by_characters() {
        let expected =
            "call        count\nwrites\n<a|b>, \"c\"  12345\n  µs & more\nµ               -\n";
        assert_eq!(table().text(), expected);
    }

    #[test]
    fn markdown_keeps_a_cell_in_its_column() {
        let expected = "| call | count |\n|---|--:|\n| **writes** |\n\
                        | \\<a\\|b>, \"c\" | 12345 |\n| µs \\& more |\n| µ | - |\n";
        assert_eq!(table().markdown(), expected);
    }

    #[test]
    fn csv_has_only_the_cells_and_quotes_what_needs_it() {
        assert_eq!(table().csv(), "call,count\n\"<a|b>, \"\"c\"\"\",12345\nµ,-\n");
    }

    #[test]
    fn html_escapes_text_and_links() {
        let html = table().to_html().into_string();
        for expected in [
            "<td><a href=\"./x%20y.html\">&lt;a|b&gt;, &quot;c&quot;</a></td>",
            "<td class=\"n\">12\u{2009}345</td>",
            "<tr class=\"note\"><td colspan=\"2\">µs &amp; more</td></tr>",
            "<tr class=\"never\"><td>µ</td><td class=\"n rest\">-</td></tr>",
        ] {
            assert!(html.contains(expected), "no {expected} in {html}");
        }
    }
}
