//! The settings that Rails, Laravel, Symfony and Java apps need in production, and that their generators leave out.
//!
//! The buildpacks derive connection variables when a job starts, so that those follow a database that is attached or
//! rotated after the build.

use std::collections::BTreeSet;

use types::stack::RailsDatabases;
use types::text::unquote;

use super::{Context, Plan};
use crate::core::pack::Pack;
use crate::core::project::Project;
use crate::core::{dependencies, implied};

/// Composer packages that route every request through `index.php`.
const PHP_ROUTERS: [&str; 10] = [
    "cakephp/cakephp",
    "codeigniter4/framework",
    "laravel/framework",
    "league/route",
    "mezzio/mezzio",
    "nette/application",
    "nikic/fast-route",
    "slim/slim",
    "symfony/framework-bundle",
    "symfony/routing",
];

const ADD_DATABASE: &str = "to attach one: slipway resource add postgres";

/// Whether Composer will run git or patch. Its plugin for patches only warns if they are missing.
pub(super) fn composer_needs_tools(project: &Project<'_>) -> bool {
    let [own, lock] = ["composer.json", "composer.lock"].map(|file| project.json(file).unwrap_or_default());
    let mut locked = lock["packages"].as_array().into_iter().flatten();
    let is_source_only = locked.any(|package| package["dist"].is_null() && !package["source"].is_null());
    let has_patches = ["patches", "patches-file"].iter().any(|key| !own["extra"][key].is_null())
        || dependencies::names(project, Pack::Php).iter().any(|name| name.ends_with("/composer-patches"));
    is_source_only || has_patches
}

/// The value that the first of these committed files gives a variable, unless it is empty.
fn committed(project: &Project<'_>, files: &[&str], name: &str) -> Option<String> {
    let value = files.iter().find_map(|file| {
        project.lines(file).unwrap_or_default().iter().rev().find_map(|(_, line)| {
            let (key, value) = line.strip_prefix("export ").unwrap_or(line).split_once('=')?;
            (key.trim() == name).then(|| unquote(value.trim()).to_owned())
        })
    });
    value.filter(|value| !value.is_empty())
}

/// The server that a file configures, as in the name of its start command.
fn server_of(path: &str) -> Option<&'static str> {
    let path = path.to_ascii_lowercase();
    let is_configuration =
        [".conf", ".conf.erb", ".conf.template", ".conf.sigil"].iter().any(|end| path.ends_with(end));
    if !is_configuration || path.split('/').count() > 4 || path.contains("vendor/") || path.contains("node_modules/") {
        return None;
    }
    if path.contains("nginx") {
        return Some("nginx");
    }
    if path.contains("apache") || path.contains("httpd") { Some("apache2") } else { None }
}

impl Plan {
    pub(super) fn configure_frameworks(&mut self, project: &Project<'_>, context: &Context<'_>, named: &[Pack]) {
        if named.contains(&Pack::Ruby) {
            self.configure_rails(project, context);
        }
        if named.contains(&Pack::Php) {
            let packages = dependencies::names(project, Pack::Php);
            self.set_if("PHP_ROUTER", PHP_ROUTERS.iter().any(|name| packages.contains(*name)));
            self.configure_laravel(project, context);
            self.configure_symfony(project, context, &packages);
            self.note_unused_server_rules(project, context);
            if project.setting("PHP_VERSION").is_some() {
                self.warnings.push("PHP_VERSION is ignored: the stack has only Debian's PHP".to_owned());
            }
        }
        if named.contains(&Pack::Java) {
            let build = ["pom.xml", "build.gradle", "build.gradle.kts"].map(|file| project.source(file)).concat();
            // MariaDB's driver refuses the scheme of MySQL's.
            self.set_if("JAVA_MARIADB", build.contains("mariadb-java-client") && !build.contains("mysql-connector"));
        }
    }

    /// Name the command that migrates the database, unless one of the app's commands has any of these words.
    fn note_migrations(&mut self, project: &Project<'_>, context: &Context<'_>, words: &[&str], command: &str) {
        let dokku = &context.manifest.scripts.dokku;
        let scripts = [dokku.predeploy.as_deref(), dokku.postdeploy.as_deref()].map(Option::unwrap_or_default);
        let commands = implied::with_scripts(project, &(self.commands(project, context) + "\n" + &scripts.join("\n")));
        if !context.declared.contains_key("release") && !words.iter().any(|word| commands.contains(word)) {
            self.notes.push(format!(
                "Migrations do not run by themselves: add `release: {command}` to the Procfile,\n  or after the push: slipway run {command}"
            ));
        }
    }

    /// Name a web server's configuration that the start command does not load. Its rules may be what keeps files private.
    fn note_unused_server_rules(&mut self, project: &Project<'_>, context: &Context<'_>) {
        let commands = self.commands(project, context);
        // An app that starts a server in its own way has chosen its configuration.
        if !commands.contains("heroku-php-") || commands.contains(" -C") {
            return;
        }
        if commands.contains("heroku-php-nginx") && project.names().any(|name| name.ends_with(".htaccess")) {
            self.notes.push(
                ".htaccess is not used by nginx, so its rules deny nothing: start heroku-php-apache2, or give nginx rules with -C FILE"
                    .to_owned(),
            );
        }
        let found = project.names().find_map(|name| Some((name, server_of(name)?)));
        if let Some((name, server)) = found {
            let name = os::text::printable(name, 200);
            self.notes.push(format!(
                "{name} is not used, so its rules deny nothing: put those for this site in a file of their own,\n  \
                 and add `web: heroku-php-{server} -C FILE DOCUMENT_ROOT` to the Procfile"
            ));
        }
    }

    fn configure_rails(&mut self, project: &Project<'_>, context: &Context<'_>) {
        let is_rails = project.has("config/application.rb") && project.has(RailsDatabases::FILE);
        let databases = RailsDatabases::parse(&project.source(RailsDatabases::FILE)).filter(|_| is_rails);
        let is_unset = |name: &str| project.setting(name).is_none();
        if databases.as_ref().is_some_and(|all| is_unset(&all.password_variable) && is_unset("DATABASE_URL")) {
            self.warnings.push(format!("Rails has no database, because DATABASE_URL is not set; {ADD_DATABASE}"));
        }
        let arguments = databases.filter(|all| !all.secondary.is_empty()).map(|all| {
            let variables = all.secondary.iter().map(|name| format!("{}_DATABASE_URL", name.to_ascii_uppercase()));
            if is_unset(&all.password_variable) {
                self.notes
                    .push(format!("Derived from DATABASE_URL, unless set: {}", Vec::from_iter(variables).join(", ")));
            }
            format!("{} {}", all.password_variable, all.secondary.join(" "))
        });
        self.set("RUBY_DATABASES", arguments.unwrap_or_default());
        if is_rails {
            self.note_migrations(project, context, &["db:prepare", "db:migrate"], "bundle exec rails db:prepare");
        }
    }

    fn configure_laravel(&mut self, project: &Project<'_>, context: &Context<'_>) {
        let files = [".env.production", ".env"];
        let settings = project.source("config/database.php").replace('"', "'").replace(' ', "");
        // Without the file, the framework's own copy applies.
        let is_standard = settings.is_empty()
            || (["sqlite", "mysql"].iter().any(|name| settings.contains(&format!("env('DB_CONNECTION','{name}')")))
                && ["DB_URL", "DATABASE_URL"].iter().any(|name| settings.contains(&format!("'url'=>env('{name}')"))));
        let own = ["DB_URL", "DB_CONNECTION", "DB_HOST", "DB_DATABASE", "DB_SOCKET"];
        let is_committed = own.iter().any(|name| committed(project, &files, name).is_some());
        let is_laravel = project.has("artisan");
        let has_sqlite = project.has("database/database.sqlite");
        let derives = is_laravel && is_standard && !is_committed && !has_sqlite;
        self.set_if("PHP_LARAVEL_DATABASE", derives);
        let is_set = |name: &&str| project.setting(name).is_some();
        match ["DATABASE_URL", "MYSQL_URL"].into_iter().find(is_set) {
            _ if !is_laravel || own.iter().any(is_set) => {}
            Some(name) if derives => self.notes.push(format!("Derived from {name}: DB_URL, DB_CONNECTION")),
            Some(name) if is_standard => self.warnings.push(format!(
                "DB_URL is not derived from {name}, because the repository has {}",
                if has_sqlite { "database/database.sqlite" } else { "a .env file with database settings" }
            )),
            None if derives => self.warnings.push(format!(
                "Laravel has no database, and by default every page needs one for its session; {ADD_DATABASE}"
            )),
            _ => {}
        }
        if is_laravel && project.names().any(|name| name.starts_with("database/migrations/")) {
            self.note_migrations(project, context, &["migrate"], "php artisan migrate --force");
        }
    }

    fn configure_symfony(&mut self, project: &Project<'_>, context: &Context<'_>, packages: &BTreeSet<String>) {
        let is_symfony = packages.contains("symfony/framework-bundle") && project.has("config/bundles.php");
        // A dump of the variables is made for production.
        let is_open = is_symfony && !project.has(".env.local.php");
        let environment = committed(project, &[".env.local", ".env"], "APP_ENV");
        self.set_if("PHP_SYMFONY_PRODUCTION", is_open && environment.is_none_or(|name| name == "dev"));
        let has_secret = project.setting("APP_SECRET").is_some()
            || committed(project, &[".env.prod.local", ".env.prod", ".env.local", ".env"], "APP_SECRET").is_some()
            || project.names().any(|name| name.starts_with("config/secrets/") && name.contains("prod.APP_SECRET."));
        self.set_if("PHP_SYMFONY_SECRET", is_open && !has_secret);
        let has_url = project.setting("DATABASE_URL").is_some()
            || committed(project, &[".env.prod.local", ".env.prod", ".env.local", ".env"], "DATABASE_URL")
                .is_some_and(|url| !url.contains("127.0.0.1") && !url.contains("localhost"));
        if is_open && packages.contains("doctrine/doctrine-bundle") && !has_url {
            self.warnings.push(format!("Doctrine has no database, because DATABASE_URL is not set; {ADD_DATABASE}"));
        }
        if is_symfony && packages.contains("doctrine/doctrine-migrations-bundle") {
            let command = "php bin/console doctrine:migrations:migrate --no-interaction";
            self.note_migrations(project, context, &["migrat"], command);
        }
    }
}
