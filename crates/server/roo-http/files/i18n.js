// English and Chinese. The console's own texts are the keys of their translations; the server's messages have ids.

import common from './zh-common.js';
import events from './zh-events.js';
import hot from './zh-hot.js';
import overview from './zh-overview.js';
import server from './zh-server.js';
import tree from './zh-tree.js';

/** The first of the browser's languages that the console has. */
const isChinese = /^zh\b/i.test(navigator.languages.find((tag) => /^(en|zh)\b/i.test(tag)) ?? 'en');
export const language = isChinese ? 'zh-CN' : 'en';

const translations = new Map(isChinese ? Object.entries({ ...hot, ...overview, ...tree, ...common }) : []);
const PLACEHOLDER = /\{(\w+)\}/;
const counts = new Intl.NumberFormat(language, { maximumFractionDigits: 1 });
const lists = new Intl.ListFormat(isChinese ? language : 'en-GB');

/**
 * Translates a text and fills in its `{placeholders}`. The value `count` chooses between `singular|plural`, and a
 * final `#word` separates texts that are only the same in English. If a value is an element, the result is an array
 * of children.
 */
export function t(key, values = {}) {
  const forms = (translations.get(key) ?? key.replace(/#\w+$/, '')).split('|');
  const { count } = values;
  const text = count === 1 ? forms[0] : forms.at(-1);
  return fill(text, typeof count === 'number' ? { ...values, count: counts.format(count) } : values);
}

function fill(text, values) {
  const parts = text.split(PLACEHOLDER).map((part, index) => (index % 2 === 0 ? part : (values[part] ?? '')));
  return parts.some((part) => typeof part === 'object') ? parts : parts.join('');
}

/** `1, 2 and 3`. */
export const list = (items) => lists.format(items.map(String));

/** Chinese has no spaces between sentences. */
export const SENTENCE_GAP = isChinese ? '' : ' ';

/**
 * A text of the server; see `roo_units::message`.
 * @typedef {{ text: string, id?: string, fields?: Record<string, Field> }} Message
 * @typedef {string | Message | (string | Message)[]} Field
 */

const messages = new Map(isChinese ? Object.entries({ ...server, ...events }) : []);

/**
 * A message in the console's language, or `null` if it only exists in English.
 * @param {Message} message
 * @returns {string | null}
 */
export function translate({ text, id, fields = {} }) {
  if (!isChinese) return text;
  const parts = messages.get(id)?.split(PLACEHOLDER);
  // A server of another version may send other fields.
  const texts = parts?.map((part, index) => (index % 2 === 0 ? part : fieldText(fields[part])));
  return texts?.every((text) => text !== undefined) ? texts.join('') : null;
}

/**
 * @param {Field | undefined} field
 * @returns {string | undefined}
 */
function fieldText(field) {
  if (!Array.isArray(field)) return typeof field === 'object' ? fromServer(field) : field;
  return field.every((item) => typeof item === 'string') ? list(field) : field.map(fieldText).join('；');
}

/**
 * A message in the console's language, or else in English.
 * @param {Message} message
 */
export const fromServer = (message) => translate(message) ?? message.text;

/** @param {Message[]} sentences */
export const paragraph = (sentences) => sentences.map(fromServer).join(SENTENCE_GAP);
