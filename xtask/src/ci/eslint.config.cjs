// ESLint's recommended rules, for Node.js scripts. NODE_PATH leads to the packages that script/test installs.
module.exports = [
  require("@eslint/js").configs.recommended,
  { languageOptions: { sourceType: "commonjs", globals: require("globals").node } },
];
