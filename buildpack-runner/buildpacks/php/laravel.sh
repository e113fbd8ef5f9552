# shellcheck shell=bash
# A profile script. Laravel reads DB_URL, and uses the connection that DB_CONNECTION names, by default SQLite.
slipway_laravel_database() {
    [ -z "${DB_HOST:-}${DB_DATABASE:-}${DB_SOCKET:-}" ] || return 0
    # An app may keep this file on a volume.
    [ -n "${DB_CONNECTION:-}" ] || [ ! -e database/database.sqlite ] || return 0
    local url
    for url in "${DB_URL:-}" "${DATABASE_URL:-}" "${MYSQL_URL:-}"; do
        case ${url%%:*}/${DB_CONNECTION:-} in
            postgres/ | postgresql/ | postgres/pgsql | postgresql/pgsql) export DB_URL=$url DB_CONNECTION=pgsql ;;
            mysql/ | mysql/mysql | mysql/mariadb) export DB_URL=$url DB_CONNECTION=${DB_CONNECTION:-mysql} ;;
        esac
        [ -z "${DB_URL:-}" ] || return 0
    done
}
slipway_laravel_database
