# Sourced by the buildpacks next to it: how they speak, and what they share.

step() { echo "-----> $*"; }
detail() { printf '       %s\n' "$*"; }
warn() { printf ' !     %s\n' "$@"; }
indent() { sed -u 's/^/       /'; }

pack=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

# fail CAUSE WHAT-TO-DO...: the platform prints them at the end of the push.
fail() {
    printf '%s\n' "$@" >"$pack/cause"
    exit 1
}

# The same for a version of the language that cannot be had.
lacks_version() {
    printf '%s\n' "$@" >"$pack/cause"
    exit 81
}

# Exit with the code that asks the platform for compilers, when the log of a failed tool ($1) shows ($2) that it lacked them.
wants_compilers() {
    command -v cc >/dev/null && command -v git >/dev/null && return 0
    grep -qE "$2" "$1" || return 0
    detail "a dependency needs a compiler or git: restarting the build with build tools"
    exit 79
}

# The names of config variables ($2...) become variables of this script, if the app sets them ($1 is ENV_DIR).
config() {
    local dir=$1 pattern file
    shift
    for pattern in "$@"; do
        for file in "$dir"/$pattern; do
            # What the app needs of these when it runs would break the build.
            case ${file##*/} in PATH | HOME | LD_PRELOAD | GIT_DIR | PLAN_NODE_* | PLAN_PHP_* | PLAN_DENO_* | PLAN_PYTHON_*) continue ;; esac
            [ -f "$file" ] && export "$(basename "$file")=$(cat "$file")"
        done
    done
    return 0
}

# hook NAME ENV_DIR: run bin/NAME with the config variables, if the app has it.
hook() {
    [ -f "bin/$1" ] || return 0
    step "Running bin/$1"
    chmod +x "bin/$1"
    (
        config "$2" '*'
        "bin/$1" 2>&1 | indent
    ) || fail "bin/$1 failed"
}

digest() { sha256sum | cut -c1-32; }

# A finished tree takes its place in the cache by one rename; others of its kind go.
# keep_tree TREE FOLDER NAME
keep_tree() {
    local new="$2/.new"
    rm -rf "$new"
    mkdir -p "$2"
    echo "$3" >"$1/.slipway-tree"
    cp -a "$1" "$new"
    find "$2" -mindepth 1 -maxdepth 1 ! -name .new -exec rm -rf {} +
    mv "$new" "$2/$3"
    printf '%s\0' "$2/$3" "$(realpath "$1")" >>"$pack/trees"
}

# Each entry of a tree, after the facts by which a change shows.
listing() { find "$1" -mindepth 1 -type d -printf 'd\t%P\0' -o -type l -printf 'l %s %l\t%P\0' -o -printf '%m %s %Ts\t%P\0' | LC_ALL=C sort -z; }

# Print a folder that lists the entries to remove from TREE (`extra`) and to copy into it (`missing`). TREE is as the slug in the
# folder SLUG has it, so the lists hold for every slug whose dependencies have the same digest.
# differences KEPT TREE SLUG
differences() {
    local all=${1%/*}/.differences lists new
    lists=$all/$( (echo "$1 $2"; cat "$3/.slipway/dependencies" 2>/dev/null || echo "$EPOCHREALTIME") | digest)
    if [ -d "$lists" ]; then
        # The slug needs each file's size and time, and the first look at a layer's files is slow.
        find "$2" -size 0 </dev/null >/dev/null 2>&1 &
    else
        rm -rf "$all"
        new=$all/new
        mkdir -p "$new"
        listing "$1" >"$new/kept" &
        listing "$2" >"$new/found"
        wait $!
        LC_ALL=C comm -z -13 "$new/kept" "$new/found" | cut -z -f 2- >"$new/extra"
        LC_ALL=C comm -z -23 "$new/kept" "$new/found" | cut -z -f 2- | LC_ALL=C sort -z >"$new/missing"
        rm "$new/kept" "$new/found"
        mv "$new" "$lists"
    fi
    echo "$lists"
}

# After a build whose dependencies are new: spare the next one the comparison, which takes longer on the files of a layer.
note_differences() {
    local kept tree
    while IFS= read -rd '' kept && IFS= read -rd '' tree; do
        if [[ $tree = /app/* && -d $tree && -d $kept ]]; then differences "$kept" "$tree" /app >/dev/null; fi
    done <"$pack/trees"
}

# Make TREE, which is below /app, equal to one that keep_tree has kept. If the running slug has a tree from the same one, that
# is moved into place, and only the entries that its build changed or removed are copied.
# restore_tree KEPT TREE
restore_tree() {
    local tree previous lists
    tree=$(realpath -m "$2")
    previous=/build/previous${tree#/app}
    [ -f "$1/.slipway-tree" ] || basename "$1" >"$1/.slipway-tree"
    mkdir -p "$tree"
    printf '%s\0' "$1" "$tree" >>"$pack/trees"
    if cmp -s "$1/.slipway-tree" "$previous/.slipway-tree" && [ ! -L "$previous" ] && rmdir "$tree" 2>/dev/null; then
        mv -T "$previous" "$tree"
        lists=$(set -e && differences "$1" "$tree" /build/previous)
        (cd "$tree" && xargs -0r rm -rf -- <"$lists/extra")
        [ ! -s "$lists/missing" ] || tar -C "$1" --null --no-recursion -T "$lists/missing" -cf - | tar -C "$tree" -xpf -
    else
        # The copy is most of the time that a small change takes, so it uses all cores.
        find "$1" -mindepth 1 -maxdepth 1 -print0 | sort -z | xargs -0r -n 12 -P "$(nproc)" cp -a -t "$tree"
    fi
}

# detect APP TITLE FILE...: the app is of this kind if it has one of the files.
detect() {
    local mark
    for mark in "${@:3}"; do
        [ ! -f "$1/$mark" ] || { echo "$2" && exit 0; }
    done
    echo "none of these files was found: ${*:3}"
    exit 1
}

# What bin/release prints for this command, which may be empty.
web() {
    echo '---'
    [ -z "$1" ] || printf 'default_process_types:\n  web: %s\n' "$1"
}

# reused FOLDER WHAT: say whether the cache has it.
reused() {
    if [ -d "$1" ]; then detail "Cache hit: $2"; else detail "Cache miss: first build"; fi
}

# Run a tool with its output indented, and fail with it.
must() {
    local status=0
    "$@" 2>&1 | indent || status=$?
    [ $status = 0 ] || fail "${1##*/} ${2:-} failed with exit code $status"
}
