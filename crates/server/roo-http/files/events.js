// The page Events: what has happened, with one entry for each incident.

import { h } from './dom.js';
import { t, translate } from './i18n.js';
import { incidentsOf } from './incidents.js';
import { command, empty, heading, loaded, when } from './parts.js';
import { get, Loaded } from './server.js';
import { serverLink, serverName, shortTime, visible } from './words.js';

export const SEVERITIES = { error: t('Error'), warning: t('Warning'), note: t('Note') };

export function eventsPage(app) {
  const incidents = incidentList(app);
  return {
    title: () => t('Events'),
    open: incidents.load,
    refresh: incidents.load,
    every: 5000,
    view: () => [
      heading(t('Events'), t('Newest first. Open an entry to see what each server reported.')),
      command(app.address(), 'events'),
      incidents.view(),
    ],
  };
}

/** Loads and shows the incidents: all of them, or those with an event that `isWanted`. */
export function incidentList(app) {
  const log = new Loaded(app.render);
  const withTranslation = (event) => ({ ...event, translated: translate(event) });
  const load = () => log.load(async () => incidentsOf((await get('log')).events.map(withTranslation)));
  const view = (isWanted = (_event) => true) =>
    loaded(log, load, (all) => {
      const shown = all.filter(({ events }) => events.some(isWanted));
      return shown.length === 0
        ? empty(t('No events'), t('Elections, lost servers, warnings and errors of all servers appear here.'))
        : h.ol({ class: 'incidents' }, shown.map(entry));
    });
  return { load, view };
}

const severity = (level) => level !== 'info' && [h.strong({ class: level }, SEVERITIES[level]), ' '];
const pathsOf = ({ paths }) => paths && visible(`: ${paths.join(', ')}`);

function sentence(event) {
  const text = visible(event.translated ?? event.text);
  // If the event names another server, it doesn't matter which one noticed.
  const isComplete = event.server === null || event.subject !== event.server;
  const capitalised = event.kind === 'log' ? text : text.replace(/^./, (first) => first.toUpperCase());
  return [isComplete ? capitalised : t('Server {id}: {text}', { id: event.server, text }), pathsOf(event)];
}

function entry({ key, level, main, outcome, events }) {
  const [{ at }] = events;
  return h.li(
    { key },
    h.details(
      h.summary(
        when(at, shortTime(at)),
        h.span({ class: 'what' }, severity(level), sentence(main), outcome && h.small(sentence(outcome))),
        events.length > 1 && h.span({ class: 'muted' }, t('{count} events', { count: events.length })),
      ),
      h.ol({ class: 'events' }, events.map(eventRow)),
    ),
  );
}

function eventRow(event) {
  const { at, server, level, text, translated } = event;
  return h.li(
    when(at, shortTime(at)),
    h.a({ href: serverLink(server) }, serverName(server)),
    h.span(severity(level), translated ? visible(translated) : h.code({ lang: 'en' }, visible(text)), pathsOf(event)),
  );
}
