//! Draws the scores as two bar charts in SVG.

use crate::{Row, Score, rollout::RULES};

/// One color for each rule. Color-blind readers can tell them apart.
const COLORS: [&str; 3] = ["#0b6fb8", "#e69f00", "#9aa3ad"];

const WIDTH: f64 = 920.0;
const LABEL_WIDTH: f64 = 150.0;
const BAR_WIDTH_MAX: f64 = 240.0;
const BAR_HEIGHT: f64 = 14.0;
const TOP: f64 = 76.0;
const CHART_HEIGHT: f64 = 348.0;

fn text(x: f64, y: f64, attributes: &str, content: &str) -> String {
    format!("<text x=\"{x:.0}\" y=\"{y:.0}\" {attributes}>{content}</text>\n")
}

fn bar(x: f64, y: f64, width: f64, color: &str) -> String {
    format!(
        "<rect x=\"{x:.0}\" y=\"{y:.0}\" width=\"{width:.1}\" height=\"{}\" fill=\"{color}\"/>\n",
        BAR_HEIGHT - 2.0
    )
}

/// Draws one bar chart. `value` gives a bar's length and its label.
fn chart(
    left: f64,
    [title, subtitle]: [&str; 2],
    rows: &[Row],
    value: impl Fn(&Score) -> (f64, String),
) -> String {
    let longest =
        rows.iter().flat_map(|(_, scores)| scores).map(|score| value(score).0).fold(1.0, f64::max);
    let mut svg = text(left, 30.0, "font-size=\"16\" font-weight=\"bold\"", title)
        + &text(left, 50.0, "fill=\"#57606a\"", subtitle);
    let axis = left + LABEL_WIDTH;
    for (at, (name, scores)) in rows.iter().enumerate() {
        let top = TOP + at as f64 * (CHART_HEIGHT - 3.0 * BAR_HEIGHT) / (rows.len() - 1) as f64;
        svg += &text(axis - 8.0, top + 1.75 * BAR_HEIGHT, "text-anchor=\"end\"", name);
        for (rule, score) in scores.iter().enumerate() {
            let (length, label) = value(score);
            let y = top + rule as f64 * BAR_HEIGHT;
            let width = (length / longest * BAR_WIDTH_MAX).max(1.5);
            svg += &bar(axis, y, width, COLORS[rule]);
            svg += &text(axis + width + 5.0, y + 10.0, "font-size=\"11\"", &label);
        }
    }
    svg
}

/// The whole picture. It has a white background, so that it stays legible on a dark page.
pub fn svg(good: &[Row], bad: &[Row]) -> String {
    let height = TOP + CHART_HEIGHT + 52.0;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" width=\"{WIDTH}\" height=\"{height}\" \
         font-family=\"Helvetica, Arial, sans-serif\" font-size=\"13\" fill=\"#1f2328\">\n\
         <rect width=\"{WIDTH}\" height=\"{height}\" fill=\"#fff\"/>\n"
    );
    svg += &chart(
        20.0,
        ["Good releases that were stopped", "Rollbacks and pauses, as a share of rollouts"],
        good,
        |score| {
            let percent = score.rolled_back_percent + score.paused_percent;
            (percent, format!("{percent:.1} %"))
        },
    );

    svg += &chart(
        480.0,
        ["Users harmed by a bad release", "Median, until the release was stopped"],
        bad,
        |score| (score.harmed_users as f64, score.harmed_users.to_string()),
    );
    for ((name, color), x) in RULES.into_iter().zip(COLORS).zip([230.0, 320.0, 510.0]) {
        svg += &bar(x, height - 28.0, 12.0, color);
        svg += &text(x + 18.0, height - 17.0, "", name);
    }
    svg + "</svg>\n"
}
