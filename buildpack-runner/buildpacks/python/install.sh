# shellcheck shell=bash disable=SC2154 # bin/compile sources this, and sets cache, venv, have and log.
# Installs the dependencies of a Python app into its virtual environment, with the project's own tool.

# The index that pip is told to ask instead of the public one.
index=${PIP_INDEX_URL:-$(sed -n 's/^index-url *= *//p' /etc/pip.conf 2>/dev/null || true)}
export UV_CACHE_DIR=$cache/uv UV_LINK_MODE=copy UV_COMPILE_BYTECODE=1 UV_NO_PROGRESS=1 UV_PYTHON_DOWNLOADS=never
export UV_PROJECT_ENVIRONMENT=$venv UV_PYTHON=$venv/bin/python
export POETRY_CACHE_DIR=$cache/poetry POETRY_NO_INTERACTION=1 POETRY_VIRTUALENVS_CREATE=false POETRY_KEYRING_ENABLED=false
export PIPENV_CACHE_DIR=$cache/pip PIPENV_VERBOSITY=-1 PIPENV_NOSPIN=1 PDM_CACHE_DIR=$cache/pdm PDM_CHECK_UPDATE=false
[ -z "$index" ] || export POETRY_PYPI_MIRROR_URL=$index PIPENV_PYPI_MIRROR=$index PDM_PYPI_URL=${PDM_PYPI_URL:-$index}

# Run an installer, and name the cause if it fails.
run() {
    "$@" 2>&1 | tee "$log" | indent && return 0
    # Without an index pip also says that it found no version.
    if tail -n 20 "$log" | grep -qE 'Temporary failure in name resolution|Network is unreachable|No route to host|ConnectTimeoutError'; then
        fail "$PLAN_PYTHON_TOOL could not reach the package index"
    fi
    if grep -qE 'needs to be updated|changed significantly|Pipfile.lock.* is out of date|Lockfile.* out of date' "$log"; then
        fail "the lock file is out of sync with the project's dependencies" "run \`$PLAN_PYTHON_TOOL lock\`, commit the result, and push again"
    fi
    wants_compilers "$log" 'gcc|cc1|g\+\+|cargo|rustc|make|pg_config|[Ff]ailed (to build|building)|subprocess-exited-with-error|command .git|Git executable'
    if grep -qE "^ *fatal: (unable to access|could not read|repository .* not found|Authentication failed)" "$log"; then
        fail "a dependency could not be fetched from its git repository" "for a private one: slipway env set SLIPWAY_GIT_LOGINS=USER:TOKEN@HOST"
    fi
    local version="set another Python version in .python-version or in PYTHON_VERSION" missing
    missing=$(sed -n 's/^ERROR: No matching distribution found for //p' "$log")
    if grep -qiE 'requires? a different python' "$log"; then
        fail "${missing:-a package} is not available for Python $have" "$version"
    elif [ -n "$missing" ] && grep -q 'from versions: none' "$log"; then
        fail "no package $missing was found in the index for Python $have" "for a private package, add its index: slipway env set PIP_EXTRA_INDEX_URL=<address>"
    elif [ -n "$missing" ]; then
        fail "no version in the index satisfies the requirement $missing"
    elif grep -qE '[Ff]ailed (to build|building)|subprocess-exited-with-error' "$log"; then
        fail "a dependency has no wheel for Python $have and failed to build from source" "$version, or list the system libraries that the dependency needs in an Aptfile"
    fi
    fail "$PLAN_PYTHON_TOOL could not install $PLAN_PYTHON_FILE"
}

# tool NAME DIRECTORY: install a tool apart from the app's packages, unless it is there.
tool() {
    [ ! -e "$2/done" ] || return 0
    rm -rf "$2"
    "$runtime/bin/python3" -m venv --without-pip "$2"
    if [ "$1" = uv ] || [ "${have#*.}" -lt 9 ]; then
        run "$runtime/bin/python3" -m pip --python "$2/bin/python" install --quiet "$1"
    else
        # uv installs the others faster than pip, where it supports the version of Python.
        tool uv "$tools/uv"
        local packages=("$1")
        [ "$1" != poetry ] || [ -z "$index" ] || packages+=(poetry-plugin-pypi-mirror)
        run "$tools/uv/bin/uv" pip install --quiet --no-config --python "$2/bin/python" ${index:+--default-index "$index"} "${packages[@]}"
    fi
    touch "$2/done"
}

# Tools are installed again each month, for newer formats of lock files.
tools=$cache/tools/$(cat "$runtime/.version")-$(date +%Y-%m)${index:+-mirror}
[ -d "$tools" ] || rm -rf "$cache/tools"

install_packages() {
    local program=$tools/$PLAN_PYTHON_TOOL/bin/$PLAN_PYTHON_TOOL
    case $PLAN_PYTHON_TOOL in uv | poetry | pipenv | pdm) tool "$PLAN_PYTHON_TOOL" "$tools/$PLAN_PYTHON_TOOL" ;; esac
    case $PLAN_PYTHON_TOOL in
        pip) run python -m pip install -r requirements.txt ;;
        # Editable, since a wheel lacks the project's templates and the like.
        setuptools) run python -m pip install --editable . ;;
        uv) install_with_uv "$program" ;;
        poetry)
            local root=()
            poetry_has_package || root=(--no-root)
            run "$program" install --only main "${root[@]}"
            ;;
        pipenv)
            if [ -f Pipfile.lock ]; then run "$program" sync; else run "$program" install --skip-lock; fi
            ;;
        pdm) PDM_IGNORE_SAVED_PYTHON=1 run "$program" sync --prod ;;
    esac
}

install_with_uv() {
    local options=(--no-default-groups)
    # In a member of a workspace, only that member is the app.
    ! grep -qE '^\[tool\.uv\.workspace\]' pyproject.toml || options+=(--all-packages)
    if [ -z "$PLAN_PYTHON_LOCK" ]; then
        warn "no uv.lock found, so versions may differ from your local ones: run \`uv lock\` and commit it"
        [ -z "$index" ] || export UV_DEFAULT_INDEX=${UV_DEFAULT_INDEX:-$index}
        [ -z "${PIP_EXTRA_INDEX_URL:-}" ] || export UV_INDEX=${UV_INDEX:-$PIP_EXTRA_INDEX_URL}
        run "$1" sync --inexact "${options[@]}"
    elif [ -n "$index${UV_DEFAULT_INDEX:-}${UV_INDEX_URL:-}" ]; then
        # The lock file has the addresses of the public index. Its versions and hashes hold for a mirror too.
        run "$1" export --quiet --frozen --output-file /tmp/locked.txt "${options[@]}"
        # Only an offline check leaves the mirror out of the comparison.
        env -u UV_DEFAULT_INDEX -u UV_INDEX_URL "$1" lock --check --offline >"$log" 2>&1 ||
            warn "could not verify that uv.lock matches pyproject.toml; installing it as is. To check it, run \`uv lock --check\`"
        local indexes=(--default-index "${UV_DEFAULT_INDEX:-${UV_INDEX_URL:-$index}}") extra
        for extra in ${PIP_EXTRA_INDEX_URL:-}; do indexes+=(--index "$extra"); done
        (cd "/app/${PLAN_PYTHON_LOCK%uv.lock}" && run "$1" pip install --no-deps "${indexes[@]}" -r /tmp/locked.txt) || exit
    else
        run "$1" sync --locked --inexact "${options[@]}"
    fi
}

# Poetry fails on an application without a package of its name, unless it is told so.
poetry_has_package() {
    local name
    name=$(sed -n "s/^name *= *[\"']\([^\"']*\).*/\1/p" pyproject.toml | head -n 1 | tr 'A-Z.-' 'a-z__')
    grep -qE '^packages *=' pyproject.toml || [ -e "$name" ] || [ -e "$name.py" ] || [ -e "src/$name" ]
}
