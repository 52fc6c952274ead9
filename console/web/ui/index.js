// All that a screen needs. Screens import nothing else from this folder.
export { useCallback, useEffect, useLayoutEffect, useMemo, useReducer, useRef, useState } from "../vendor/hooks.js";
export * as format from "./format.js";
export * from "./action.js";
export * from "./api.js";
export * from "./chart.js";
export * from "./controls.js";
export * from "./core.js";
export * from "./field.js";
export * from "./layout.js";
export * from "./payload.js";
export * from "./poll.js";
export * from "./router.js";
export * from "./table.js";
export * from "./text.js";
