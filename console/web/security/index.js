import { Acls } from "./acls.js";
import { Audit } from "./audit.js";
import { Certificates } from "./certificates.js";
import { Explain } from "./explain.js";
import { Quotas } from "./quotas.js";
import { Routes } from "./routes.js";
import { Users } from "./users.js";

export const routes = {
  "/security": Users,
  "/security/users": Users,
  "/security/acls": Acls,
  "/security/explain": Explain,
  "/security/routes": Routes,
  "/security/certificates": Certificates,
  "/security/quotas": Quotas,
  "/security/audit": Audit,
};
