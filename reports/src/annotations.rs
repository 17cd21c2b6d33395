//! Writes the workflow commands with which GitHub Actions annotates a job or a line of a file.

/// One annotation. `level` is `error` or `warning`, and `place` is a file with a line number.
pub fn github(level: &str, title: &str, place: Option<(&str, usize)>, message: &str) -> String {
    let escaped = |text: &str| text.replace('%', "%25").replace('\r', "%0D").replace('\n', "%0A");
    // In a property, GitHub also gives colons and commas a meaning.
    let property = |text: &str| escaped(text).replace(':', "%3A").replace(',', "%2C");
    let place = place.map(|(file, line)| format!("file={},line={line}", property(file)));
    let title = (!title.is_empty()).then(|| format!("title={}", property(title)));
    let head = format!("{level} {}", Vec::from_iter(place.into_iter().chain(title)).join(","));
    format!("::{}::{}\n", head.trim_end(), escaped(message))
}
