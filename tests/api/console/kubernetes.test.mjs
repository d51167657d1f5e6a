import assert from "node:assert/strict";
import { test } from "node:test";

import { utf8 } from "../../../src/corum/api/console/static/bytes.mjs";
import { objectOf, summaryOf } from "../../../src/corum/api/console/static/kubernetes.mjs";

const field = (number, ...parts) => {
  const content = parts.flatMap((part) => (typeof part === "string" ? [...utf8(part)] : part));
  return [(number << 3) | 2, content.length, ...content];
};
const MINUS_ONE = [8, ...Array(9).fill(255), 1];
const POD = Uint8Array.from([
  ...utf8("k8s\0"),
  ...field(1, field(1, "v1"), field(2, "Pod")),
  ...field(
    2,
    field(1, field(1, "web"), field(2, "")),
    field(2, MINUS_ONE, field(2, "a\nb"), field(3, [255, 0])),
  ),
]);

test("an object is a tree of texts, numbers and bytes", () => {
  assert.equal(summaryOf(POD), "Pod web");
  assert.equal(objectOf(POD).tree(), '1:\n  1: "web"\n2:\n  1: -1\n  2: "a\\nb"\n  3: 0xff00');
});

test("a damaged object raises no error", () => {
  assert.equal(objectOf(POD.subarray(0, -1)), null);
  for (const at of POD.keys())
    for (let byte = 0; byte < 256; byte++) {
      const damaged = POD.slice().fill(byte, at, at + 1);
      assert.doesNotThrow(() => objectOf(damaged)?.tree());
    }
});

test("objects in JSON are recognised, and other values are not", () => {
  const secret = { kind: "Secret", apiVersion: "v1", metadata: { name: "db" } };
  assert.ok(objectOf(utf8(JSON.stringify(secret))).isSecret);
  for (const other of ["", "{", '{"kind":"Secret"}', "k8s:enc:aescbc:v1:key:"])
    assert.equal(objectOf(utf8(other)), null);
});
