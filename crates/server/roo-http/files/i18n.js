// English and Chinese. The English text is the key of its translation.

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

/** Findings quote logs, and so clients. These limits bound the work of matching. */
const LONGEST_SENTENCE = 1000;
const DEEPEST_NESTING = 5;
const SERVERS = String.raw`servers? [^\s,]+?(?:, [^\s,]+?)*(?: and [^\s,]+?)?`;

function placeholderSource(name) {
  if (name === '_') return String.raw`\S+`;
  if (name.startsWith('servers')) return `(?<${name}>${SERVERS})`;
  if (name === 'client') return String.raw`(?<client>\S+(?: \(.+?\))?)`;
  return /^(text|path)/.test(name) ? `(?<${name}>.+?)` : String.raw`(?<${name}>\S+)`;
}

/** The server's sentences as regular expressions, each with its translation. */
const patterns = Object.entries(isChinese ? { ...server, ...events } : {}).map(([english, chinese]) => {
  const escape = (text) => text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&');
  const parts = english.split(PLACEHOLDER).map((part, index) => (index % 2 === 0 ? escape : placeholderSource)(part));
  return [new RegExp(`^${parts.join('')}$`), chinese];
});

function translatePhrase(text, depth) {
  if (depth > DEEPEST_NESTING || text.length > LONGEST_SENTENCE) return text;
  if (new RegExp(`^${SERVERS}$`).test(text))
    return `服务器 ${text
      .replace(/^servers? /, '')
      .replaceAll(', ', '、')
      .replace(' and ', ' 和 ')}`;
  const [pattern, chinese] = patterns.find(([pattern]) => pattern.test(text)) ?? [];
  if (!pattern) return text;
  const translate = (phrases) => phrases.map((phrase) => translatePhrase(phrase, depth + 1)).join('；');
  const values = Object.entries(pattern.exec(text).groups ?? {}).map(([name, value]) => [
    name,
    /^(text|state|kind|servers)/.test(name) ? translate(name === 'texts' ? value.split('; ') : [value]) : value,
  ]);
  return fill(chinese, Object.fromEntries(values));
}

/** Translates what the server has written in English. Unknown sentences stay as they are. */
export function fromServer(text) {
  if (!isChinese || !text) return text;
  const translate = (sentence) => {
    const english = sentence.replace(/\.$/, '');
    const chinese = translatePhrase(english, 0);
    if (chinese === english) return sentence;
    return english === sentence ? chinese : `${chinese}。`;
  };
  return text
    .split(/(?<=\.) /)
    .map(translate)
    .join(' ')
    .replaceAll('。 ', '。');
}

/** Translates an event, or returns `null` if no pattern matches. The `name=value` fields of a log line are kept. */
export function fromEvent(text) {
  if (!isChinese) return text;
  // The first `name=value` may still be part of the message.
  const fields = [...text.matchAll(/ [a-z_]+=/g)].slice(0, 2);
  for (const message of [...fields.map(({ index }) => text.slice(0, index)), text]) {
    const chinese = translatePhrase(message, 0);
    if (chinese !== message) return chinese + text.slice(message.length);
  }
  return null;
}
