//! The ratios as a picture: a panel for each other system, a dot for each median, and a line from the least to the greatest.

use std::error::Error;

use plotters::coord::Shift;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::results::Results;

const WIDTH: u32 = 960;
const LABELS_WIDTH: u32 = 370;
const ROW_HEIGHT: u32 = 22;
/// For a panel's caption, axis and margins.
const FRAME_HEIGHT: u32 = 110;
const FONT: (&str, u32) = ("sans-serif", 16);
const BETTER: RGBColor = RGBColor(0, 114, 178);
const WORSE: RGBColor = RGBColor(213, 94, 0);
/// The axis reaches so many doublings to each side of 1. What lies beyond is drawn at its end.
const DOUBLINGS: f64 = 4.5;

/// The picture as SVG.
pub fn svg(results: &Results) -> String {
    let mut svg = String::new();
    draw(results, &mut svg).expect("drawing into memory");
    svg
}

fn draw(results: &Results, svg: &mut String) -> Result<(), Box<dyn Error>> {
    let others = results.others();
    let height = (FRAME_HEIGHT + ROW_HEIGHT * results.rows().len() as u32) * others.len() as u32;
    let picture = SVGBackend::with_string(svg, (WIDTH, height)).into_drawing_area();
    picture.fill(&WHITE)?;
    for (area, other) in picture.split_evenly((others.len(), 1)).iter().zip(others) {
        panel(area, results, other)?;
    }
    Ok(picture.present()?)
}

fn panel(area: &DrawingArea<SVGBackend, Shift>, results: &Results, other: &str) -> Result<(), Box<dyn Error>> {
    let top = results.rows().len() as f64;
    let mut chart = ChartBuilder::on(area)
        .caption(format!("Waybill over {other}: blue where Waybill is better, orange where it is not"), FONT)
        .margin(20)
        .margin_left(LABELS_WIDTH)
        .margin_right(60)
        .x_label_area_size(30)
        .build_cartesian_2d(-DOUBLINGS..DOUBLINGS, 0.0..top)?;
    let tick = |x: &f64| if *x < 0.0 { format!("1/{}", (-x).exp2()) } else { x.exp2().to_string() };
    chart.configure_mesh().disable_y_mesh().max_light_lines(0).label_style(FONT).x_label_formatter(&tick).draw()?;
    let plane = chart.plotting_area();
    plane.draw(&PathElement::new([(0.0, 0.0), (0.0, top)], BLACK))?;
    for (number, row) in results.rows().iter().enumerate() {
        let y = top - number as f64 - 0.5;
        let label = |x, text: String, shift, side| {
            let style = TextStyle::from(FONT).pos(Pos::new(side, VPos::Center));
            plane.draw(&(EmptyElement::at((x, y)) + Text::new(text, (shift, 0), style)))
        };
        label(-DOUBLINGS, format!("{}, {}", row.workload, row.unit), -10, HPos::Right)?;
        let Some(ratio) = results.ratio(row, other) else {
            label(DOUBLINGS, "no ratio".into(), 8, HPos::Left)?;
            continue;
        };
        let at = |ratio: f64| (ratio.log2().clamp(-DOUBLINGS, DOUBLINGS), y);
        let is_better = if row.higher_is_better { ratio.median > 1.0 } else { ratio.median < 1.0 };
        let colour = if is_better { BETTER } else { WORSE };
        plane.draw(&PathElement::new([at(ratio.min), at(ratio.max)], colour.stroke_width(2)))?;
        plane.draw(&Circle::new(at(ratio.median), 4, colour.filled()))?;
        label(DOUBLINGS, format!("{:.2}", ratio.median), 8, HPos::Left)?;
    }
    Ok(())
}
