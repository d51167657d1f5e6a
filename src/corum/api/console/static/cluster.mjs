// Reads the members, their status, metrics and alarms.

import { ROOT, call, errorOf, fetchFrom } from "./api.mjs";
import { sums } from "./numbers.mjs";

const STATUS_MS = 3_000;

/** Return all members. `root` is a member's base URL; `isOwn` marks the one that serves the page. */
export async function members(options) {
  const answer = await call("cluster/member/list", { linearizable: false }, options);
  const own = answer.header.member_id;
  const found = answer.members.map((member) => ({
    ...member,
    name: member.name || "(not started)",
    isOwn: member.ID === own,
    root: member.ID === own ? ROOT : rootOf(member.clientURLs),
  }));
  return found.sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
}

function rootOf(urls = []) {
  const url = urls.find((one) => one.startsWith(location.protocol)) ?? urls[0];
  return url ? `${url.replace(/\/$/, "")}/` : null;
}

export const hasLeader = (status) => BigInt(status.leader ?? 0) !== 0n;

/** Return all members, each with its `status`, or with an error text in `problem`. */
export async function cluster(signal) {
  const found = await members({ signal });
  return Promise.all(
    found.map(async (member) => {
      if (!member.root) return { ...member, problem: "has not been started" };
      try {
        const options = { root: member.root, signal, timeout: STATUS_MS };
        const status = await call("maintenance/status", {}, options);
        const isLeader = hasLeader(status) && status.leader === member.ID;
        const text = member.isLearner ? await metrics(member.root, signal).catch(() => "") : "";
        const { corum_is_read_replica: replica, corum_replica_behind: behind } = sums(text);
        return { ...member, status, isLeader, isReplica: replica > 0, isBehind: behind > 0 };
      } catch (error) {
        if (signal?.aborted) throw error;
        return { ...member, problem: error.message };
      }
    }),
  );
}

/** True if this member reports that it has no leader. Needs no login. */
export async function isLeaderless() {
  try {
    const path = "health?exclude=NOSPACE&exclude=CORRUPT";
    return (await fetchFrom(ROOT, path, { timeout: STATUS_MS })).status === 503;
  } catch {
    return false;
  }
}

export async function metrics(root, signal) {
  const answer = await fetchFrom(root, "metrics", { signal, timeout: STATUS_MS });
  if (!answer.ok) throw await errorOf(answer);
  return answer.text();
}

/** Return the active alarms, or none without a leader, when they cannot be read. */
export async function alarms(found, signal) {
  if (!leaderOf(found)) return [];
  const options = { signal, timeout: STATUS_MS }; // the leader may just have been lost
  const answer = await call("maintenance/alarm", { action: "GET" }, options);
  return answer.alarms ?? [];
}

export const leaderOf = (found) => found.find((member) => member.isLeader);

/** Return how many entries a member is behind the leader, or null if unknown. */
export function lag(member, leader) {
  if (!member.status || !leader) return null;
  const behind = BigInt(leader.status.raftIndex) - BigInt(member.status.raftAppliedIndex);
  return behind > 0n ? behind : 0n;
}
