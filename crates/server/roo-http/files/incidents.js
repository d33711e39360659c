// Groups the events of all servers into incidents. One failure makes every server record several events.

/** Events about the same topic belong together if they follow each other within this time. */
const GAP_MS = 30_000;
const REPEATED_LOG_LINE_GAP_MS = 10 * 60_000;

/** How the server's events begin. `{id}` is the server concerned, if that isn't the one that reports the event. */
export const BEGINNINGS = {
  started: 'started RooKeeper',
  stopped: 'stopped',
  paused: 'this process was paused',
  lost: 'lost server {id}',
  back: 'server {id} is back',
  leaderless: 'no leader',
  handover: 'handing over leadership',
  elected: 'elected leader',
  following: 'following',
  observing: 'observing',
  members: 'the members changed',
  slow: 'the disk has been slow',
  fast: 'the disk was slow',
  flood: 'heavy load from',
  calm: 'the heavy load from',
};
const TYPES = Object.entries(BEGINNINGS).map(([type, text]) => [type, RegExp(`^${text.replace('{id}', '(\\d+)')}`)]);
const FAILURES = ['stopped', 'lost', 'leaderless', 'slow', 'flood'];
const RECOVERIES = ['started', 'back', 'elected', 'following', 'observing', 'fast', 'calm'];
/** The events that explain an incident, best first. */
const CAUSES = ['members', 'paused', 'stopped', 'lost', 'handover', 'leaderless', 'elected'];
const OUTCOMES = ['started', 'back', 'elected', 'fast', 'calm'];

/** Adds the event's `type`, and as `subject` the server that it concerns. */
function classify(event) {
  const [type, pattern] = TYPES.find(([, pattern]) => event.kind !== 'log' && pattern.test(event.text)) ?? [];
  const id = pattern?.exec(event.text)[1];
  return { ...event, type, subject: id === undefined ? event.server : Number(id) };
}

function topicOf({ kind, type, server, session, text }) {
  if (type === 'slow' || type === 'fast') return `disk ${server}`;
  if (kind === 'log') return `log ${text.replace(/ [a-z_]+=.*|0x\w+|\d+/g, '')}`;
  if (kind === 'flood') return `flood ${/from (\S+?):? /.exec(text)?.[1]}`;
  if (kind === 'session_expired') return kind;
  return session || kind === 'deletion' ? `${kind} ${session}` : 'ensemble';
}

/** The group that an event continues, if any. */
function groupOf(event, groups) {
  const topic = topicOf(event);
  const recent = (topic, gapMs) =>
    groups.findLast((group) => group.topic === topic && event.at - group.events.at(-1).at <= gapMs);
  if (event.kind === 'log') {
    const isAboutPeers = /server \d|quorum/.test(event.text);
    return recent(topic, REPEATED_LOG_LINE_GAP_MS) ?? (isAboutPeers ? recent('ensemble', GAP_MS) : undefined);
  }
  // A recovery belongs to its failure, however long ago that was.
  const awaitsIt = (group) => group.topic === topic && group.failed.has(event.subject);
  return (RECOVERIES.includes(event.type) && groups.findLast(awaitsIt)) || recent(topic, GAP_MS);
}

function summarise({ topic, events }) {
  const level = ['error', 'warning', 'info'].find((level) => events.some((event) => event.level === level));
  const worst = events.find((event) => event.level === level);
  const cause = CAUSES.map((type) => events.find((event) => event.type === type)).find(Boolean);
  const main = level === 'error' ? worst : (cause ?? worst);
  const later = events.slice(events.indexOf(main) + 1);
  const outcome = later.findLast(({ type }) => OUTCOMES.includes(type) || type === 'lost' || type === 'stopped');
  return { key: `${topic} ${events[0].at}`, level, main, outcome, events };
}

/**
 * Turns events into incidents, both newest first. An incident has its `events`, oldest first, their worst `level`, the
 * `main` event that explains it, and perhaps an `outcome`.
 */
export function incidentsOf(events) {
  const groups = [];
  for (const event of events.map(classify).reverse()) {
    const group = groupOf(event, groups) ?? { topic: topicOf(event), events: [], failed: new Set() };
    if (group.events.length === 0) groups.push(group);
    group.events.push(event);
    // A member that has started still has to find its leader.
    if (FAILURES.includes(event.type) || (event.type === 'started' && event.server !== null)) {
      group.failed.add(event.subject);
    } else if (RECOVERIES.includes(event.type)) {
      for (const { topic, failed } of groups) if (topic === group.topic) failed.delete(event.subject);
    }
  }
  return groups.map(summarise).reverse();
}
