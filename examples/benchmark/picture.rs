//! Draws the throughput of three nodes as a share of that of the plain reference.

use std::fmt::Write;

/// The length of a bar that equals its reference, where the bars begin, and the height of a row.
const FULL: f64 = 360.0;
const LEFT: f64 = 210.0;
const ROW: usize = 28;

/// One shape of one command, in operations per second.
pub struct Bar {
    pub label: String,
    pub ours: f64,
    pub reference: f64,
}

pub fn svg(server: &str, bars: &[Bar]) -> String {
    let height = ROW * (bars.len() + 2) + 12;
    let mut text = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='760' height='{height}' font-family='sans-serif' font-size='13'>\n\
         <rect width='100%' height='100%' fill='white'/>\n\
         <text x='10' y='22' font-weight='bold'>Three nodes of {server} (blue) as a share of the plain reference (grey)</text>\n\
         <text x='10' y='42' fill='#555'>The reference of SET is a master with two asynchronous replicas, that of GET a single server.</text>\n"
    );
    for (number, Bar { label, ours, reference }) in bars.iter().enumerate() {
        let (top, ratio) = (ROW * (number + 2), ours / reference);
        let (baseline, length) = (top + 15, FULL * ratio.min(1.0));
        writeln!(
            text,
            "<text x='10' y='{baseline}'>{label}</text>\
             <rect x='{LEFT}' y='{top}' width='{FULL}' height='20' fill='#ddd'/>\
             <rect x='{LEFT}' y='{top}' width='{length:.0}' height='20' fill='#2166ac'/>\
             <text x='{}' y='{baseline}'>{ratio:.2}: {:.1} of {:.1} k/s</text>",
            LEFT + FULL + 10.0,
            ours / 1e3,
            reference / 1e3,
        )
        .expect("a string takes all");
    }
    text + "</svg>\n"
}
