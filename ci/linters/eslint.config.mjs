// ESLint's recommended rules, with the globals of the place where each file runs.
import js from "@eslint/js";
import globals from "globals";

const pages = ["app/http/console/**", "sim/timeline/src/page/**", "docs/**"];

export default [
  js.configs.recommended,
  { ignores: pages, languageOptions: { globals: globals.node } },
  { files: [...pages, "tests/console/**"], languageOptions: { globals: globals.browser } },
];
