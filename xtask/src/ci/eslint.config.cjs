// ESLint's recommended rules, for Node.js scripts and the dashboard's script. NODE_PATH leads to the packages that script/test installs.
module.exports = [
  require("@eslint/js").configs.recommended,
  { ignores: ["dashboard/assets/**"], languageOptions: { sourceType: "commonjs", globals: require("globals").node } },
  // Browser tests pass functions to the page.
  { files: ["dashboard/assets/**/*.js", "testbed/browser/**/*.js"], languageOptions: { globals: require("globals").browser } },
];
