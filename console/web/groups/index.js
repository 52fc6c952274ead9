import { Group } from "./group.js";
import { GroupList } from "./list.js";

export const routes = { "/groups": GroupList, "/groups/:name": Group, "/groups/:name/:tab": Group };
