//! HTML building blocks for all reports: the document frame, scripts, links and number formats.
//!
//! Html is written with `maud`, which escapes every value. Only this module bypasses that, for
//! styles and scripts that are compiled in, and for JSON.

use maud::{DOCTYPE, Html, html};
use serde::Serialize;

/// The content security policy. It allows inline styles, scripts and images, and loads nothing.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; \
                      img-src data:; base-uri 'none'; form-action 'none'";

/// The script behind the buttons of [`command`].
pub const COPY: &str = include_str!("copy.js");

/// Whether a part of a page has no content at all.
pub fn is_empty(part: &Html) -> bool {
    part.clone().into_string().is_empty()
}

/// Builds a self-contained HTML document. Its content security policy forbids external resources.
/// Control characters and invisible characters are shown as code points.
pub fn document(title: &str, style: &'static str, body: &Html) -> String {
    let markup = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content=(POLICY);
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) }
                style { (Html::from_already_escaped_const(style)) }
            }
            body { (body) }
        }
        "\n"
    };
    replace_hidden(&markup.into_string(), |code| format!("\\u{{{code:x}}}"))
}

/// One `script` element in which `sources` share a scope.
pub fn script(sources: &[&'static str]) -> Html {
    let sources = sources.concat();
    html! { script { (Html::from_already_escaped(format!("\n(() => {{\n\"use strict\";\n{sources}}})();\n"))) } }
}

/// A `script` element with `data` as JSON, escaped so that it cannot close the element.
pub fn embedded(id: &str, data: &impl Serialize) -> Html {
    let json = serde_json::to_string(data).expect("the data has only string keys");
    let json = replace_hidden(&json.replace('<', "\\u003c"), |code| format!("\\u{code:04x}"));
    html! { script type="application/json" id=(id) { (Html::from_already_escaped(json)) } }
}

/// Reverses the escaping that `maud` applies to text.
pub fn unescape(escaped: &str) -> String {
    let entities = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&amp;", "&")];
    entities
        .iter()
        .fold(escaped.to_owned(), |text, (entity, character)| text.replace(entity, character))
}

/// Replaces control characters other than tab and newline, noncharacters, and characters that
/// reorder or hide the text around them. Only the Basic Multilingual Plane is covered, so each code
/// fits into the four digits of a JSON escape.
fn replace_hidden(text: &str, escape: fn(u32) -> String) -> String {
    let mut visible = String::with_capacity(text.len());
    for character in text.chars() {
        match u32::from(character) {
            code @ (0..=0x08 | 0x0b..=0x1f | 0x7f..=0x9f)
            | code @ (0x200b..=0x200f | 0x2028..=0x202e | 0x2060..=0x2069 | 0xfeff)
            | code @ (0xfdd0..=0xfdef | 0xfffe | 0xffff) => visible.push_str(&escape(code)),
            _ => visible.push(character),
        }
    }
    visible
}

/// Encodes a path as a URL, so that no part is read as a scheme, query or fragment.
pub fn address(path: &str) -> String {
    let mut address = String::from(if path.starts_with('/') { "" } else { "./" });
    for byte in path.bytes() {
        if byte.is_ascii_alphanumeric() || b"/.-_~".contains(&byte) {
            address.push(char::from(byte));
        } else {
            address += &format!("%{byte:02X}");
        }
    }
    address
}

/// Renders labelled figures as a definition list, for the header of a report.
pub fn measurements(measurements: &[(&str, String)]) -> Html {
    html! { dl { @for (name, value) in measurements { div { dt { (name) } dd { (value) } } } } }
}

/// Renders a sentence, with the parts between backticks as code. An unmatched backtick makes the
/// rest of the sentence code.
pub fn prose(text: &str) -> Html {
    html! { @for (index, part) in text.split('`').enumerate() {
        @if index % 2 == 1 { code { (part) } } @else { (part) }
    } }
}

/// A bulleted list of sentences.
pub fn list(items: &[String]) -> Html {
    html! { ul { @for item in items { li { (prose(item)) } } } }
}

/// A section with a heading and a list. It is empty if there are no items.
pub fn titled_list(heading: &str, items: &[String]) -> Html {
    html! { @if !items.is_empty() { section { h2 { (heading) } (list(items)) } } }
}

/// A list that is collapsed until the reader opens it. It is empty if there are no items.
pub fn folded_list(heading: &str, items: &[String]) -> Html {
    html! { @if !items.is_empty() { details { summary { (heading) } (list(items)) } } }
}

/// A shell command with a button that copies it. The report must include the script [`COPY`].
pub fn command(text: &str) -> Html {
    html! { p.command { code { (text) } button type="button" { "copy" } } }
}

/// Formats a whole number with thin spaces between thousands.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (position, digit) in digits.chars().enumerate() {
        if position > 0 && (digits.len() - position).is_multiple_of(3) {
            text.push('\u{2009}');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_and_bidi_controls_are_escaped() {
        let html_report = document("<b a=\"\">&", "", &html! { p { "a\u{202e}b\u{0}\n" } });
        assert!(
            html_report.contains("<title>&lt;b a=&quot;&quot;&gt;&amp;</title>"),
            "{html_report}"
        );
        assert!(html_report.contains("<p>a\\u{202e}b\\u{0}\n</p>"), "{html_report}");
    }

    #[test]
    fn embedded_data_cannot_end_its_element_and_stays_json() {
        let data = "</script><!--\u{2028}\u{202e}\u{7f}";
        let html_report = document("", "", &embedded("data", &data));
        let (_, rest) = html_report.split_once("id=\"data\">").unwrap();
        let (json, _) = rest.split_once('<').unwrap();
        assert_eq!(serde_json::from_str::<String>(json).unwrap(), data);
    }

    #[test]
    fn digits_are_grouped() {
        assert_eq!(grouped(1_234_567), "1\u{2009}234\u{2009}567");
    }
}
