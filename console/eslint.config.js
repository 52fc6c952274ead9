import js from "@eslint/js";
import globals from "globals";

const MARKUP = "/innerHTML|outerHTML|insertAdjacentHTML|srcdoc/i";
const message = "Users' text must stay text: build elements with html``.";

export default [
  { ignores: ["web/vendor"] },
  js.configs.recommended,
  {
    languageOptions: { globals: globals.browser },
    rules: {
      eqeqeq: ["error", "always", { null: "ignore" }],
      "max-lines-per-function": ["error", 70],
      "no-eval": "error",
      "no-implied-eval": "error",
      "no-new-func": "error",
      "no-restricted-globals": ["error", "name", "event", "status", "length", "close", "open", "confirm", "alert"],
      "no-restricted-syntax": [
        "error",
        { selector: `Identifier[name=${MARKUP}]`, message },
        { selector: `TemplateElement[value.raw=${MARKUP}]`, message },
      ],
      "no-var": "error",
      "prefer-const": "error",
    },
  },
];
