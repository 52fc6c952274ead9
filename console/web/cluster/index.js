// The Cluster screens.
import { Balancer } from "./balancer.js";
import { BrokerPage } from "./broker.js";
import { Brokers } from "./brokers.js";
import { Connections } from "./connections.js";
import { PartitionMap } from "./map.js";
import { Moves } from "./moves.js";
import { Partitions } from "./partitions.js";
import { Settings } from "./settings.js";
import { Storage } from "./storage.js";
import { Transactions } from "./transactions.js";

export const routes = {
  "/cluster": Brokers,
  "/cluster/brokers": Brokers,
  "/cluster/brokers/:id": BrokerPage,
  "/cluster/map": PartitionMap,
  "/cluster/partitions": Partitions,
  "/cluster/moves": Moves,
  "/cluster/balancer": Balancer,
  "/cluster/transactions": Transactions,
  "/cluster/storage": Storage,
  "/cluster/connections": Connections,
  "/cluster/settings": Settings,
};
