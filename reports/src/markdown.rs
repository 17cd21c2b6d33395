//! Writes text into GitHub Flavored Markdown, so that none of it becomes markup.

/// Escapes Markdown syntax and replaces control characters, so that the text stays in its table
/// cell.
pub fn text(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if "\\|<*_`[&~".contains(character) {
            escaped.push('\\');
        }
        escaped.push(if character.is_control() { ' ' } else { character });
    }
    escaped
}

/// Escapes a sentence in which the parts between single backticks are code.
pub fn prose(sentence: &str) -> String {
    // Markdown pairs runs of backticks by their lengths, so only single ones have a certain meaning.
    if sentence.contains("``") || sentence.matches('`').count() % 2 == 1 {
        return text(sentence);
    }
    let parts = sentence.split('`').enumerate().map(|(index, part)| match index % 2 {
        0 => text(part),
        _ => part.replace(char::is_control, " "),
    });
    Vec::from_iter(parts).join("`")
}

/// At least `shortest` backticks, and more than `code` has in a row.
fn fence(code: &str, shortest: usize) -> String {
    let longest = code.split(|letter| letter != '`').map(str::len).max().unwrap_or(0);
    "`".repeat(shortest.max(longest + 1))
}

/// Code within a line.
pub fn code(code: &str) -> String {
    let fence = fence(code, 2);
    format!("{fence} {} {fence}", code.replace(char::is_control, " "))
}

/// A block of code.
pub fn block(code: &str) -> String {
    let fence = fence(code, 3);
    format!("{fence}text\n{}\n{fence}", code.trim_end_matches('\n'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backticks_in_a_value_cannot_end_its_code() {
        assert_eq!(prose("`<b>` and <b>"), r"`<b>` and \<b>");
        assert_eq!(prose("``<b>B</b>```"), r"\`\`\<b>B\</b>\`\`\`");
        assert_eq!(prose("`a\n\n<b>` `<i>"), r"\`a  \<b>\` \`\<i>");
        assert_eq!(prose("`a\n\n<b>`"), "`a  <b>`");
        assert_eq!(code("a``<b>"), "``` a``<b> ```");
        assert_eq!(block("a\n````\n<b>\n"), "`````text\na\n````\n<b>\n`````");
    }
}
