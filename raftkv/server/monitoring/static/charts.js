// Draws the line charts and the time line as SVG. A span is {from, to}, in the milliseconds of Date.now().

const LEFT = 54;
const AXIS_HEIGHT = 20;
const PLOT_HEIGHT = 140;
const MAX_GAP_MS = 2500; // a line is interrupted where samples are missing

const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
export const short = (value) => (value == null ? "–" : compact.format(value));
export const clock = (time) => new Date(time).toLocaleTimeString("en-GB");

/** Return an HTML element. Strings become text nodes, so no name is ever read as markup. */
export function element(tag, className, ...children) {
  const node = document.createElement(tag);
  if (className) node.className = className;
  node.append(...children);
  return node;
}

function shape(tag, attributes, ...children) {
  const node = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
  node.append(...children);
  return node;
}

/** Return an SVG as wide as `parent` with a time axis below `height`, and the function from times to positions. */
function canvas(parent, span, left, height, label) {
  const width = Math.max(parent.clientWidth, 200);
  const x = (time) => left + ((width - left - 2) * (time - span.from)) / (span.to - span.from);
  const svg = shape("svg", { width, height: height + AXIS_HEIGHT, role: "img", "aria-label": label });
  const step = [10e3, 15e3, 30e3, 60e3].find((ms) => x(span.from + ms) - left >= 90) ?? 120e3;
  for (let time = Math.ceil(span.from / step) * step; time < span.to; time += step) {
    if (x(time) > 28 && x(time) < width - 28) {
      svg.append(shape("text", { x: x(time), y: height + 15, "text-anchor": "middle" }, clock(time)));
    }
  }
  return [svg, x];
}

/** Return a round number of at least `value`, whose half is round too. */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 3, 4, 6, 8, 10].find((factor) => factor * power >= value) * power;
}

/** Split the samples into runs that have a value for `key` and no gap. */
function runs(samples, key) {
  const found = [];
  let previous = -Infinity;
  for (const sample of samples.filter((each) => each[key] != null)) {
    if (sample.time - previous > MAX_GAP_MS) found.push([]);
    found.at(-1).push(sample);
    previous = sample.time;
  }
  return found;
}

/** Draw one line for each of `series` ({key, label, color}), the last on top, and mark the times of `elections`. */
export function drawChart(parent, span, allSamples, series, elections, format = short) {
  const samples = allSamples.filter((sample) => sample.time >= span.from);
  const top = ceiling(Math.max(1, ...samples.flatMap((sample) => series.map(({ key }) => sample[key] ?? 0))));
  const y = (value) => PLOT_HEIGHT - ((PLOT_HEIGHT - 8) * value) / top;
  const [svg, x] = canvas(parent, span, LEFT, PLOT_HEIGHT, series.map(({ label }) => label).join(", "));
  for (const value of [0, top / 2, top]) {
    svg.append(
      shape("line", { class: "grid", x1: LEFT, x2: x(span.to), y1: y(value), y2: y(value) }),
      shape("text", { x: LEFT - 8, y: y(value) + 4, "text-anchor": "end" }, value ? format(value) : "0"),
    );
  }
  for (const time of elections.filter((each) => each >= span.from)) {
    svg.append(shape("line", { class: "election", x1: x(time), x2: x(time), y1: y(top), y2: y(0) }));
  }
  for (const { key, color } of series) {
    for (const run of runs(samples, key).filter((each) => each.some((sample) => sample[key]))) {
      const path = `M${run.map((sample) => `${x(sample.time).toFixed(1)},${y(sample[key]).toFixed(1)}`).join("L")}h0`;
      svg.append(
        shape("path", { class: `area ${color}`, d: `${path}V${y(0)}H${x(run[0].time)}Z` }),
        shape("path", { class: `line ${color}`, d: path }),
      );
    }
  }
  const legend = series.map(({ key, label, color }) =>
    element("span", "", element("span", `dot ${color}`), label, element("b", "", format(samples.at(-1)?.[key]))),
  );
  parent.replaceChildren(svg, element("div", "legend", ...legend));
}

/** Draw `periods` ({from, to, label, color}) as one bar. Each is at least a few pixels wide, however short it was. */
export function drawTimeline(parent, span, periods) {
  const [svg, x] = canvas(parent, span, 0, 26, "Leaders over time");
  const visible = periods.filter((period) => period.to > span.from);
  for (const { from, to, label, color } of visible.sort((a, b) => b.to - b.from - (a.to - a.from))) {
    const left = x(Math.max(from, span.from));
    const width = Math.max(x(to) - left, 4);
    const title = shape("title", {}, `${label}, from ${clock(from)}`);
    svg.append(shape("rect", { class: `bar ${color}`, x: left, width, height: 26, rx: 3 }, title));
    if (width > 20 + 7 * label.length) svg.append(shape("text", { class: "inside", x: left + 10, y: 17 }, label));
  }
  parent.replaceChildren(svg);
}
