// Numbers, times, paths and names as people read them.

import { language, t } from './i18n.js';

const SECOND = 1000;
const MINUTE = 60 * SECOND;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;

/** How far the server's clock is ahead of the browser's, in ms. */
export const clock = { ahead: 0 };
export const now = () => Date.now() + clock.ahead;

const whole = new Intl.NumberFormat(language, { maximumFractionDigits: 0 });
const tenths = new Intl.NumberFormat(language, { maximumFractionDigits: 1 });

export function number(value) {
  if (value === null || value === undefined) return '–';
  return (Math.abs(value) < 10 ? tenths : whole).format(value);
}

export function bytes(value) {
  if (value === null || value === undefined) return '–';
  const units = ['bytes', 'kB', 'MB', 'GB', 'TB', 'PB'];
  let unit = 0;
  let amount = value;
  while (amount >= 999.5 && unit < units.length - 1) {
    amount /= 1000;
    unit += 1;
  }
  return unit === 0 ? t('{count} byte|{count} bytes', { count: value }) : `${number(amount)} ${units[unit]}`;
}

/** A length of time in its largest unit, such as `3 min`. */
export function duration(ms) {
  if (ms === null || ms === undefined) return '–';
  if (ms < SECOND) return `${number(ms)} ms`;
  if (ms < MINUTE) return t('{count} s', { count: Math.floor(ms / SECOND) });
  if (ms < HOUR) return t('{count} min', { count: Math.floor(ms / MINUTE) });
  if (ms < 2 * DAY) return t('{count} h', { count: Math.floor(ms / HOUR) });
  return t('{count} days', { count: Math.floor(ms / DAY) });
}

export function ago(at) {
  const passed = now() - at;
  // Clocks of servers may differ a little.
  if (passed < -5 * SECOND) return t('in {duration}', { duration: duration(-passed) });
  return passed < SECOND ? t('just now') : t('{duration} ago', { duration: duration(passed) });
}

const pad = (value, length = 2) => String(value).padStart(length, '0');

export function clockTime(at) {
  const date = new Date(at);
  return `${pad(date.getHours())}:${pad(date.getMinutes())}:${pad(date.getSeconds())}`;
}

export function dateTime(at) {
  const date = new Date(at);
  // Nodes that have existed from the start have no time.
  if (Number.isNaN(date.getTime()) || at === 0) return '–';
  return `${date.getFullYear()}-${pad(date.getMonth() + 1)}-${pad(date.getDate())} ${clockTime(at)}`;
}

/** The time alone if it's today. */
export function shortTime(at) {
  const full = dateTime(at);
  return full.slice(0, 10) === dateTime(now()).slice(0, 10) ? full.slice(11) : full;
}

/** Characters that have no width or change the direction of the text, except within an emoji. */
const INVISIBLE =
  /[\u0000-\u001f\u007f-\u009f\u00ad\u061c\u200b\u200c\u200e\u200f\u2028-\u202e\u2060-\u206f\ufeff]|(?<![\p{Extended_Pictographic}\ufe0f])\u200d/gu;

/** Makes every character of a name visible. */
export function visible(text) {
  return text
    .replace(INVISIBLE, (character) => `\\u{${character.codePointAt(0).toString(16)}}`)
    .replace(/^ +| +$/g, (spaces) => '␣'.repeat(spaces.length));
}

/** Shortens a long name in the middle, where names differ least. */
export function shorten(text, length = 120) {
  if (text.length <= length) return text;
  const half = Math.floor((length - 1) / 2);
  return `${text.slice(0, half)}…${text.slice(-half)}`;
}

/** A server that listens on all addresses only knows that. */
export const reachable = (address) => address?.replace(/^(0\.0\.0\.0|\[::\]):/, `${location.hostname}:`);

/** An address without its port. */
export const hostOf = (address) => address?.replace(/:\d+$/, '') ?? null;

export const lastName = (path) => path.slice(path.lastIndexOf('/') + 1);
export const parentOf = (path) => path.slice(0, path.lastIndexOf('/')) || '/';
export const childOf = (path, name) => (path === '/' ? `/${name}` : `${path}/${name}`);

/** The address of a node's page. */
export function treeLink(path) {
  return `#/tree/${path.split('/').slice(1).map(encodeURIComponent).join('/')}`;
}

/** A standalone server's id is `null`. */
export const serverName = (id) => (id === null ? t('Server') : t('Server {id}', { id }));
export const serverLink = (id) => `#/server/${id ?? ''}`;

/** Quotes a word for a shell, if it needs that. */
export function quote(word) {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/** How long ago a moment was, such as `3 min`. */
export const since = (at) => duration(Math.max(0, now() - at));
