#!/bin/bash
# Writes a gem server to public/, and there also app.tgz: a new app from Rails' own generator.
set -euo pipefail
ruby gems.rb / public
# The options leave out the gems that Debian lacks, and the Dockerfile, whose base image the tests cannot pull.
rails new /tmp/blog --quiet --database=postgresql --asset-pipeline=propshaft --skip-bundle --skip-git --skip-docker \
    --skip-javascript --skip-jbuilder --skip-bootsnap --skip-test --skip-dev-gems --skip-brakeman --skip-rubocop --skip-ci
cd /tmp/blog
# git would ignore the key.
rm config/master.key
# The test's requests are not encrypted.
sed -i 's/# config.assume_ssl/config.assume_ssl/' config/environments/production.rb
# Rails 7 has one production database. These are the sections of Rails 8.
sed -i '/^production:/,$d' config/database.yml
cat >>config/database.yml <<'END'
production:
  primary: &main
    <<: *default
    database: blog_production
    username: blog
    password: <%= ENV["BLOG_DATABASE_PASSWORD"] %>
END
for name in cache queue cable; do
    printf '  %s:\n    <<: *main\n    database: blog_%s\n    migrations_paths: db/%s_migrate\n' "$name" "$name" "$name"
done >>config/database.yml
tar -czf "$OLDPWD/public/app.tgz" .
