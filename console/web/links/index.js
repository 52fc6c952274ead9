// What connects this cluster to others: links, shovels and MQTT bridges.
import { BridgeList } from "./bridges.js";
import { LinkList, LinkPage } from "./links.js";
import { ShovelList } from "./shovels.js";

export const routes = { "/links": LinkList, "/links/:name": LinkPage, "/links/:name/:tab": LinkPage, "/shovels": ShovelList, "/bridges": BridgeList };
