// @ts-check
// Polls /status and renders it. Text from the cluster enters the page only through textContent.

/**
 * @typedef {object} Voter
 * @property {number} id
 * @property {string | null} endpoint
 * @property {number | null} logEndOffset
 * @property {number | null} lag
 * @property {number | null} lastFetchAgeMs
 *
 * @typedef {object} Broker
 * @property {number} id
 * @property {string | null} endpoint
 * @property {string | null} rack
 * @property {string} state
 * @property {string} condition
 * @property {number} ledPartitions
 * @property {number | null} replicas
 * @property {boolean} draining
 * @property {boolean} demoted
 * @property {boolean | null} probed
 * @property {{evidence: string, ageMs: number, falseAlarm: boolean} | null} earlyFencing
 *
 * @typedef {object} Election
 * @property {number} timestampMs
 * @property {number} leaderEpoch
 * @property {number} leaderId
 * @property {number | null} previousLeaderId
 * @property {string} reason
 * @property {number} durationMs
 *
 * @typedef {object} Counts
 * @property {number} activeBrokers
 * @property {number} fencedBrokers
 * @property {number} topics
 * @property {number} partitions
 * @property {number} offlinePartitions
 * @property {number | null} underReplicatedPartitions
 *
 * @typedef {object} Plan
 * @property {string} kind
 * @property {string} state
 * @property {number} total
 * @property {number} done
 * @property {number} skipped
 * @property {number} running
 * @property {{count: number, example: string}[]} waits
 *
 * @typedef {object} Pool
 * @property {{id: number, zone: string | null, voter: boolean, problem: string | null}[]} members
 * @property {string | null} nextStep
 *
 * @typedef {object} Status
 * @property {Pool | null} pool
 * @property {Plan | null} plan
 * @property {number} nodeId
 * @property {string} version
 * @property {number} timestampMs
 * @property {{code: string, message: string} | null} reason
 * @property {string | null} clusterId
 * @property {string | null} role
 * @property {number | null} leaderId
 * @property {string} state
 * @property {string[]} notChecked
 * @property {number | null} toleratedFailures
 * @property {string | null} leaderPage
 * @property {{code: string, severity: string, message: string}[]} findings
 * @property {Voter[]} voters
 * @property {Counts | null} counts
 * @property {Broker[]} brokers
 * @property {{topic: string, partition: number, replicas: number[], eligibleReplicas: number[]}[]} offlinePartitions
 * @property {Election[]} elections
 * @property {{timestampMs: number, lags: Record<string, number>}[]} lagHistory
 */

const POLL_MS = 1000;
const TIMEOUT_MS = 3000;
/** A voter that has not fetched for this long is shown as silent. */
const SILENT_MS = 3000;
const SERIES_COLOURS = 7;
const UNKNOWN = "–";
/** The plot area within the chart's view box. */
const PLOT = { left: 44, right: 552, top: 24, bottom: 128 };

/** Plainer words for some of the reasons in a node's log. */
const REASONS = new Map([
  ["started", "this node started"],
  ["fetch timeout", "the leader stopped responding"],
  ["the leader refuses connections", "the leader refused connections"],
  ["the leader's host is silent", "the leader's host stopped responding"],
  ["the leader has handed over", "the leader handed over"],
  ["a Vote request has a higher epoch", "another voter started an election"],
  ["shutting down", "this leader shut down"],
  ["it transfers its leadership", "this leader transferred its leadership"],
  ["its oldest write is stuck", "this leader's disk stalled"],
]);

/** @param {string} id */
function byId(id) {
  const found = document.getElementById(id);
  if (!found) throw new Error(`the page has no element #${id}`);
  return found;
}

/**
 * @param {string} tag
 * @param {string} text
 */
function element(tag, text, className = "") {
  const created = document.createElement(tag);
  created.textContent = text;
  created.className = className;
  return created;
}

/**
 * @param {string} id
 * @param {string} text
 */
function setText(id, text) {
  if (byId(id).textContent !== text) byId(id).textContent = text;
}

/**
 * Replaces only the children that differ, which keeps the user's selection in the others.
 * @param {string} id
 * @param {Element[]} children
 */
function setChildren(id, children) {
  const parent = byId(id);
  children.forEach((child, index) => {
    const old = parent.children[index];
    if (!old) parent.append(child);
    else if (!old.isEqualNode(child)) old.replaceWith(child);
  });
  while (parent.children.length > children.length) parent.lastElementChild?.remove();
}

/** @param {number | null | undefined} value */
const number = (value) => value?.toLocaleString("en-US") ?? UNKNOWN;

/** @param {number} ms */
function duration(ms) {
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 120_000) return `${Number((ms / 1000).toFixed(1))} s`;
  return ms < 7_200_000 ? `${Math.round(ms / 60_000)} min` : `${Math.round(ms / 3_600_000)} h`;
}

/** @param {number} ms */
const dateTime = (ms) =>
  new Date(ms).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "medium" });

/** @param {string | null} text */
const textCell = (text) => element("td", text ?? UNKNOWN, "text");

/** @param {number | null} value */
const numberCell = (value) => element("td", number(value), "number");

/**
 * @param {string} text
 * @param {string} tone
 */
function badgeCell(text, tone) {
  const cell = element("td", "");
  cell.append(element("span", text, `badge ${tone}`));
  return cell;
}

/**
 * @param {string} id
 * @param {HTMLElement[][]} rows
 * @param {string} empty The text of a table without rows.
 */
function setRows(id, rows, empty) {
  const placeholder = element("td", empty, "empty");
  placeholder.setAttribute("colspan", "7");
  const toRow = (/** @type {HTMLElement[]} */ cells) => {
    const row = element("tr", "");
    row.append(...cells);
    return row;
  };
  setChildren(id, (rows.length > 0 ? rows : [[placeholder]]).map(toRow));
}

/**
 * A node remembers a leader that no longer responds until another is elected.
 * @param {Status} status
 */
const hasLeader = (status) => status.leaderId !== null && status.reason?.code !== "no-leader";

/** @param {number} index */
const series = (index) => `series-${index % SERIES_COLOURS}`;

/**
 * @param {Status} status
 * @param {Voter} voter
 */
function voterState(status, voter) {
  if (voter.id === status.leaderId && hasLeader(status)) return badgeCell("leader", "accent");
  if (status.voters.every((other) => other.lastFetchAgeMs === null)) {
    return badgeCell((voter.id === status.nodeId && status.role) || "unknown", "");
  }
  const isSilent = voter.lastFetchAgeMs === null || voter.lastFetchAgeMs > SILENT_MS;
  return isSilent ? badgeCell("not fetching", "bad") : badgeCell("follower", "good");
}

/** @param {Status} status */
function renderVoters(status) {
  const rows = status.voters.map((voter, index) => {
    const age = voter.id === status.leaderId ? null : voter.lastFetchAgeMs;
    return [
      element("td", String(voter.id), `key ${series(index)}`),
      textCell(voter.endpoint),
      voterState(status, voter),
      numberCell(voter.logEndOffset),
      numberCell(voter.lag),
      element("td", age === null ? UNKNOWN : `${duration(age)} ago`, "number"),
    ];
  });
  setRows("voters", rows, "The voters are not known.");
}

/**
 * An active broker shows its condition, unless it is fit or this node does not know it.
 * @param {Broker} broker
 */
function stateCell({ state, condition }) {
  if (state !== "active") return badgeCell(state, state === "fenced" ? "bad" : "warning");
  if (condition === "fit") return badgeCell(state, "good");
  if (condition === "unknown") return badgeCell(state, "");
  return badgeCell(condition, condition === "stalled" ? "bad" : "warning");
}

/**
 * Only the active controller knows about probes and early fencings.
 * @param {Broker} broker
 */
function notesCell({ demoted, draining, probed, earlyFencing: early }) {
  const cell = element("td", "", "notes");
  if (demoted) cell.append(element("span", "demoted", "accent"));
  if (draining) cell.append(element("span", "draining", "accent"));
  if (early) {
    const text = `fenced early ${duration(early.ageMs)} ago (${early.evidence})`;
    const [verdict, tone] = early.falseAlarm ? [", but alive", "warning"] : ["", ""];
    cell.append(element("span", text + verdict, tone));
  }
  if (probed === false) cell.append(element("span", "not probed"));
  return cell;
}

/**
 * @param {number | null} value
 * @param {number} max
 */
function barCell(value, max) {
  const [cell, bar] = [numberCell(value), element("progress", "")];
  bar.setAttribute("value", String((value ?? 0) / max));
  bar.setAttribute("aria-hidden", "true");
  cell.append(bar);
  return cell;
}

/** @param {Status} status */
function renderPool({ pool }) {
  byId("pool").hidden = !pool;
  if (!pool) return;
  setText("pool-step", pool.nextStep ?? "no change is needed");
  const spares = pool.members.filter((member) => !member.voter);
  const rows = spares.map(({ id, zone, problem }) => [
    element("td", String(id)),
    textCell(zone),
    badgeCell(problem ?? "fit", problem ? "warning" : "good"),
  ]);
  setRows("spares", rows, "Every node of the pool is a voter.");
}

/** @param {Status} status */
function renderPlan({ plan }) {
  byId("plan").hidden = !plan;
  if (!plan) return;
  const done = `${number(plan.done)} of ${number(plan.total)} done`;
  setText("plan-summary", `${plan.kind}, ${plan.state}: ${done}, ${number(plan.running)} running`);
  const fraction = (plan.done + plan.skipped) / Math.max(1, plan.total);
  byId("plan-progress").setAttribute("value", String(fraction));
  const waits = plan.waits.map((it) => element("li", `${number(it.count)} waiting: ${it.example}`));
  setChildren("plan-waits", waits);
}

/** @param {Status} status */
function renderMetadata({ counts, brokers, offlinePartitions }) {
  /** @type {(shown: number, all: number) => string} */
  const limit = (shown, all) => (shown < all ? `; showing the first ${number(shown)}` : "");
  const empty = counts ? "None" : "This node has no metadata.";
  setText("topics", number(counts?.topics));
  setText("partitions", number(counts?.partitions));

  const { activeBrokers: active = 0, fencedBrokers: fenced = 0 } = counts ?? {};
  const summary = `${number(active)} active, ${number(fenced)} fenced`;
  setText("broker-count", counts ? summary + limit(brokers.length, active + fenced) : "");
  const mostReplicas = Math.max(1, ...brokers.map((broker) => broker.replicas ?? 0));
  const mostLed = Math.max(1, ...brokers.map((broker) => broker.ledPartitions));
  const brokerRows = brokers.map((broker) => [
    element("td", String(broker.id)),
    textCell(broker.endpoint),
    textCell(broker.rack),
    stateCell(broker),
    barCell(broker.replicas, mostReplicas),
    barCell(broker.ledPartitions, mostLed),
    notesCell(broker),
  ]);
  setRows("brokers", brokerRows, empty);

  const offline = counts?.offlinePartitions ?? 0;
  setText(
    "offline-count",
    offline ? number(offline) + limit(offlinePartitions.length, offline) : "",
  );
  const offlineRows = offlinePartitions.map(({ topic, partition, replicas, eligibleReplicas }) => [
    textCell(topic),
    numberCell(partition),
    textCell(replicas.join(", ")),
    textCell(eligibleReplicas.length > 0 ? `broker ${eligibleReplicas.join(" or ")}` : null),
  ]);
  setRows("offline", offlineRows, empty);
}

/** @param {Status} status */
function renderElections({ elections }) {
  const rows = elections.map((election) => {
    const { previousLeaderId: previous, leaderId: leader } = election;
    return [
      element("td", dateTime(election.timestampMs)),
      numberCell(election.leaderEpoch),
      element("td", previous === null ? String(leader) : `${previous} → ${leader}`),
      textCell(REASONS.get(election.reason) ?? election.reason),
      element("td", duration(election.durationMs), "number"),
    ];
  });
  setRows("elections", rows, "None");
}

/**
 * @param {string} tag
 * @param {Record<string, string | number>} attributes
 */
function shape(tag, attributes, text = "") {
  const created = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) created.setAttribute(name, String(value));
  created.textContent = text;
  return created;
}

/** @param {Status} status */
function renderChart({ lagHistory, voters, elections, timestampMs: now }) {
  const known = now - (lagHistory[0]?.timestampMs ?? now);
  const span = [30_000, 60_000, 120_000].find((ms) => ms >= known) ?? 300_000;
  const points = lagHistory.filter((point) => now - point.timestampMs <= span);
  const peak = Math.max(10, ...points.flatMap((point) => Object.values(point.lags)));
  const unit = 10 ** Math.floor(Math.log10(peak));
  const top = unit * ([1, 2, 4, 6, 8].find((factor) => unit * factor >= peak) ?? 10);
  const { left, right, bottom } = PLOT;
  const x = (/** @type {number} */ ms) => right - ((now - ms) / span) * (right - left);
  const y = (/** @type {number} */ lag) => bottom - (lag / top) * (bottom - PLOT.top);

  const shapes = [0, top / 2, top].flatMap((lag) => {
    const label = lag.toLocaleString("en-US", { notation: "compact" });
    return [
      shape("line", { x1: left, x2: right, y1: y(lag), y2: y(lag) }),
      shape("text", { x: left - 8, y: y(lag) + 4, "text-anchor": "end" }, label),
    ];
  });
  shapes.push(
    shape("text", { x: left, y: bottom + 17 }, `${duration(span)} ago`),
    shape("text", { x: right, y: bottom + 17, "text-anchor": "end" }, "now"),
  );
  let labelled = Infinity;
  for (const election of elections.filter(({ timestampMs }) => now - timestampMs <= span)) {
    const at = x(election.timestampMs);
    shapes.push(shape("line", { class: "election", x1: at, x2: at, y1: PLOT.top, y2: bottom }));
    if (labelled - at > 60) {
      const label = `epoch ${election.leaderEpoch}`;
      shapes.push(shape("text", { x: at, y: PLOT.top - 10, "text-anchor": "end" }, label));
      labelled = at;
    }
  }
  voters.forEach((voter, index) => {
    // A gap in the line is a time at which this node did not know the lag.
    const steps = points.map(({ timestampMs, lags }, at) => {
      const lag = lags[voter.id];
      if (lag === undefined) return "";
      const position = `${x(timestampMs).toFixed(1)} ${y(lag).toFixed(1)}`;
      return points[at - 1]?.lags[voter.id] === undefined ? `M${position}h0` : `L${position}`;
    });
    shapes.push(shape("path", { class: series(index), d: steps.join("") }));
  });
  setChildren("chart", shapes);
}

/**
 * @param {string} tone
 * @param {string} verdict
 * @param {string} reason
 */
function setBanner(tone, verdict, reason) {
  byId("banner").className = tone;
  setText("verdict", verdict);
  setText("reason", reason);
  document.title = `${verdict} · Quorate ${byId("node").textContent}`;
}

/**
 * Counts the partitions that lack a leader or a copy.
 * @param {Status} status
 */
function endangered({ counts }) {
  if (!counts || counts.underReplicatedPartitions === null) return null;
  return counts.offlinePartitions + counts.underReplicatedPartitions;
}

const ATTENTION = "This node is ready, but the cluster needs attention.";
const WHOLE = "The quorum commits, and each partition has its leader and copies.";
/** @type {[string, string, string]} */
const CHECKING = ["", "Checking", "This node cannot judge the partitions or the voters yet."];

/**
 * The tone, the title and the text of the banner for each state of the cluster.
 * @type {Record<string, [string, string, string]>}
 */
const BANNERS = {
  alarm: ["bad", "Alarm", ATTENTION],
  warning: ["warning", "Warning", ATTENTION],
  "waiting-for-replicas": [
    "accent",
    "Waiting for replicas",
    "Some are out of sync, as during a restart.",
  ],
  "healthy-in-part": ["good", "No problems seen", WHOLE],
  healthy: ["good", "Healthy", WHOLE],
};

/** @param {Status} status */
function renderVerdict(status) {
  const { state, notChecked, leaderPage } = status;
  const reason = status.reason?.message;
  if (reason === undefined) {
    setBanner(...(BANNERS[state] ?? CHECKING));
  } else {
    setBanner("bad", "Not ready", reason.charAt(0).toUpperCase() + reason.slice(1));
  }
  byId("scope").hidden = notChecked.length === 0;
  setText("unchecked", `Only the leader knows about: ${notChecked.join("; ")}.`);
  byId("leader-page").hidden = !leaderPage;
  if (leaderPage) byId("leader-page").setAttribute("href", `http://${leaderPage}/`);
}

/** @param {Status} status */
function render(status) {
  const reason = status.reason?.message;
  setText("node", `node ${status.nodeId}`);
  setText("identity", `cluster ${status.clusterId ?? UNKNOWN} · version ${status.version}`);
  renderVerdict(status);
  const findings = status.findings.filter(({ message }) => !reason?.includes(message));
  setChildren(
    "findings",
    findings.map(({ code, severity, message }) =>
      element("li", `${code}: ${message}`, severity === "alarm" ? "bad" : "warning"),
    ),
  );
  setText("role", status.role ?? UNKNOWN);
  const leader = hasLeader(status) ? `node ${status.leaderId}` : "none";
  setText("leader", status.role ? leader : UNKNOWN);
  setText("tolerated", number(status.toleratedFailures));
  setText("endangered", number(endangered(status)));
  renderVoters(status);
  renderChart(status);
  renderMetadata(status);
  renderPool(status);
  renderPlan(status);
  renderElections(status);
}

/** @type {number | undefined} */
let lastResponseMs;

async function poll() {
  /** @type {Status | undefined} */
  let status;
  try {
    const response = await fetch("status", { signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (response.ok) status = await response.json();
  } catch {
    // The banner reports it.
  }
  setTimeout(poll, POLL_MS);
  byId("data").classList.toggle("stale", !status);
  if (status) {
    lastResponseMs = Date.now();
    render(status);
  } else {
    const since = lastResponseMs ? ` The data below is from ${dateTime(lastResponseMs)}.` : "";
    setBanner("bad", "No response", `This node is down or unreachable; still trying.${since}`);
  }
}

poll();
