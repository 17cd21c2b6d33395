//! A logarithmic axis with round tick marks.

/// A logarithmic axis. Its fields are the base-10 logarithms of its two ends.
pub struct Scale {
    from: f64,
    to: f64,
}

impl Scale {
    /// A scale that covers the values from `least` to `most`, and has a tick mark at or above
    /// `most`. The value 0 has no logarithm, so it is treated as 1.
    pub fn up_to_mark(least: u64, most: u64) -> Scale {
        let from = (least.max(1) as f64).log10();
        let to = (most as f64).log10();
        // Span at least a tenth of a decade, even if all values are equal, and leave a small margin
        // at both ends.
        let scale = Scale { from: from - 0.02, to: to.max(from + 0.1) + 0.02 };
        let mark = scale.round_values().find(|value| *value >= most);
        // Widening the scale can make its marks coarser, so repeat until the top is on a mark.
        match mark {
            Some(mark) if mark > most => Scale::up_to_mark(least, mark),
            _ => scale,
        }
    }

    /// A value's position as a fraction of the axis.
    pub fn position(&self, value: u64) -> f64 {
        ((value.max(1) as f64).log10() - self.from) / (self.to - self.from)
    }

    /// Round values for tick marks.
    pub fn marks(&self) -> impl Iterator<Item = u64> {
        self.round_values().filter(|value| (0.0..=1.0).contains(&self.position(*value)))
    }

    /// Candidates for tick marks, in ascending order. The narrower the scale, the denser they are.
    fn round_values(&self) -> impl Iterator<Item = u64> {
        // With one more decade, `step * decade` would overflow a `u64`.
        let decades = (0..18).map(|power| 10_u64.pow(power));
        // A step is ten times a factor, so 15 gives marks at 15, 150, 1500 and so on. The more
        // decades the axis spans, the fewer steps each decade gets, which keeps the labels apart.
        let steps: &[u64] = match self.to - self.from {
            ..0.4 => {
                &[10, 11, 12, 13, 14, 16, 18, 20, 22, 25, 28, 32, 36, 40, 45, 50, 60, 70, 80, 90]
            }
            ..1.3 => &[10, 15, 20, 30, 40, 50, 70],
            ..4.0 => &[10, 20, 50],
            _ => &[10],
        };
        decades.flat_map(move |decade| steps.iter().map(move |step| step * decade / 10))
    }
}
