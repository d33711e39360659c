// The charts of the ensemble or of one server.

import { chart, series, timeline } from './chart.js';
import { h } from './dom.js';
import { language, t } from './i18n.js';
import { loaded } from './parts.js';
import { get, Loaded } from './server.js';
import { bytes, duration, number, serverName } from './words.js';

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
/** The time ranges of the charts. The first one is the default. */
const RANGES = [
  { name: '15m', rangeMs: 15 * MINUTE },
  { name: '1h', rangeMs: HOUR },
  { name: '6h', rangeMs: 6 * HOUR },
  { name: '24h', rangeMs: 24 * HOUR },
];

const compact = new Intl.NumberFormat(language, { notation: 'compact', maximumSignificantDigits: 3 }).format;
const millis = (ms) => (ms < 1000 ? `${number(ms)} ms` : `${number(ms / 1000)} s`);
const COUNT = { format: number, label: compact };
/** Servers measure whole milliseconds. */
export const MILLIS = {
  format: (ms) => (ms === 0 ? '<1 ms' : millis(ms)),
  label: (ms) => (ms === 0 ? '0' : millis(ms)),
};
const BYTES = { format: bytes, label: (value) => (value === 0 ? '0' : bytes(value)) };
/**
 * `isShared` marks what is replicated, and therefore has a single line.
 * @type {(import('./chart.js').Description & { key: string, isShared?: boolean })[]}
 */
const CHARTS = [
  { key: 'reads', title: t('Reads'), help: t('per second'), ...COUNT },
  { key: 'writes', title: t('Writes'), help: t('per second'), ...COUNT },
  { key: 'p99_ms', title: t('Request latency'), help: t('99th percentile'), ...MILLIS },
  { key: 'connections', title: t('Connections'), ...COUNT },
  { key: 'watches', title: t('Watches'), ...COUNT },
  { key: 'sync_ms', title: t('Disk sync'), help: t('99th percentile'), ...MILLIS },
  { key: 'sessions', title: t('Sessions'), isShared: true, ...COUNT },
  { key: 'nodes', title: t('Nodes'), isShared: true, ...COUNT },
  { key: 'memory_bytes', title: t('Memory'), help: t('resident'), ...BYTES },
];

/** How far back the samples reach. */
const spanOf = ({ servers, interval_ms: intervalMs }) => (servers[0].reads.length - 1) * intervalMs;

/** The samples of the day are coarse, so they're only used if they reach further back than an hour. */
async function samplesFor({ rangeMs }) {
  const day = rangeMs > HOUR && (await get('charts', { period: 'day' }));
  return day && spanOf(day) > HOUR ? day : get('charts', { period: 'hour' });
}

export function metrics(app) {
  const samples = new Loaded(app.render);
  let [range] = RANGES;
  let pointer = null;
  const load = () => samples.load(() => samplesFor(range));
  const onPoint = (value) => {
    pointer = value;
    app.render();
  };
  const choose = (chosen) => {
    range = chosen;
    app.replaceQuery({ range: range !== RANGES[0] && range.name });
    load();
  };
  const tab = (one) =>
    h.button(
      { type: 'button', 'aria-pressed': String(one === range), onclick: () => choose(one) },
      duration(one.rangeMs),
    );
  return {
    load,
    open(route) {
      range = RANGES.find(({ name }) => name === route.query.get('range')) ?? RANGES[0];
      pointer = null;
    },
    /** Shows all servers, or `only` one. */
    view(only) {
      const { servers } = app.ensemble;
      return h.section(
        { class: 'charts' },
        h.div(
          { class: 'section-head' },
          h.h2(t('Metrics')),
          h.div({ class: 'tabs', role: 'group', 'aria-label': t('Time range') }, RANGES.map(tab)),
          servers.length > 1 && h.span({ class: 'election-key muted' }, t('Leader election')),
        ),
        loaded(samples, load, (value) => grid(value, servers, only, { ...range, pointer, onPoint })),
      );
    },
  };
}

/** The time axis begins with the first sample in the range, so that the lines fill the charts. */
function grid(samples, servers, only, { rangeMs, pointer, onPoint }) {
  const { end_at: endAt, interval_ms: intervalMs, elections } = samples;
  const recorded = samples.servers.filter(({ id }) => !only || id === only.id);
  const ages = recorded.flatMap(({ reads }) =>
    reads.map((value, index) => (value === null ? 0 : (reads.length - 1 - index) * intervalMs)),
  );
  const spanMs = Math.max(0, ...ages.filter((age) => age <= rangeMs));
  if (spanMs === 0)
    return h.p({ class: 'muted' }, t('Not enough samples for charts. A RooKeeper server takes one every ten seconds.'));
  const time = timeline({ endAt, intervalMs, spanMs, elections, pointer, onPoint });
  /** @param {(typeof CHARTS)[number]} kind */
  const lines = ({ key, isShared }) => linesOf(key, isShared && !only, recorded, servers);
  return h.div(
    { class: 'grid' },
    CHARTS.map((kind) => chart(time, { ...kind, lines: lines(kind) })),
  );
}

function linesOf(key, isShared, recorded, servers) {
  if (isShared) {
    // The median ignores a server that lags.
    const median = (_, index) => {
      const known = recorded.map((one) => one[key][index]).filter((value) => value !== null);
      return known.sort((a, b) => a - b)[known.length >> 1] ?? null;
    };
    return [{ name: t('Ensemble'), series: 'series-all', values: recorded[0][key].map(median) }];
  }
  return recorded.map((one) => {
    const { id } = one;
    const index = servers.findIndex((server) => server.id === id);
    const name = serverName(id);
    return { name, short: id === null ? name : `#${id}`, series: series(index < 0 ? 5 : index), values: one[key] };
  });
}
