// The page of one server: its state, problems, charts and incidents.

import { h } from './dom.js';
import { findingList, serverTable, settingsTable, waitingFor } from './ensemble.js';
import { incidentList } from './events.js';
import { t } from './i18n.js';
import { metrics } from './metrics.js';
import { heading } from './parts.js';
import { serverName } from './words.js';

export function serverPage(app) {
  const charts = metrics(app);
  const incidents = incidentList(app);
  const refresh = () => Promise.all([charts.load(), incidents.load()]);
  // A standalone server has no id.
  let id = null;
  return {
    title: () => serverName(id),
    open(route) {
      id = /^\d+$/.test(route.rest[0]) ? Number(route.rest[0]) : null;
      charts.open(route);
      return refresh();
    },
    refresh,
    every: 10_000,
    view() {
      if (!app.ensemble) return [heading(serverName(id)), waitingFor(app)];
      const { servers, findings, settings } = app.ensemble;
      const back = h.a({ href: '#/' }, t('All servers'));
      const server = servers.find((one) => one.id === id);
      if (!server) return heading(t('The ensemble has no such server'), back);
      return [
        heading(serverName(id), back),
        serverTable(app, [server]),
        findingList(findings.filter((finding) => finding.servers.includes(server.name))),
        settingsTable(settings),
        charts.view(server),
        h.section(
          h.h2(t('Events')),
          incidents.view((event) => event.server === id || event.subject === id),
        ),
      ];
    },
  };
}
