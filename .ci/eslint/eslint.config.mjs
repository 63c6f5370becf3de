import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  { files: ["gateway/**/*.js"], languageOptions: { globals: globals.browser } },
  { files: ["compat-tests/**/*.{js,mjs}"], languageOptions: { globals: globals.node } },
];
