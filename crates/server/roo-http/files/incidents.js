// Groups the events of all servers into incidents. One failure makes every server record several events.

/** Events about the same topic belong together if they follow each other within this time. */
const GAP_MS = 30_000;
const REPEATED_LOG_LINE_GAP_MS = 10 * 60_000;

// An event's type is its id without the variant after the dot.
const FAILURES = ['stopped', 'server_lost', 'no_leader', 'slow_disk', 'flood'];
const RECOVERIES = ['started', 'server_back', 'elected', 'leader_found', 'slow_disk_ended', 'flood_ended'];
/** The events that explain an incident, best first. */
const CAUSES = ['members_changed', 'paused', 'stopped', 'server_lost', 'handover', 'no_leader', 'elected'];
const OUTCOMES = ['started', 'server_back', 'elected', 'slow_disk_ended', 'flood_ended', 'server_lost', 'stopped'];
/** Their field `server` names the server concerned, which isn't the one that reports the event. */
const ABOUT_ANOTHER_SERVER = ['server_lost', 'server_back'];
const ABOUT_DISK = ['slow_disk', 'slow_disk_ended'];
/** Warnings in the log that may be part of an incident of the ensemble. */
const ABOUT_PEERS = ['peers', 'leaderless'];
/** translations.js checks that the server has these. */
export const TYPES = [FAILURES, RECOVERIES, CAUSES, OUTCOMES, ABOUT_ANOTHER_SERVER, ABOUT_DISK, ABOUT_PEERS].flat();

/** Adds the event's `type`, if it has an id, and as `subject` the server that it concerns. */
function classify(event) {
  const type = event.id?.split('.')[0];
  return { ...event, type, subject: ABOUT_ANOTHER_SERVER.includes(type) ? Number(event.fields.server) : event.server };
}

function topicOf({ kind, id, type, fields, server, session, text }) {
  if (ABOUT_DISK.includes(type)) return `disk ${server}`;
  // Log lines without an id count as the same if only their numbers and fields differ.
  if (kind === 'log') return `log ${id ?? text.replace(/ [a-z_]+=.*|0x\w+|\d+/g, '')}`;
  if (kind === 'flood') return `flood ${fields?.host ?? session}`;
  if (kind === 'session_expired') return kind;
  return session || kind === 'deletion' ? `${kind} ${session}` : 'ensemble';
}

/** The group that an event continues, if any. */
function groupOf(event, groups) {
  const topic = topicOf(event);
  const recent = (topic, gapMs) =>
    groups.findLast((group) => group.topic === topic && event.at - group.events.at(-1).at <= gapMs);
  if (event.kind === 'log') {
    const isAboutPeers = ABOUT_PEERS.includes(event.type);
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
  const outcome = later.findLast(({ type }) => OUTCOMES.includes(type));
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
