//! Rendering code that all reports share: the HTML frame, styles, tables, plots and the tally.

pub mod html;
pub mod plot;
pub mod scale;
pub mod table;
pub mod tally;
