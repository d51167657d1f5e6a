// The Overview page: members, alarms and load.

import { ROOT } from "./api.mjs";
import { alarms, cluster, lag, leaderOf, metrics } from "./cluster.mjs";
import { badge, card, facts, h, patchChildren, renew, repeat, svg, table } from "./dom.mjs";
import { integrityOf } from "./integrity.mjs";
import { bytes, hexId, linePath, perSecond, rates, sums, whole } from "./numbers.mjs";
import { verdictOf } from "./quorum.mjs";
import { hrefOf } from "./route.mjs";
import { spaceCard } from "./space.mjs";

const REFRESH_MS = 2_000;
const SAMPLES = 90;
const SLOTS_MIN = 30; // short lines are stretched
const WIDTH = 240;
const HEIGHT = 48;

// Title, metric, whether to sum over all members, and formatter.
const LINES = [
  ["Requests", "grpc_server_started_total", true, perSecond],
  ["Puts", "etcd_mvcc_put_total", false, perSecond],
  ["Deletes", "etcd_mvcc_delete_total", false, perSecond],
  ["Watch events", "etcd_debugging_mvcc_events_total", true, perSecond],
  ["Entries committed", "etcd_server_proposals_committed_total", false, perSecond],
  [
    "Bytes sent",
    "etcd_network_client_grpc_sent_bytes_total",
    true,
    (one) => (one === null ? "–" : bytes(Math.round(one))),
  ],
];

export function show(place, query, signal) {
  const verdict = h("div", { role: "status" });
  const about = h("div");
  const raised = h("div");
  const space = spaceCard();
  const list = h("div");
  const lines = LINES.map(lineOf);
  place.append(
    h("h1", null, "Overview"),
    verdict,
    raised,
    about,
    space.element,
    card("Members", list),
    card(
      "Per second",
      h(
        "div",
        { class: "lines" },
        lines.map((line) => line.element),
      ),
    ),
  );
  const samples = new Map();
  repeat(
    async () => {
      const found = await cluster(signal).catch((error) => {
        verdict.replaceChildren(); // it may no longer be true
        throw error;
      });
      patchChildren(verdict, [verdictNote(verdictOf(found))]);
      const own = await sample(found, samples, signal);
      renew(list, memberTable(found, samples));
      about.replaceChildren(aboutCluster(found, own));
      space.draw(found, (member) => samples.get(member.root)?.at(-1)?.sums);
      for (const line of lines) line.draw(samples);
      // Last: without a quorum this answers only after seconds.
      const now = await alarms(found, signal);
      raised.replaceChildren(...now.map((alarm) => alarmOf(alarm, found)));
    },
    REFRESH_MS,
    signal,
  );
}

/** Sample each member's metrics, and return those of the member that serves the page. */
async function sample(found, samples, signal) {
  await Promise.all(
    found
      .filter((member) => member.status)
      .map(async (member) => {
        const text = await metrics(member.root, signal).catch(() => null);
        if (text === null) return;
        const kept = samples.get(member.root) ?? [];
        kept.push({ at: performance.now(), sums: sums(text), ...integrityOf(text, Date.now() / 1e3) });
        samples.set(member.root, kept.slice(-SAMPLES - 1));
      }),
  );
  return samples.get(ROOT)?.at(-1)?.sums ?? {};
}

const verdictNote = ({ text, step, kind }) =>
  h("p", { class: `note ${kind}` }, h("strong", null, text), " ", step);

function aboutCluster(found, own) {
  const leader = leaderOf(found);
  const status = found.find((member) => member.isOwn)?.status;
  return facts([
    ["Leader", leader ? leader.name : badge("none", "bad")],
    [
      "Keys",
      own.etcd_debugging_mvcc_keys_total === undefined
        ? "–"
        : whole(own.etcd_debugging_mvcc_keys_total),
    ],
    status && ["Revision", whole(status.header.revision)],
    status && ["Database", bytes(status.dbSize)],
    status && ["Version", status.version],
    status && ["Cluster ID", h("code", null, hexId(status.header.cluster_id))],
  ]);
}

function alarmOf({ memberID, alarm }, found) {
  const name = found.find((member) => member.ID === memberID)?.name ?? hexId(memberID);
  const text = {
    NOSPACE: "is out of space, so writes are refused",
    CORRUPT: "has inconsistent data",
  };
  return h(
    "p",
    { class: "note bad" },
    `${name} ${text[alarm] ?? `raised ${alarm}`}. `,
    h("a", { href: hrefOf("maintenance") }, "What to do"),
  );
}

export function roleOf(member) {
  if (!member.root) return badge("not started", "warn");
  if (member.problem) return badge("unreachable", "bad");
  if (member.isLeader) return badge("leader", "good");
  if (member.isBehind) return badge("read replica, behind", "warn");
  if (member.isReplica) return badge("read replica");
  return member.isLearner ? badge("learner", "warn") : badge("follower");
}

function memberTable(found, samples) {
  const leader = leaderOf(found);
  const rows = found.map((member) => {
    const { status, problem } = member;
    const name = [
      h("strong", null, member.name),
      member.isOwn && h("small", null, " (this member)"),
    ];
    if (problem) return { id: member.ID, cells: [name, roleOf(member), problem, "", "", "", ""] };
    const { scrub = "–", repairs = [] } = samples.get(member.root)?.at(-1) ?? {};
    const behind = lag(member, leader);
    const others = (status.errors ?? []).filter((text) => !text.includes("alarm:")); // see above
    const errors = others.map((text) => badge(text, "bad"));
    return {
      id: member.ID,
      cells: [
        name,
        [roleOf(member), errors],
        `${bytes(status.dbSize)}, ${bytes(status.dbSizeInUse)} in use`,
        `${whole(status.raftIndex)} / ${whole(status.raftTerm)}`,
        behind === null ? "–" : behind > 1000n ? badge(whole(behind), "warn") : whole(behind),
        [scrub, " ", repairs.map((text) => badge(text, "warn"))],
        status.version,
      ],
    };
  });
  return table(
    ["Member", "Role", "Database", "Index / term", "Lag", "Last scrub", "Version"],
    rows,
    "There are no members.",
  );
}

function lineOf([name, metric, isOfAll, write]) {
  const path = svg("path", { class: "line" });
  const area = svg("path", { class: "area" });
  const now = h("b", null, "–");
  const most = h("small");
  const chart = svg(
    "svg",
    { viewBox: `0 -2 ${WIDTH} ${HEIGHT + 4}`, preserveAspectRatio: "none", "aria-hidden": "true" },
    area,
    path,
  );
  const draw = (samples) => {
    const counted = [...samples].filter(([root]) => isOfAll || root === ROOT);
    const values = rates(
      counted.map(([, kept]) => kept),
      metric,
    );
    if (!values.length) return;
    const slots = Math.max(SLOTS_MIN, values.length);
    const drawn = linePath(values, slots, WIDTH, HEIGHT);
    path.setAttribute("d", drawn || "M0 0");
    const isWhole = !values.includes(null);
    const left = WIDTH - (values.length - 1) * (WIDTH / (slots - 1));
    area.setAttribute("d", isWhole ? `${drawn}V${HEIGHT}H${left.toFixed(1)}Z` : "M0 0");
    now.textContent = write(values.at(-1));
    most.textContent = `peak ${write(Math.max(...values.map((one) => one ?? 0)))}`;
  };
  return { element: h("figure", null, h("figcaption", null, name, now, most), chart), draw };
}
