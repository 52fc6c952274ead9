// The sections of the console. Each is a folder whose index.js exports `routes`, and is loaded when it is first visited.

export const AREAS = [
  { folder: "overview", label: "Overview", href: "/", icon: "M2 12h4l3-8 6 16 3-8h4" },
  { folder: "topics", label: "Topics", href: "/topics", icon: "M3 6h18M3 12h12M3 18h15" },
  { folder: "groups", label: "Groups", href: "/groups", icon: "M5 8a4 4 0 1 0 8 0 4 4 0 1 0-8 0M2 21c0-7 14-7 14 0M17 4c4 1 4 7 0 8M19 16q3 1 3 5" },
  { folder: "queues", label: "Queues", href: "/queues", icon: "M2 7h14v10H2zM7 7v10M11.5 7v10M20 9l3 3-3 3" },
  { folder: "mqtt", label: "MQTT", href: "/mqtt", icon: "M4 4a16 16 0 0 1 16 16M4 10a10 10 0 0 1 10 10M4 16a4 4 0 0 1 4 4" },
  { folder: "links", label: "Links", href: "/links", icon: "M3 8h17M16 4l4 4-4 4M21 16H4M8 12l-4 4 4 4" },
  { folder: "cluster", label: "Cluster", href: "/cluster", icon: "M3 3h18v7H3zM3 14h18v7H3zM7 6.5h1M7 17.5h1" },
  { folder: "security", label: "Security", href: "/security", icon: "M12 2l8 3v7q0 7-8 10-8-3-8-10V5zM9 12l2 2 4-4" },
];

/** These are not under /queues, where any name is a queue. */
const QUEUE_PAGES = ["exchanges", "routing", "consumers", "scheduled", "dead-letters", "channels", "policies", "vhosts"];
const LINK_PAGES = ["shovels", "bridges"];

/** @param {string} pathname */
export function areaOf(pathname) {
  const first = pathname.split("/")[1] || "overview";
  return AREAS.find(({ folder }) => folder === (QUEUE_PAGES.includes(first) ? "queues" : LINK_PAGES.includes(first) ? "links" : first));
}
