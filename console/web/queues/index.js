import { Exchange, Queue } from "./details.js";
import { ConsumerList, DeadLetterList, ExchangeList, QueueList, ScheduledList } from "./lists.js";
import { Routing } from "./routing.js";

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
};
