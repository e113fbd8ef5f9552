#!/bin/sh
# Add files to the mounted root without dpkg: the packages STACK_BARE, and the compiled locales STACK_LOCALES.
# Called by base.sh and layer.sh, whose steps go to descriptor 3. With the argument `fetch` it only does what needs no root yet.
set -eu
[ -n "$STACK_BARE$STACK_LOCALES" ] || exit 0
root=$STACK_WORK/root
mkdir -p "$STACK_WORK/bare"
cd "$STACK_WORK/bare"

download() {
    APT_CONFIG=$STACK_APT/acquire.conf apt-get -q -o Dir::Etc::SourceParts=/dev/null -o "Dir::Etc::SourceList=$STACK_APT/sources.list" \
        -o "Dir::State::Lists=$STACK_APT/lists" -o Dir::State::status=/dev/null -o "Dir::Cache=$STACK_APT" -o Dir::Cache::pkgcache= \
        -o Dir::Cache::srcpkgcache=srcpkgcache.bin -o APT::Sandbox::User=root -o Acquire::Languages=none download "$@"
}

choose_locales() {
    dpkg-deb --extract locales-all_*.deb all
    mkdir chosen
    cd all/usr/lib/locale
    echo "$STACK_LOCALES" | tr ' ' '\n' | while read -r pattern; do
        # A locale that exists only in UTF-8 has no suffix.
        found=$(find . -maxdepth 1 -name "$pattern.utf8" | grep . || find . -maxdepth 1 -name "$pattern")
        [ -n "$found" ] || { echo "refused Debian has no locale called $pattern" >&3 && exit 1; }
        # Locales share files by links, also with those that are not copied.
        echo "$found" | xargs cp -rL --link -t "$STACK_WORK/bare/chosen"
    done
    cd "$STACK_WORK/bare"
    # Before the layer is synced, which would write them all.
    rm -r all
}

if [ ! -e fetched ]; then
    # shellcheck disable=SC2086 # A list of names.
    download $STACK_BARE ${STACK_LOCALES:+locales-all}
    [ -z "$STACK_LOCALES" ] || choose_locales
    : >fetched
fi
[ "${1:-}" != fetch ] || exit 0

for name in $STACK_BARE; do
    dpkg-deb --fsys-tarfile "$name"_*.deb >files.tar
    tar -C "$root" -xpf files.tar --keep-directory-symlink --exclude=./usr/share
    dpkg-deb --show --showformat "\${Package} \${Version}\n" "$name"_*.deb >>"$STACK_WORK/packages"
done
[ -z "$STACK_BARE" ] || chroot "$root" ldconfig

[ -n "$STACK_LOCALES" ] || exit 0
mkdir -p "$root/usr/lib/locale"
cp -a chosen/* "$root/usr/lib/locale"
