//! What reports are drawn with: the frame of a page, its styles, tables and plots.

pub(super) mod html;
pub(super) mod plot;
pub mod table;
