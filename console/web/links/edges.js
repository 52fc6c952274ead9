// Links, shovels and MQTT bridges as parts of the routing picture.
import { DEFAULT_EXCHANGE, DEFAULT_VHOST } from "../queues/common.js";
import { path, useApi, withQuery } from "../ui/index.js";

/**
 * @import { Edge, Vertex } from "../queues/graph.js"
 * @typedef {{name: string, state: string, reason?: string}} Status
 * @typedef {Status & {vhost: string} & Partial<Record<`${"src" | "dest"}_${"uri" | "vhost" | "queue" | "exchange" | "exchange_key"}`, string>>} Shovel
 * @typedef {Status & {remote: string, in: string[], out: string[], local_prefix?: string, remote_prefix?: string}} Bridge
 * @typedef {{kind: string, name: string, topic: string, link: string}} Mirrored
 */

/** MQTT messages pass through this exchange of the default virtual host. @type {Vertex} */
const MQTT_EXCHANGE = { kind: "exchange", name: "amq.topic", type: "topic", exists: true };

/** One end of a shovel. It has a `vhost` if it is in this cluster, and no `name` if each message keeps its exchange. @param {Shovel} shovel @param {"src" | "dest"} side */
export function endOf(shovel, side) {
  const [queue, exchange, vhost] = [shovel[`${side}_queue`], shovel[`${side}_exchange`], shovel[`${side}_vhost`]];
  const place = vhost ? (vhost === shovel.vhost ? "this cluster" : `virtual host ${vhost}`) : shovel[`${side}_uri`];
  return { kind: queue ? "queue" : "exchange", name: queue || (exchange === "" ? DEFAULT_EXCHANGE : exchange), key: shovel[`${side}_exchange_key`], vhost, place };
}

/** @param {Vertex} source @param {Vertex} destination @param {string} label @returns {Edge} */
const edge = (source, destination, label) => ({ kind: "remote", source, destination, label, id: null, routing_key: null, arguments: null });

/** A box is too narrow for the scheme and the user. @param {string} [uri] */
const hostOf = (uri) => uri?.replace(/^\w+:\/\/([^/@]*@)?/, "");

/** @param {Status} status */
const isFailing = ({ state, reason }) => state === "terminated" || (state === "starting" && Boolean(reason));

/** @param {Shovel} shovel @param {string} shown the virtual host of the picture */
function shovelEdges(shovel, shown) {
  const ends = [endOf(shovel, "src"), endOf(shovel, "dest")];
  const href = withQuery("/shovels", { q: shovel.name });
  const [from, to] = ends.map(({ kind, name, vhost, place }) => (vhost === shown && name
    ? { kind, name, exists: true }
    : { kind: "remote", name: name ?? "original exchange", exists: !isFailing(shovel), href, caption: vhost ? `virtual host ${vhost}` : hostOf(place) }));
  const label = `${shovel.state === "running" ? "" : `${shovel.state} `}shovel ${shovel.name}`;
  return ends.some(({ vhost }) => vhost === shown) ? [edge(from, to, label)] : [];
}

/** @param {Bridge} bridge */
function bridgeEdges(bridge) {
  const { name, state } = bridge;
  /** Each direction has its own box, so that all arrows point forward. @param {string} direction */
  const box = (direction) => ({ kind: "remote", name, exists: !isFailing(bridge), href: withQuery("/bridges", { q: name }), caption: `${state} bridge, ${direction}` });
  return [
    ...(bridge.in.length ? [edge(box("in"), MQTT_EXCHANGE, bridge.in.join(", "))] : []),
    ...(bridge.out.length ? [edge(MQTT_EXCHANGE, box("out"), bridge.out.join(", "))] : []),
  ];
}

/** @param {Mirrored} mirrored */
const linkEdge = ({ kind, name, topic, link }) =>
  edge({ kind: "remote", name: link, exists: true, href: path`/links/${link}`, caption: "link" }, { kind, name, exists: true }, `topic ${topic}`);

/** The edges of a virtual host, or of one of its queues or exchanges. @param {{vhost: string, queue?: string, exchange?: string}} scope @returns {Edge[]} */
export function useRemoteEdges({ vhost, queue, exchange }) {
  /** @type {{items: Mirrored[], monitor: boolean} | undefined} */
  const mirrored = useApi("bindings/mirrors", { vhost, queue, exchange, page_size: 500 }).data;
  // Other users would only fill the audit log with denials.
  /** @type {Shovel[]} */
  const shovels = useApi(mirrored?.monitor ? "/api/shovels" : null).data ?? [];
  /** @type {Bridge[]} */
  const bridges = useApi(mirrored?.monitor && vhost === DEFAULT_VHOST && !queue ? "/api/mqtt/bridges" : null).data ?? [];
  const all = [...(mirrored?.items ?? []).map(linkEdge), ...shovels.flatMap((it) => shovelEdges(it, vhost)), ...bridges.flatMap(bridgeEdges)];
  const isFocus = (/** @type {Vertex} */ { kind, name }) => name === { queue, exchange }[kind];
  return queue || exchange ? all.filter(({ source, destination }) => isFocus(source) || isFocus(destination)) : all;
}
