import { ChannelList } from "./channels.js";
import { Exchange, Queue } from "./details.js";
import { ConsumerList, DeadLetterList, ExchangeList, QueueList, ScheduledList } from "./lists.js";
import { PolicyList } from "./policies.js";
import { Routing } from "./routing.js";
import { VhostList } from "./vhosts.js";

export const routes = {
  "/queues": QueueList,
  "/queues/:name": Queue,
  "/queues/:name/:tab": Queue,
  "/exchanges": ExchangeList,
  "/exchanges/:name": Exchange,
  "/exchanges/:name/:tab": Exchange,
  "/routing": Routing,
  "/consumers": ConsumerList,
  "/scheduled": ScheduledList,
  "/dead-letters": DeadLetterList,
  "/channels": ChannelList,
  "/policies": PolicyList,
  "/vhosts": VhostList,
};
