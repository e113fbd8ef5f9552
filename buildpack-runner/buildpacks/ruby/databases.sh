# shellcheck shell=bash
# A profile script. Rails applies DATABASE_URL to its primary database only, so the others get URLs on the same server.
# Arguments: the variable with the password of the login in database.yml, and the names of the other databases.
slipway_rails_databases() {
    local url=${DATABASE_URL:-} name variable
    local base=${url%%\?*}
    [[ -z ${!1:-} && $base = ?*://*/?* ]] || return 0
    for name in "${@:2}"; do
        variable=${name^^}_DATABASE_URL
        [ -n "${!variable:-}" ] || export "$variable=${base}_$name${url#"$base"}"
    done
}
