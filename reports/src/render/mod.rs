//! Rendering code that all reports share: the HTML frame, styles, tables and plots.

pub(super) mod html;
pub(super) mod plot;
pub(super) mod table;
