// Lists a flat key space as folders. Skipping a subfolder takes one request, whatever its size.

import { after, prefixEnd, rangeOf, startsWith } from "./bytes.mjs";
import { contains } from "./search.mjs";

const SLASH = 47;
const BATCH_KEYS = 500;

/** List up to `size` entries directly below `prefix`, starting at the key `from`.
 *
 * `range({key, range_end, limit})` must return `{kvs, count, revision}`. An entry is `{key,
 * record}`, or with `isTree` also a folder `{key, keys}`, where `keys` counts its keys. `next`
 * is the first key of the next page, or null. */
export async function list({ prefix, from, isTree, size }, range) {
  const [first, end] = rangeOf(prefix);
  const base = prefix.lastIndexOf(SLASH) + 1;
  const entries = [];
  let at = from ?? first;
  let folder = null;
  let revision = null;
  let total = null;
  while (at !== null) {
    const answer = await range({ key: at, range_end: end, limit: isTree ? BATCH_KEYS : size + 1 });
    revision ??= answer.revision;
    total ??= answer.count;
    if (folder) folder.keys = Math.max(1, folder.keys - answer.count);
    folder = null;
    at = null;
    for (const [index, record] of answer.kvs.entries()) {
      if (folder && startsWith(record.key, folder.key)) continue;
      if (folder) folder.keys -= answer.count - index;
      folder = null;
      if (entries.length === size) return { entries, next: record.key, revision, total };
      const name = isTree ? folderOf(record.key, base) : null;
      // Start with the count of all remaining keys; those after the folder are subtracted later.
      if (name) folder = { key: name, keys: answer.count - index };
      entries.push(folder ?? { key: record.key, record });
    }
    if (answer.count > answer.kvs.length) {
      at = folder ? prefixEnd(folder.key) : after(answer.kvs.at(-1).key);
      if (folder && at.length === 1 && at[0] === 0) at = null; // no key follows this folder
    }
  }
  return { entries, next: null, revision, total };
}

/** Return the key's first folder after `base`, or null. Leading slashes belong to its name. */
export function folderOf(key, base) {
  let at = base;
  while (key[at] === SLASH) at++;
  const slash = key.indexOf(SLASH, at);
  return slash < 0 ? null : key.slice(0, slash + 1);
}

/** True if this list has a row for `key` itself, rather than for its folder. */
export function isListed(key, { prefix, isTree, find }) {
  if (!startsWith(key, prefix)) return false;
  if (find) return contains(key, find);
  return !isTree || folderOf(key, prefix.lastIndexOf(SLASH) + 1) === null;
}

/** The folder that lists `key`: all of it up to its last slash. */
export const folderAround = (key) => key.slice(0, key.lastIndexOf(SLASH) + 1);

/** The folders above and including `prefix`, outermost first. */
export function crumbs(prefix) {
  const found = [];
  for (let at = 0; at < prefix.length;) {
    const folder = folderOf(prefix, at);
    if (folder === null) break;
    found.push(folder);
    at = folder.length;
  }
  return found;
}
