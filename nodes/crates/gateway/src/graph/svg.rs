//! Writes a diagram as an SVG file. It follows the colour scheme of its reader.

use super::Kind;
use super::layout::{Diagram, Edge, Placed};

const STYLE: &str = "\
svg{--page:#fff;--box:#eef1f6;--line:#6b7585;--text:#1b222d}\
@media(prefers-color-scheme:dark){svg{--page:#14181f;--box:#232a36;--line:#8f9bad;--text:#e6eaf0}}\
rect{fill:var(--box);stroke:var(--line)}rect.row{fill:var(--page)}rect.page{fill:var(--page);stroke:none}\
path{fill:none;stroke:var(--line)}path.command{stroke-dasharray:5 3}marker path{fill:var(--line)}\
text{font:13px monospace;fill:var(--text)}text.kind{font-size:10px;fill:var(--line)}";

pub fn write(Diagram { name, width, height, boxes, edges, .. }: &Diagram) -> String {
    let mut lines = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}" role="img">"#
        ),
        format!("<title>The application {name}</title><style>{STYLE}</style>"),
        r#"<marker id="arrow" markerWidth="8" markerHeight="8" refX="8" refY="4" orient="auto"><path d="M1 1L7 4L1 7Z"/></marker>"#.to_owned(),
        format!(r#"<rect class="page" width="{width}" height="{height}"/>"#),
    ];
    lines.extend(edges.iter().map(|Edge { to, path, from: _ }| {
        format!(r#"<path class="{}" d="{path}" marker-end="url(#arrow)"/>"#, boxes[*to].part.kind.as_str())
    }));
    lines.extend(boxes.iter().map(write_box));
    lines.join("\n") + "\n</svg>"
}

fn write_box(Placed { part, x, y, width, height }: &Placed) -> String {
    // The kind is in the top left corner. The name is beside it in a row, and below it in a box.
    let (class, name_x, name_y) = match part.kind {
        Kind::Command | Kind::Event => ("row", x + 66, y + 15),
        Kind::Aggregate
        | Kind::View
        | Kind::Saga
        | Kind::Schedule
        | Kind::Webhook
        | Kind::Effect
        | Kind::ViewRead
        | Kind::AggregateRead => ("box", x + 12, y + 32),
    };

    let rect = format!(r#"<rect class="{class}" x="{x}" y="{y}" width="{width}" height="{height}"/>"#);
    let kind = format!(r#"<text class="kind" x="{}" y="{}">{}</text>"#, x + 12, y + 15, part.kind.as_str());
    let name = format!(r#"<text x="{name_x}" y="{name_y}">{}</text>"#, part.name);
    [rect, kind, name].concat()
}
