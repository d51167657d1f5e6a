// Describes outages, and the effect of membership changes on the quorum. Pure.

export const majority = (voters) => Math.floor(voters / 2) + 1;

/** Explain why writes fail, given the members as `cluster` returns them. */
export function outageOf(found) {
  const voters = found.filter((member) => !member.isLearner);
  const healthy = voters.filter((member) => member.status);
  if (healthy.length < majority(voters.length)) {
    const answer = healthy.length === 1 ? "is" : "are";
    return `${healthy.length} of ${voters.length} members ${answer} reachable, so the cluster has no quorum.`;
  }
  if (healthy.some((member) => member.isLeader)) {
    return "This member cannot reach the leader, so writes fail here. Open the console of another member.";
  }
  return "The members are electing a leader. Writes resume after the election.";
}

/** Return the cluster's state as {text, step, kind}: what it can still lose, and what to do. */
export function verdictOf(found) {
  const voters = found.filter((member) => !member.isLearner);
  const missing = found.filter((member) => !member.status);
  const spare = voters.filter((member) => member.status).length - majority(voters.length);
  // A member that was added but never started has no name yet.
  const names = missing.map((member) => (member.root ? member.name : member.peerURLs[0])).join(", ");
  const start = `Start ${names}. A member that has lost its data needs "corum member run".`;
  const hasLeader = found.some(({ status }) => Number(status?.leader ?? 0));
  if (spare < 0 && hasLeader) {
    const step = 'Check --cors and their client URLs, or run "corum doctor".';
    return { text: `The cluster has a leader, but this page cannot reach ${names}.`, step, kind: "warn" };
  }
  if (spare < 0) {
    return { text: "The cluster has no quorum, so writes fail.", step: start, kind: "bad" };
  }
  if (!hasLeader) {
    const step = 'If this lasts, run "corum doctor".';
    return { text: "The cluster has no leader, so writes fail.", step, kind: "bad" };
  }
  const alarm = /alarm:(\w+)/.exec(found.flatMap(({ status }) => status?.errors ?? []).join());
  if (alarm) {
    const step = "The Maintenance page says how to clear it.";
    return { text: `The alarm ${alarm[1]} is active, so writes fail.`, step, kind: "bad" };
  }
  const more = missing.some((member) => !member.isLearner) ? "more " : "";
  const reserve = spare
    ? `The cluster tolerates ${spare} ${more}failure${spare > 1 ? "s" : ""}.`
    : `One ${more}failure stops writes.`;
  if (missing.length) {
    const text = `${names} ${missing.length > 1 ? "are" : "is"} unreachable. ${reserve}`;
    return { text, step: start, kind: more && !spare ? "bad" : "warn" };
  }
  const step = spare ? "" : "Three members would tolerate one.";
  return { text: `All members are running. ${reserve}`, step, kind: "good" };
}

/** Return the warnings to show before a member is added. */
export function beforeAdding({ voters, healthy, isLearner }) {
  if (isLearner) {
    return ["A learner replicates all data but does not vote. Promote it when it has caught up."];
  }
  const now = voters + 1;
  const found = [`The quorum will be ${majority(now)} of ${now} voting members.`];
  if (healthy < majority(now)) {
    found.push(
      `Only ${healthy} ${healthy === 1 ? "is" : "are"} running, so writes will fail until the new ` +
        "member starts, and this cannot be undone. Add it as a learner instead.",
    );
  }
  if (now % 2 === 0) found.push("Growing to an even number does not improve fault tolerance.");
  return found;
}

/** Return the warnings to show before a member is removed. */
export function beforeRemoving({ voters, healthy, isLearner, isHealthy, isLeader }) {
  const found = [
    "Removal is permanent. It can rejoin only as a new member with an empty data directory.",
  ];
  if (isLeader)
    found.push(
      "It is the leader. Transfer leadership first to avoid a pause for an election.",
    );
  if (isLearner) return found;
  const left = voters - 1;
  const leftHealthy = healthy - (isHealthy ? 1 : 0);
  if (left === 0) found.push("It is the only voting member, so it cannot be removed.");
  else if (leftHealthy < majority(left)) {
    found.push(
      `The cluster would stop: its quorum would be ${majority(left)}, with only ${leftHealthy} running.`,
    );
  } else {
    const spare = left - majority(left);
    found.push(
      `The cluster will tolerate ${spare || "no"} failed ${spare === 1 ? "member" : "members"}.`,
    );
  }
  return found;
}
