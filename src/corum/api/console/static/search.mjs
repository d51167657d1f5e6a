// Substring search. etcd matches only prefixes, so this reads all key names. Pure.

import { after, rangeOf, shown } from "./bytes.mjs";

const BATCH_KEYS = 5_000;
const REQUESTS_MAX = 40;

/** True if the key's displayed name contains `text`, ignoring case. */
export const contains = (key, text) => shown(key).toLowerCase().includes(text.toLowerCase());

/** Like `list`, for the keys that contain `text`.
 *
 * `next` is also set when the search reaches its read limit before the page is full. */
export async function search({ prefix, text, from, size }, range) {
  const [first, end] = rangeOf(prefix);
  const entries = [];
  let at = from ?? first;
  let revision = null;
  for (let asked = 0; asked < REQUESTS_MAX; asked++) {
    const answer = await range({ key: at, range_end: end, limit: BATCH_KEYS });
    revision ??= answer.revision;
    for (const record of answer.kvs) {
      if (!contains(record.key, text)) continue;
      if (entries.length === size) return { entries, next: record.key, revision };
      entries.push({ key: record.key, record });
    }
    if (answer.count <= answer.kvs.length) return { entries, next: null, revision };
    at = after(answer.kvs.at(-1).key);
  }
  return { entries, next: at, revision };
}
