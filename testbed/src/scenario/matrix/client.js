// isomorphic-git as a command. Arguments: push or clone, URL, folder.
const [verb, url, dir] = process.argv.slice(2);
const [fs, git, http] = ["fs", "isomorphic-git", "isomorphic-git/http/node"].map(require);
git[verb]({ fs, http, url, dir, ref: "main", onMessage: (text) => process.stderr.write(text) });
