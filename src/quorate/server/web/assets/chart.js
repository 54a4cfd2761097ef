// A line chart of the last few minutes, with the current values above it.

import { h } from "./dom.js";
import { duration } from "./format.js";
import { PERIOD_MS, SPAN_MS } from "./history.js";

const SPANS_MS = [30_000, 60_000, 120_000, SPAN_MS];
const HEADROOM = 1.05;
const GAP_MS = 5 * PERIOD_MS; // a line is not drawn over a longer time without points

/** Rounds the value up to a round number of units. */
function ceiling(value, base) {
  if (!(value > 0)) return 1;
  const unit = base ** Math.floor(Math.log(value) / Math.log(base));
  const power = unit * 10 ** Math.floor(Math.log10(value / unit));
  return power * ([1, 2, 3, 4, 6, 8].find((step) => step * power >= value) ?? 10);
}

/** Splits the points into runs without a gap. */
function runs(points, field) {
  const found = [];
  let previous = null;
  for (const point of points) {
    const isKnown = Number.isFinite(point[field]);
    if (isKnown && (!previous || point.time - previous.time > GAP_MS)) found.push([]);
    if (isKnown) found.at(-1).push(point);
    previous = isKnown ? point : null;
  }
  return found;
}

/** `series` maps the points' fields to labels. `base` is the factor between `format`'s units. */
export function chart(heading, points, series, format, base = 1000) {
  const fields = Object.keys(series);
  const now = points.at(-1) ?? { time: 0 };
  const span = SPANS_MS.find((each) => each >= now.time - points[0]?.time) ?? SPANS_MS[0];
  const values = points.flatMap((point) => fields.map((field) => point[field])).filter(Number.isFinite);
  const top = ceiling(HEADROOM * Math.max(...values), base);
  const x = (point) => (100 - (100 * (now.time - point.time)) / span).toFixed(2);

  function draw(field, position) {
    const paths = runs(points, field).map((run) => {
      const d = `M${run.map((point) => `${x(point)},${(100 - (100 * point[field]) / top).toFixed(2)}`).join("L")}`;
      return [position === 0 && h("path.area", { d: `${d}V100H${x(run[0])}Z` }), h("path.line", { d })];
    });
    return h(`g.series-${position}`, paths);
  }

  return h(
    "figure.card.chart",
    h("h2", heading),
    h("div.row", fields.map((field, position) =>
      h(`span.series-${position}`, h("strong", format(now[field])), h("span.name", series[field])))),
    h("div.axis", values.some(Boolean) ? format(top) : "\u00a0"),
    h("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" },
      h("path.grid", { d: "M0,0H100M0,50H100M0,100H100" }), fields.map(draw)),
    h("div.axis", h("span", `${duration(span / 1000)} ago`), h("span", "now")),
  );
}
