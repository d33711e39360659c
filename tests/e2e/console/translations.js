// Checks that the console's Chinese texts match its English ones: node translations.js

import { strict as assert } from 'node:assert';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const ROOT = process.env.REPOSITORY ?? fileURLToPath(new URL('../../..', import.meta.url));
const FILES = join(ROOT, 'crates/server/roo-http/files');
const SOURCES = [
  'crates/cli/roo-cli/src',
  'crates/client/roo-status/src',
  'crates/core',
  'crates/os',
  'crates/security',
  'crates/server',
  'crates/storage',
];
/** Every phrase in these files is part of an event, and needs a translation. */
const EVENT_SOURCES = [
  'crates/server/roo-http/src/console/floods.rs',
  'crates/server/roo-server/src/admin/client_events.rs',
  'crates/server/roo-server/src/admin/leaderless_warning.rs',
  'crates/server/roo-server/src/admin/server_events.rs',
  'crates/server/roo-server/src/client/limit_warnings.rs',
  'crates/server/roo-server/src/replication/ensemble_events.rs',
];

const read = (name) => readFileSync(join(FILES, name), 'utf8');
const placeholders = (text) => [...new Set(text.match(/\{[a-z]\w*\}/gi))].sort().join();

const load = (name) => import(`data:text/javascript,${encodeURIComponent(read(name))}`);
const entries = async (name) => Object.entries((await load(name)).default);

/** The Rust code that writes the server's sentences, without tests and with continued lines joined. */
function serverSource() {
  const files = SOURCES.flatMap((dir) =>
    readdirSync(join(ROOT, dir), { recursive: true }).map((name) => join(dir, name)),
  );
  const code = files.filter((name) => name.endsWith('.rs') && !name.endsWith('tests.rs'));
  return code
    .map((name) => readFileSync(join(ROOT, name), 'utf8'))
    .join('')
    .replace(/\\\n\s*/g, '');
}

/** The server joins its sentences at placeholders and punctuation, so each piece between them must be in its code. */
const isWrittenBy = (source, key) => key.split(/\{\w+\}|[:;,] /).every((piece) => source.includes(piece.trim()));

/** Finds events without a translation, and events that the console expects but the server no longer writes. */
async function eventProblems(source) {
  const patterns = (await entries('zh-events.js')).map(([key]) => key).join('\n');
  const phrases = EVENT_SOURCES.flatMap((name) => {
    const [code] = readFileSync(join(ROOT, name), 'utf8').split('#[cfg(test)]');
    // `count` inflects its noun, which the patterns skip.
    const plain = code.replace(/^\s*\/\/.*|\\\n\s*|count\(\w+, ".*"\)/gm, '');
    return [...plain.matchAll(/"([^"]*)"/g)].map(([, text]) => text).filter((text) => text.includes(' '));
  });
  const untranslated = phrases.filter((text) => text.split(/\{.*?\}|: /).some((piece) => !patterns.includes(piece)));
  const gone = Object.values((await load('incidents.js')).BEGINNINGS).filter((text) => !isWrittenBy(source, text));
  return [
    ...untranslated.map((text) => `zh-events.js: no translation: ${text}`),
    ...gone.map((text) => `incidents.js: the server no longer writes: ${text}`),
  ];
}

/**
 * Finds calls of `warn!` and `error!` whose message has no pattern: the server keeps these log lines as events. A call
 * such as `warn!("{text}")` has no words to check; add the file that builds its text to `EVENT_SOURCES`.
 */
async function logProblems(source) {
  const shape = (text) => text.replace(/(\{.*?\})+/g, '{}');
  const known = new Set((await entries('zh-events.js')).map(([key]) => shape(key)));
  // The message is the first argument that is a string literal.
  const calls = source.matchAll(/\b(?:warn|error)!\((?:(?:[^;"]|"[^"]*")*?,)??\s*"((?:\\.|[^"\\])*)"/g);
  const messages = [...calls].map(([, text]) => text.replace(/\\(["\\])/g, '$1'));
  assert(messages.length > 100, `found only ${messages.length} calls of warn! and error!`);
  return messages
    .filter((text) => /[a-z]/i.test(shape(text)) && !known.has(shape(text)))
    .map((text) => `zh-events.js: no translation: ${text}`);
}

export async function checkTranslations() {
  const scripts = readdirSync(FILES).filter((name) => name.endsWith('.js') && name !== 'i18n.js');
  const problems = [];
  const used = new Set();
  for (const name of scripts.filter((name) => !name.startsWith('zh-'))) {
    for (const [call, key] of read(name).matchAll(/(?<![\w$]|\w\.)t\(\s*(?:'([^'\\\n]*)'\s*[,)]|.*)/g)) {
      if (key === undefined) problems.push(`${name}: the text must be one plain literal: ${call}`);
      else used.add(key);
    }
  }
  const source = serverSource();
  const translated = new Map();
  for (const name of scripts.filter((name) => name.startsWith('zh-'))) {
    for (const [key, text] of await entries(name)) {
      if (placeholders(key) !== placeholders(text)) problems.push(`${name}: other placeholders: ${key}`);
      if (name === 'zh-server.js' || name === 'zh-events.js') {
        if (!isWrittenBy(source, key)) problems.push(`${name}: the server no longer writes: ${key}`);
        continue;
      }
      if (translated.has(key)) problems.push(`${name}: translated twice: ${key}`);
      if (!used.has(key)) problems.push(`${name}: unused: ${key}`);
      translated.set(key, text);
    }
  }
  for (const key of used) if (!translated.has(key)) problems.push(`no translation: ${key}`);
  problems.push(...(await eventProblems(source)), ...(await logProblems(source)));
  assert(problems.length === 0, `\n${problems.join('\n')}`);
}

if (process.argv[1] === fileURLToPath(import.meta.url)) await checkTranslations();
