#!/bin/bash
# Writes a Composer repository to public/. Its one package is a framework with all the libraries that Debian installed for it.
# Arguments: the server's URL, the package's name, Debian's name of it, and the autoloaders below /usr/share/php.
set -euo pipefail
url=$1 name=$2 version=$(dpkg-query --show --showformat "\${Version}" "$3")
cp -rL /usr/share/php /tmp/package
grep -rlZ /usr/share/php /tmp/package | xargs -0r sed -i "s#/usr/share/php#/app/vendor/$name#g"
tar -czf public/package.tar.gz -C /tmp package
files=$(printf '"%s/autoload.php",' "${@:4}")
version=${version%%[+-]*}
cat >public/packages.json <<END
{"packages": {"$name": {"$version": {
    "name": "$name", "version": "$version",
    "dist": {"type": "tar", "url": "$url/package.tar.gz"},
    "include-path": ["./"], "autoload": {"files": [${files%,}]}
}}}}
END
