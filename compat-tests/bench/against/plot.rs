//! This module plots the ratios, with a panel for each setup, a dot for each median, and a line from the least to the
//! greatest. Ratios are relative to the first `--against`. Any others are drawn as rings.

use std::error::Error;

use plotters::coord::Shift;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::results::{Against, Kind, Results, Row, Spread, rounded};

const WIDTH: u32 = 960;
const LABELS_WIDTH: u32 = 270;
const FIGURES_WIDTH: u32 = 210;
const ROW_HEIGHT: u32 = 20;
/// For a panel's caption, axis and margins.
const FRAME_HEIGHT: u32 = 90;
const FONT: (&str, u32) = ("sans-serif", 16);
const BETTER: RGBColor = RGBColor(0, 114, 178);
const WORSE: RGBColor = RGBColor(213, 94, 0);
/// The axis reaches so many doublings to each side of 1. What lies beyond is drawn at its end.
const DOUBLINGS: f64 = 3.5;

/// The picture as SVG.
pub fn svg(results: &Results) -> String {
    let mut svg = String::new();
    draw(results, &mut svg).expect("drawing into memory");
    svg
}

fn draw(results: &Results, svg: &mut String) -> Result<(), Box<dyn Error>> {
    let is_drawn = |row: &&Row| row.kind != Kind::Detail && Spread::of_ratios(&row.ours, &row.theirs[0]).is_some();
    let panels: Vec<(_, Vec<_>)> =
        results.sections().map(|(heading, rows)| (heading, rows.iter().filter(is_drawn).collect())).collect();
    let height = |rows: &[&Row]| FRAME_HEIGHT + ROW_HEIGHT * rows.len() as u32;
    let size = (WIDTH, panels.iter().map(|(_, rows)| height(rows)).sum());
    let picture = SVGBackend::with_string(svg, size).into_drawing_area();
    picture.fill(&WHITE)?;
    let mut rest = picture.clone();
    for (heading, rows) in &panels {
        let (area, below) = rest.split_vertically(height(rows));
        panel(&area, heading, rows, results.others())?;
        rest = below;
    }
    Ok(picture.present()?)
}

/// Waybill is better to the right, for speeds and costs alike.
fn panel(
    area: &DrawingArea<SVGBackend, Shift>,
    heading: &str,
    rows: &[&Row],
    others: &[Against],
) -> Result<(), Box<dyn Error>> {
    let top = rows.len().max(1) as f64;
    area.draw_text(heading, &("sans-serif", 19, FontStyle::Bold).into_font().into(), (12, 14))?;
    let mut chart = ChartBuilder::on(area)
        .margin_top(FRAME_HEIGHT / 2)
        .margin_left(LABELS_WIDTH)
        .margin_right(FIGURES_WIDTH)
        .x_label_area_size(FRAME_HEIGHT / 2)
        .build_cartesian_2d(-DOUBLINGS..DOUBLINGS, 0.0..top)?;
    let tick = |x: &f64| match x.round() as i32 {
        0 => "equal".into(),
        doublings => format!("{}× {}", 1 << doublings.abs(), if doublings < 0 { "worse" } else { "better" }),
    };
    chart.configure_mesh().disable_y_mesh().max_light_lines(0).label_style(FONT).x_label_formatter(&tick).draw()?;
    let plane = chart.plotting_area();
    plane.draw(&PathElement::new([(0.0, 0.0), (0.0, top)], BLACK))?;
    let label = |at, text: String, (right, down)| {
        let style = TextStyle::from(FONT).pos(Pos::new(HPos::Right, VPos::Center));
        plane.draw(&(EmptyElement::at(at) + Text::new(text, (right, down), style)))
    };
    let columns = |y, down, texts: [String; 3]| {
        (1..).zip(texts).try_for_each(|(column, text)| label((DOUBLINGS, y), text, (column * 65, down)))
    };
    columns(top, -10, ["Waybill", others[0].name(), "ratio"].map(|name| format!("{name:.7}")))?;
    let rings = others[1..].iter().map(|other| format!(", ○ {}", other.name()));
    label((DOUBLINGS, top), format!("● Waybill{}", String::from_iter(rings)), (-10, -10))?;
    for (number, row) in rows.iter().enumerate() {
        let y = top - number as f64 - 0.5;
        let [Some(ours), Some(theirs), Some(ratio)] =
            [Spread::of(&row.ours), Spread::of(&row.theirs[0]), Spread::of_ratios(&row.ours, &row.theirs[0])]
        else {
            continue;
        };
        label((-DOUBLINGS, y), format!("{}, {}", row.workload, row.unit), (-10, 0))?;
        let sign = if row.kind == Kind::Speed { 1.0 } else { -1.0 };
        let at = |ratio: f64| ((sign * ratio.log2()).clamp(-DOUBLINGS, DOUBLINGS), y);
        let colour = if at(ratio.median).0 >= 0.0 { BETTER } else { WORSE };
        plane.draw(&PathElement::new([at(ratio.min), at(ratio.max)], colour.stroke_width(2)))?;
        for further in row.theirs[1..].iter().filter_map(|further| Spread::of_ratios(further, &row.theirs[0])) {
            plane.draw(&Circle::new(at(further.median), 5, BLACK))?;
        }
        plane.draw(&Circle::new(at(ratio.median), 4, colour.filled()))?;
        columns(y, 0, [ours, theirs, ratio].map(|spread| rounded(spread.median)))?;
    }
    Ok(())
}
