// Reads the objects that Kubernetes stores, without their schemas. Pure.
//
// A protobuf value is "k8s\0" and an envelope {1: {1: apiVersion, 2: kind}, 2: object}. Field 1 of
// every object is its metadata {1: name, 3: namespace, 11: labels}. Other fields keep their numbers.

import { hexOf, startsWith, textOf, utf8 } from "./bytes.mjs";

const MAGIC = utf8("k8s\0");
const DEPTH_MAX = 32;
const FIELD_MAX = 2_000n; // a higher number shows that the bytes are no message
const FIXED_BYTES = { 1: 8, 5: 4 }; // by wire type
const NONE = new Uint8Array();

/** Return a message's fields as [number, bytes or BigInt], or null if it is malformed. */
function fieldsOf(bytes) {
  let at = 0;
  const varint = () => {
    let value = 0n;
    for (let shift = 0n; shift < 70n && at < bytes.length; shift += 7n) {
      value |= BigInt(bytes[at] & 127) << shift;
      if (bytes[at++] < 128) return value;
    }
    return null;
  };
  const found = [];
  while (at < bytes.length) {
    const tag = varint() ?? 0n;
    const [number, type] = [tag >> 3n, Number(tag & 7n)];
    const value = type === 0 || type === 2 ? varint() : (FIXED_BYTES[type] ?? null);
    if (!number || number > FIELD_MAX || value === null) return null;
    const content = type ? bytes.subarray(at, (at += Number(value))) : BigInt.asIntN(64, value);
    found.push([Number(number), content]);
  }
  return at === bytes.length ? found : null;
}

const all = (fields, wanted) =>
  (fields ?? []).flatMap(([number, one]) => (number === wanted && one.length >= 0 ? [one] : []));
const inner = (fields, number) => fieldsOf(all(fields, number)[0] ?? NONE);
const text = (fields, number) => textOf(all(fields, number)[0] ?? NONE) ?? "";

/** Return {kind, apiVersion, name, namespace, labels, isSecret, tree}, or null for other values.
 *
 * `tree()` returns all fields as indented text. Objects in JSON, such as custom resources, lack it. */
export function objectOf(value) {
  const found = startsWith(value, MAGIC) ? fromProtobuf(value) : fromJson(value);
  return found && { ...found, isSecret: found.kind === "Secret" };
}

function fromProtobuf(value) {
  const envelope = fieldsOf(value.subarray(MAGIC.length));
  const [type, object] = [inner(envelope, 1), inner(envelope, 2)];
  if (!text(type, 2)) return null;
  const metadata = inner(object, 1);
  const labels = all(metadata, 11).map(fieldsOf);
  return {
    kind: text(type, 2),
    apiVersion: text(type, 1),
    name: text(metadata, 1),
    namespace: text(metadata, 3),
    labels: labels.map((pair) => `${text(pair, 1)}=${text(pair, 2)}`),
    tree: () => linesOf(object ?? envelope, 0).join("\n"),
  };
}

function fromJson(value) {
  try {
    const { kind, apiVersion, metadata } = value[0] === 0x7b ? JSON.parse(textOf(value)) : {};
    const { name, namespace = "", labels } = metadata ?? {};
    if ([kind, apiVersion, name, namespace].some((one) => typeof one !== "string")) return null;
    const pairs = Object.entries(labels ?? {}).map((pair) => pair.join("="));
    return { kind, apiVersion, name, namespace, labels: pairs };
  } catch {
    return null;
  }
}

/** Kubernetes also writes the fields that are empty; they are left out. */
function linesOf(fields, depth) {
  return fields.flatMap(([number, content]) => {
    const start = `${"  ".repeat(depth)}${number}:`;
    if (typeof content === "bigint") return `${start} ${content}`;
    if (!content.length) return [];
    const words = textOf(content);
    const isLine = words !== null && !/\p{Cc}/u.test(words);
    const nested = !isLine && depth < DEPTH_MAX && fieldsOf(content);
    if (nested) return [start].concat(linesOf(nested, depth + 1));
    if (words !== null) return `${start} ${JSON.stringify(words)}`;
    return `${start} 0x${hexOf(content).replace(/\s/g, "")}`;
  });
}

/** One line for lists, such as "Pod default/web", or null for other values. */
export function summaryOf(value) {
  const found = objectOf(value);
  return found && `${found.kind} ${[found.namespace, found.name].filter(Boolean).join("/")}`;
}
