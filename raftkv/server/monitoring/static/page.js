// Polls the node and shows its answers. Everything is inserted as text; the server's policy forbids anything else.

import { clock, drawChart, drawTimeline, element, short } from "./charts.js";

const POLL_MS = 1000;
const TIMEOUT_MS = 3000;
const MIN_SPAN_MS = 60e3;
const MAX_SPAN_MS = 300e3;
const COLORS = 5;
const BACKUP_MARGIN_MS = 10e3; // as in raftkv doctor
const FRESH_MS = 2500; // an older count is shown with its age

const THROUGHPUT = [
  { key: "reads_per_s", label: "Reads", color: "c0" },
  { key: "writes_per_s", label: "Writes", color: "c1" },
  { key: "others_per_s", label: "Other", color: "other" },
  { key: "errors_per_s", label: "Errors", color: "bad" },
];
const LATENCY = [
  { key: "read_p99_ms", label: "Reads", color: "c0" },
  { key: "write_p99_ms", label: "Writes", color: "c1" },
  { key: "fsync_p99_ms", label: "fsync", color: "c2" },
];
const ROLE_COLORS = { leader: "good", follower: "muted", unreachable: "bad", not_admitted: "bad" };
const SHORTAGES = {
  quota: { title: "Quota reached", remedy: "Delete data, or raise the setting quota_bytes." },
  disk: { title: "Disk full", remedy: "Free some space, or enlarge the disk." },
  voters: { title: "Too many voters are full", remedy: "Give those voters more space." },
  descriptors: { title: "Too many open files", remedy: "Close some files, or raise the limit (ulimit -n)." },
  other: { title: "Cannot store writes" },
};

const byId = (id) => document.getElementById(id);
const whole = (value) => (value == null ? "–" : value.toLocaleString("en"));
const plural = (count, noun) => `${whole(count)} ${noun}${count === 1 ? "" : "s"}`;
const capitalized = (word) => word[0].toUpperCase() + word.slice(1);
const sentence = (text) => capitalized(text).replace(/\.?$/, ".");
const names = (list) => new Intl.ListFormat("en").format(list);
const latency = (ms) => (ms == null ? "–" : !ms ? "< 1 ms" : ms < 999.5 ? `${short(ms)} ms` : `${short(ms / 1000)} s`);
const withAge = (text, ms) => (ms < FRESH_MS ? text : `${text}, as of ${duration(ms)} ago`);

let authorization = null; // kept only in this page's memory
let answeredAt = null;
let clockOffset = 0; // Date.now() minus the node's monotonic clock

function bytes(size) {
  const power = Math.min(Math.floor(Math.log2(Math.max(size, 1)) / 10), 4);
  const value = size / 1024 ** power;
  return `${value.toFixed(power && value < 10 ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

function duration(ms) {
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 120e3) return `${(ms / 1000).toFixed(ms < 10e3 ? 1 : 0)} s`;
  if (ms < 7200e3) return `${Math.round(ms / 60e3)} min`;
  return ms < 172800e3 ? `${Math.round(ms / 3600e3)} h` : `${Math.round(ms / 86400e3)} days`;
}

/** Replace the children of `node`, unless nothing has changed: that would clear the reader's selection. */
function update(node, ...children) {
  const same = children.length === node.childNodes.length;
  if (!same || children.some((child, at) => !child.isEqualNode(node.childNodes[at]))) node.replaceChildren(...children);
}

/** Fill a table. `columns` maps each heading to the class of its cells. */
function fillTable(id, columns, rows, emptyText) {
  const classes = Object.values(columns);
  const headings = Object.keys(columns);
  const cell = (tag, content, at) => {
    const node = element(tag, classes[at], content);
    node.dataset.heading = headings[at];
    return node;
  };
  const row = (tag, contents) => element("tr", "", ...contents.map((content, at) => cell(tag, content, at)));
  const empty = Object.assign(element("td", "empty", emptyText), { colSpan: classes.length });
  const body = rows.length ? rows.map((cells) => row("td", cells)) : [element("tr", "", empty)];
  update(byId(id), element("thead", "", row("th", headings)), element("tbody", "", ...body));
}

/** Stack the cells of each table that would otherwise have columns out of view. */
function fitTables() {
  for (const box of document.querySelectorAll(".scroll")) {
    const { scrollTop } = box;
    box.classList.remove("stacked");
    box.classList.toggle("stacked", box.scrollWidth > box.clientWidth);
    if (box.scrollTop !== scrollTop) box.scrollTop = scrollTop;
  }
}

function colorOf(status, name) {
  const position = status.nodes.findIndex((node) => node.name === name);
  return position < 0 ? "other" : `c${position % COLORS}`;
}

const memberLabel = (status, name) => element("span", "", element("span", `dot ${colorOf(status, name)}`), name);

function showHealth(text, color) {
  const badge = byId("health");
  if (badge.textContent !== text) badge.textContent = text;
  badge.className = `badge ${color}`;
}

/** Show a banner for each of `notices` ({title, text, color}). */
function showNotices(notices) {
  const banner = ({ title, text, color }) => element("p", `notice ${color}`, element("b", "", `${title}.`), ` ${text}`);
  update(byId("notices"), ...notices.map(banner));
}

/** A follower needs only its leader, which may well reach the voters that the follower does not. */
const cannotCommit = ({ node, status, failures_tolerated }) =>
  !status.leader || (status.leader === node && failures_tolerated < 0);

function outageNotice({ node, status, failures_tolerated }) {
  const isMissing = ({ membership, role }) => membership === "voter" && (role === "silent" || role === "unreachable");
  const missing = status.nodes.filter(isMissing).map(({ name }) => name);
  const fallback = failures_tolerated < 0 && missing.length ? `waiting for ${names(missing)}` : "waiting for an election";
  const state = status.leader ? "cannot reach a majority of the voters" : "has no leader";
  const text = `${node} ${state}; ${status.waiting || fallback}.`; // a member's name may follow, and keeps its case
  return { title: "Writes cannot succeed at this node", text, color: "bad" };
}

/** Return a notice for each cause of a shortage, with the leader's first. Only the leader refuses writes. */
function shortageNotices(overview) {
  const { status, shortages } = overview;
  const leaders = shortages.find(({ node }) => node === status.leader);
  return [...new Set([leaders ?? [], shortages].flat().map(({ cause }) => cause))].map((cause) => {
    const members = shortages.filter((each) => each.cause === cause);
    const { title, remedy = sentence(members[0].reason) } = SHORTAGES[cause];
    let effect = leaders || cannotCommit(overview) ? "" : "The leader still accepts writes. ";
    if (leaders?.cause === cause) {
      effect = leaders.refuses_all
        ? "All writes are refused, and reads still succeed. "
        : "Writes that add data are refused. Reads and deletions still succeed. ";
    }
    const where = cause === "voters" ? "" : ` on ${names(members.map(({ node }) => node))}`;
    return { badge: title, title: title + where, text: effect + remedy, color: leaders ? "bad" : "warn" };
  });
}

function noticesOf(overview) {
  const refusal = overview.status.shards?.refusal;
  return [
    ...(cannotCommit(overview) ? [outageNotice(overview)] : []),
    ...(refusal ? [{ title: "This group does not serve", text: sentence(refusal), color: "bad" }] : []),
    ...shortageNotices(overview),
  ];
}

// A cluster that has all the voters that it keeps does not miss a learner.
const isNeeded = (node, voters, { kept_voters }) => node.membership !== "learner" || !kept_voters || voters < kept_voters;

function healthOf(overview) {
  const { status, voters, voters_counting, failures_tolerated } = overview;
  if (cannotCommit(overview)) return [failures_tolerated < 0 ? "No quorum" : "No leader", "bad"];
  const groups = status.shards?.groups ?? [];
  const down = groups.filter((group) => !group.serving).length;
  if (status.shards?.refusal) return [status.shards.suspended ? "Suspended" : "No slots", "bad"];
  if (down) return [`${plural(down, "group")} not serving`, "bad"];
  const [shortage] = shortageNotices(overview);
  if (shortage) return [shortage.badge, shortage.color];
  if (groups.some((group) => groupHealth(group, status)[1] !== "good")) return ["Degraded", "warn"];
  const needed = status.nodes.filter((node) => node.role !== "unreachable" || isNeeded(node, voters_counting, status));
  const normal = needed.every((node) => node.role === "leader" || node.role === "follower");
  if (!normal || voters_counting !== voters) return ["Degraded", "warn"];
  return isBehind(status.report?.backup_log) ? ["Backup behind", "warn"] : ["Healthy", "good"];
}

const isBehind = (log) => Boolean(log) && log.lag_ms > 2 * log.interval_ms + BACKUP_MARGIN_MS;

function backupTile(log) {
  const troubled = isBehind(log) || log.problem;
  const value = element("span", troubled ? "warn" : "", log.lag_ms ? duration(log.lag_ms) : "none");
  return ["Writes not backed up", value, troubled ? "run raftkv doctor" : `uploads every ${duration(log.interval_ms)}`];
}

function groupHealth({ serving, leader, same_users, nodes }, status) {
  if (!serving) return [leader ? "suspended" : "no leader known", "bad"];
  if (!same_users) return ["users differ", "warn"];
  const voters = nodes.filter((node) => node.online && node.membership === "voter").length;
  const misses = nodes.some((node) => !node.online && isNeeded(node, voters, status));
  return misses ? ["degraded", "warn"] : ["serving", "good"];
}

function showGroups(status) {
  const { shards } = status;
  byId("sharding").hidden = !shards;
  if (!shards) return;
  const sweep = shards.swept == null ? "" : `, which is deleting moved keys (${Math.floor(100 * shards.swept)}%)`;
  const work = shards.phase === "cut" ? ", which is splitting" : sweep;
  byId("groups-note").textContent = `the rest of this page shows only ${shards.group}${work}`;
  const rows = shards.groups.map((group) => {
    const [health, color] = groupHealth(group, status);
    return [
      element(group.name === shards.group ? "b" : "span", "", group.name),
      element("span", `badge ${color}`, health),
      `${group.first}–${group.last}`,
      group.leader ?? "–",
      group.nodes.find((node) => node.name === group.leader)?.client || "–",
      `${group.nodes.filter((node) => node.online).length} of ${group.nodes.length}`,
    ];
  });
  fillTable("groups", { Name: "", State: "", Slots: "", Leader: "extra", Address: "extra", Online: "number" }, rows, "");
}

function showTiles(overview) {
  const { status, voters, voters_counting, failures_tolerated: spare, samples, clients, disk, log_bytes } = overview;
  const { keys, quota_bytes: quota, quota_used_bytes: used, ages_ms: ages } = overview;
  const last = samples.at(-1) ?? {};
  const tolerance = spare < 0 ? "no majority" : spare ? `survives ${plural(spare, "failure")}` : "survives no failure";
  const requests = last.reads_per_s + last.writes_per_s + last.others_per_s + last.errors_per_s || 0;
  const free = disk ? withAge(`${bytes(disk.free_bytes)} of disk free`, ages.disk) : "";
  const share = quota ? `${Math.floor((100 * used) / quota)}% of ${bytes(quota)} quota` : "no quota";
  const age = keys == null || ages.keys < FRESH_MS ? [] : [element("div", "", `counted ${duration(ages.keys)} ago`)];
  const tiles = [
    ["Leader", status.leader ?? "none", `term ${whole(status.term)}`],
    ["Voters that count", `${voters_counting} of ${voters}`, tolerance],
    ["Requests per second", short(requests), `this node, ${plural(clients, "client")}`],
    ["Write latency", latency(last.write_p99_ms), "this node, p99"],
    ["State and log", disk ? bytes(disk.store_bytes + log_bytes) : "–", free],
    ["Keys", whole(keys), ...age, share],
  ];
  if (status.report?.backup_log) tiles.push(backupTile(status.report.backup_log));
  const tile = ([title, value, ...note]) =>
    element("div", "", element("dt", "", title), element("dd", "value", value), element("dd", "note", ...note));
  update(byId("tiles"), ...tiles.map(tile));
}

function showMembers({ status, lags }) {
  const columns = { Name: "", Role: "", Membership: "extra", Address: "extra", Release: "extra" };
  const rows = status.nodes.map((node) => [
    memberLabel(status, node.name),
    element("span", `badge ${ROLE_COLORS[node.role] ?? "warn"}`, node.role.replaceAll("_", " ")),
    node.membership,
    node.client || (node.peer ? `${node.peer} (peer)` : "–"),
    node.release || "–",
    whole(node.applied),
    whole(Object.hasOwn(lags, node.name) ? lags[node.name] : null),
  ]);
  fillTable("members", { ...columns, Applied: "number", Lag: "number" }, rows, "This node knows no members yet.");
}

/** Merge the node's role changes into periods, each with one leader and term or with no leader. */
function periodsOf(changes, now) {
  const periods = [];
  for (const { time, term, leader } of changes) {
    const last = periods.at(-1);
    if (last && last.leader === leader && (!leader || last.term === term)) continue;
    if (last) last.to = time;
    periods.push({ from: time, to: now, term, leader });
  }
  return periods;
}

/**
 * Return each term in which the node has known a leader, with the time without a leader before it.
 * Finding the same leader again is no election. Nor has the node seen its first leader elected, unless it won itself.
 */
function termsOf(periods, node) {
  const terms = [];
  for (const [at, period] of periods.entries()) {
    const [last, before] = [terms.at(-1), periods[at - 1]];
    if (!period.leader) continue;
    if (last?.term === period.term) last.to = period.to;
    else {
      const elected = Boolean(last) || period.leader === node;
      terms.push({ ...period, elected, gap: elected && before && !before.leader ? before.to - before.from : null });
    }
  }
  return terms;
}

function showElections(status, span, periods, terms) {
  const bars = periods.map(({ from, to, term, leader }) =>
    leader
      ? { from, to, label: `${leader}, term ${term}`, color: colorOf(status, leader) }
      : { from, to, label: "no leader", color: "bad" },
  );
  drawTimeline(byId("timeline"), span, bars);
  const rows = terms.map(({ from, to, term, leader, elected, gap }) => {
    const day = span.to - from > 12 * 3600e3 ? `${new Date(from).toLocaleDateString("en-CA")} ` : "";
    const since = `${elected ? "" : "before "}${day}${clock(from)}`;
    const led = `${elected ? "" : "over "}${duration(to - from)}${to === span.to ? " so far" : ""}`;
    return [since, memberLabel(status, leader), whole(term), gap === null ? "–" : duration(gap), led];
  });
  const columns = { Since: "", Leader: "", Term: "number", "Leaderless before": "number", "Led for": "number" };
  fillTable("elections", columns, rows.reverse(), "This node has not seen a leader yet.");
}

function showCoordination({ status, coordination: totals, task_states: states, ages_ms: ages }, named) {
  const found = named ?? totals;
  const elsewhere = status.shards && status.shards.group !== "home" ? "Only the home group has these." : null;
  const unreadable = status.shards?.refusal ? "The group is suspended." : "This node has no state now.";
  const missing = elsewhere ?? (found ? null : unreadable);
  const hidden = named ? null : "Names are hidden.";
  const part = (listed, all) => (named && listed < all ? `, ${listed} shown` : "");
  const dated = (text) => withAge(text, ages.coordination);
  byId("locks-note").textContent = found
    ? dated(`${whole(found.held)} held, ${whole(found.waiters)} waiting${part(found.locks.length, found.held)}`)
    : "";
  byId("queues-note").textContent = found
    ? dated(plural(found.queue_count, "queue") + part(found.queues.length, found.queue_count))
    : "";
  fillTable(
    "locks",
    { Name: "name", Holders: "number", Waiting: "number", "Fencing token": "number" },
    (named?.locks ?? []).map((one) => [one.name, `${one.holders} of ${one.slots}`, whole(one.waiters), one.token]),
    missing ?? (found.held && hidden ? hidden : "No lock is held."),
  );
  const queues = named?.queues ?? (found?.queue_count ? [{ name: "All queues", tasks: found.tasks }] : []);
  const count = (value, at) => element("span", !value ? "muted" : states[at] === "failed" ? "bad" : "", whole(value));
  fillTable(
    "queues",
    { Name: "name", ...Object.fromEntries(states.map((state) => [capitalized(state), "number"])) },
    queues.map((queue) => [queue.name + (queue.database ? ` (database ${queue.database})` : ""), ...queue.tasks.map(count)]),
    missing ?? "There are no tasks.",
  );
}

function show(overview, named) {
  const { status } = overview;
  // Following every change in the network's delay would make the shown times flicker.
  if (Math.abs(Date.now() - overview.now_ms - clockOffset) > POLL_MS) clockOffset = Date.now() - overview.now_ms;
  const now = overview.now_ms + clockOffset;
  const timed = (each) => ({ ...each, time: each.at_ms + clockOffset });
  const samples = overview.samples.map(timed);
  const periods = periodsOf(overview.role_changes.map(timed), now);
  const span = { from: now - Math.min(Math.max(now - (samples[0]?.time ?? now), MIN_SPAN_MS), MAX_SPAN_MS), to: now };
  const terms = termsOf(periods, overview.node);
  const elections = terms.filter((term) => term.elected).map((term) => term.from);
  Object.assign(document.querySelector("main"), { hidden: false, className: "" });
  document.title = `${status.cluster} · ${overview.node} · raftkv`;
  byId("cluster").textContent = status.cluster;
  byId("viewpoint").textContent = `as seen by ${overview.node}${status.shards ? ` of ${status.shards.group}` : ""}`;
  showNotices(noticesOf(overview));
  byId("login").hidden = !overview.names_need_login || authorization !== null;
  showHealth(...healthOf(overview));
  showGroups(status);
  showTiles(overview);
  showMembers(overview);
  drawChart(byId("throughput"), span, samples, THROUGHPUT, elections);
  drawChart(byId("latency"), span, samples, LATENCY, elections, latency);
  showElections(status, span, periods, terms);
  showCoordination(overview, named);
  fitTables();
}

function showProblem(badge, text) {
  const age = answeredAt === null ? "" : ` The values below are from ${clock(answeredAt)}.`;
  showHealth(badge, "bad");
  showNotices([{ title: badge, text: text + age, color: "bad" }]);
  document.querySelector("main").className = "stale";
}

function request(path, headers = {}) {
  // With credentials of its own, the browser would answer a 401 with its password dialog.
  const credentials = headers.Authorization ? "omit" : "same-origin";
  return fetch(new URL(path, location.origin + location.pathname), {
    headers,
    credentials,
    signal: AbortSignal.timeout(TIMEOUT_MS),
  });
}

/** Return the locks and queues with their names, or null if they are not available. */
async function fetchNames(overview) {
  if (overview.names_need_login && !authorization) return null;
  const response = await request("coordination", authorization ? { Authorization: authorization } : {});
  if (response.status === 401) {
    authorization = null;
    byId("login-error").textContent = "Wrong password, or this user may not read all locks and queues.";
  }
  return response.ok ? response.json() : null;
}

async function refresh() {
  let overview, named;
  try {
    const response = await request("overview");
    if (!response.ok) return showProblem("Not ready", sentence((await response.text()).trim() || "error"));
    overview = await response.json();
    named = await fetchNames(overview);
  } catch {
    return showProblem("No answer", "This node does not answer. The page keeps trying; other nodes have their own.");
  }
  answeredAt = Date.now();
  show(overview, named);
}

async function poll() {
  try {
    if (!document.hidden) await refresh();
  } finally {
    setTimeout(poll, POLL_MS);
  }
}

byId("login").addEventListener("submit", (event) => {
  event.preventDefault();
  const encoded = new TextEncoder().encode(`${byId("user").value}:${byId("password").value}`);
  authorization = `Basic ${btoa(String.fromCharCode(...encoded))}`;
  byId("password").value = byId("login-error").textContent = "";
});
addEventListener("resize", fitTables);
poll();
