// Line charts over time, as SVG. The labels are HTML, so that they keep their size when a chart stretches.

import { h } from './dom.js';
import { t } from './i18n.js';
import { clockTime, shortTime } from './words.js';

const MINUTE = 60_000;
/** The possible distances between the labels of the time axis. */
const TICKS_MS = [10_000, 30_000, ...[1, 2, 5, 10, 15, 30, 60, 120, 180, 360].map((minutes) => minutes * MINUTE)];
/** A server takes its samples a moment after another one, so its last points may still be missing. */
const LATE_POINTS = 2;

/** Up to six lines have a colour and a dash pattern of their own. */
export const series = (index) => `series-${index % 6}`;

/** The values of the horizontal grid lines: at most four round steps from 0 to at least `highest`. */
function valueTicks(highest) {
  const least = Math.max(1, highest / 4);
  const power = 10 ** Math.floor(Math.log10(least));
  const step = [1, 2, 5, 10].map((factor) => factor * power).find((step) => step >= least);
  return Array.from({ length: Math.max(1, Math.ceil(highest / step)) + 1 }, (_, index) => index * step);
}

/** Round local times within the range. */
function timeTicks({ startAt, endAt, tickMs }) {
  const offset = new Date(endAt).getTimezoneOffset() * MINUTE;
  const ticks = [];
  for (let at = Math.ceil((startAt - offset) / tickMs) * tickMs + offset; at <= endAt; at += tickMs) ticks.push(at);
  return ticks;
}

/** The line through the known values. */
function path(values, top) {
  const known = (x) => (values[x] ?? null) !== null;
  const step = (value, x) => {
    if (!known(x)) return '';
    const isAlone = !known(x - 1) && !known(x + 1);
    return `${known(x - 1) ? 'L' : 'M'}${x} ${(100 - (value / top) * 100).toFixed(2)}${isAlone ? 'h0.2' : ''}`;
  };
  return values.map(step).join('');
}

/**
 * The time axis that all charts of a page share. `pointer` is the `{ at, chart }` that the user points at, and
 * `onPoint` changes it.
 */
export function timeline({ endAt, intervalMs, spanMs, elections, pointer, onPoint }) {
  const last = Math.round(spanMs / intervalMs);
  const startAt = endAt - last * intervalMs;
  // Labels with seconds are wider, so fewer of them fit.
  const tickMs = TICKS_MS.find((ms) => spanMs <= ms * (ms < MINUTE ? 3 : 4));
  const indexOf = (at) => Math.min(last, Math.max(0, Math.round((at - startAt) / intervalMs)));
  return {
    startAt,
    endAt,
    tickMs,
    labelOf: (at) => (tickMs < MINUTE ? clockTime(at) : clockTime(at).slice(0, 5)),
    last,
    indexOf,
    // A sample covers the interval before it.
    elections: elections.filter(({ at }) => at >= startAt - intervalMs),
    index: pointer && indexOf(pointer.at),
    chart: pointer?.chart,
    timeOf: (index) => startAt + index * intervalMs,
    /** The values within the range, from those that end with it. */
    fit: (values) => Array.from({ length: last + 1 }, (_, index) => values[values.length - 1 - last + index] ?? null),
    point(chart, index) {
      const at = index === null ? null : startAt + Math.min(last, Math.max(0, index)) * intervalMs;
      if (at !== pointer?.at || chart !== pointer.chart) onPoint(at === null ? null : { at, chart });
    },
  };
}

const stroke = (line) =>
  h.svg({ class: `stroke ${line.series}`, viewBox: '0 0 16 4', 'aria-hidden': 'true' }, h.path({ d: 'M0 2h16' }));

/**
 * `format` writes a value, and `label` a grid line's.
 * @typedef {(value: number) => string} Format
 * @typedef {{ title: string, help?: string, format: Format, label?: Format }} Description
 */

/**
 * A chart.
 * @param {ReturnType<typeof timeline>} time
 * @param {Description & { lines: { name: string, short?: string, series: string, values: number[] }[] }} chart
 */
export function chart(time, { title, help, format, label = format, lines: given }) {
  const lines = given.map((line) => ({ ...line, values: time.fit(line.values) }));
  const ticks = valueTicks(Math.max(0, ...lines.flatMap(({ values }) => values)));
  const top = ticks.at(-1);
  const index = time.index ?? time.last;
  const valueOf = ({ values }) =>
    index < time.last ? values[index] : (values.slice(-LATE_POINTS).findLast((value) => value !== null) ?? null);
  const shown = lines.map((line) => ({ ...line, text: valueOf(line) === null ? '–' : format(valueOf(line)) }));
  const share = (at) => Math.min(1, Math.max(0, at - time.startAt) / (time.endAt - time.startAt));
  // An election is hard to hit exactly.
  const elections = time.elections.filter(({ at }) => Math.abs(time.indexOf(at) - index) <= time.last / 60);
  const spoken = [shortTime(time.timeOf(index)), ...shown.map(({ name, text }) => `${name}: ${text}`)];
  return h.figure(
    { class: 'chart' },
    h.figcaption(h.h3(title), h.span({ class: 'muted' }, help)),
    h.div(
      {
        class: 'plot',
        role: 'slider',
        tabindex: 0,
        'aria-label': title,
        'aria-valuemin': 0,
        'aria-valuemax': time.last,
        'aria-valuenow': index,
        'aria-valuetext': [...spoken, ...elections.map(electionText)].join(', '),
        ...pointing(time, title, index),
      },
      ticks.map((value) => h.span({ class: 'value-tick', vars: { y: value / top } }, h.span(label(value)))),
      timeTicks(time).map((at) => h.span({ class: 'time-tick', vars: { x: share(at) } }, h.span(time.labelOf(at)))),
      time.elections.map(({ at }) => h.span({ class: 'election', vars: { x: share(at) } })),
      h.svg(
        { key: 'lines', viewBox: `0 0 ${time.last} 100`, preserveAspectRatio: 'none', 'aria-hidden': 'true' },
        lines.map((line) => h.path({ key: line.name, class: line.series, d: path(line.values, top) })),
      ),
      time.index !== null && marker(lines, index, time.last, top),
      time.chart === title && tooltip(time.timeOf(index), index / time.last, shown, elections),
    ),
    h.ul(
      { class: 'legend' },
      shown.map((line) => h.li(stroke(line), h.span({ class: 'muted' }, line.short ?? line.name), h.b(line.text))),
    ),
  );
}

/** Handlers that move the pointer with a mouse, a finger or the keyboard. */
function pointing(time, title, index) {
  const move = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    time.point(title, Math.round(((event.clientX - box.left) / box.width) * time.last));
  };
  const steps = { ArrowLeft: -1, ArrowRight: 1, PageDown: -10, PageUp: 10, Home: -time.last, End: time.last };
  return {
    onpointermove: move,
    onpointerdown: move,
    // A finger leaves as soon as it's lifted.
    onpointerleave: (event) => event.pointerType !== 'touch' && time.point(title, null),
    onblur: () => time.chart === title && time.point(title, null),
    onkeydown(event) {
      if (event.key === 'Escape') time.point(title, null);
      if (!Object.hasOwn(steps, event.key)) return;
      event.preventDefault();
      time.point(title, index + steps[event.key]);
    },
  };
}

function marker(lines, index, last, top) {
  const dot = ({ series, values }) =>
    values[index] !== null && h.span({ class: series, vars: { y: values[index] / top } });
  return h.span({ key: 'pointer', class: 'pointer', vars: { x: index / last } }, lines.map(dot));
}

const electionText = ({ at, leader }) => t('{time}: server {leader} was elected', { time: clockTime(at), leader });

function tooltip(at, x, lines, elections) {
  return h.div(
    { key: 'tooltip', class: 'tooltip', vars: { x } },
    h.strong(shortTime(at)),
    lines.map((line) => h.div(stroke(line), h.span(line.name), h.b(line.text))),
    elections.map((election) => h.small(electionText(election))),
  );
}
