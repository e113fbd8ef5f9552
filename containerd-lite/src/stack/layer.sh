#!/bin/sh
# Make a layer, in private mount and pid namespaces. The arguments are packages; make.rs sets the variables STACK_*.
# Steps go to standard output, the rest to the log on standard error.
set -eu
exec 3>&1 1>&2
work=$STACK_WORK apt=$STACK_APT below=$STACK_BELOW unpacked=$STACK_UNPACKED archives=$STACK_APT/archives
# Packages that an app has chosen are not kept.
[ -z "$STACK_KIB_MAX" ] || { archives=$work/archives && mkdir -p "$archives/partial"; }
say() { echo "step $*" >&3; }

mkdir -p "$work/upper" "$work/scratch" "$work/root" "$work/none"
# Volatile: see base.sh. Without these features the upper folder means the same to every later mount.
mount -t overlay -o "lowerdir=$below,upperdir=$work/upper,workdir=$work/scratch,volatile,redirect_dir=off,metacopy=off,index=off" \
    stack "$work/root"
root=$work/root
mount -t proc -o ro proc "$root/proc"
mount -t tmpfs -o mode=755 tmpfs "$root/dev"
for device in null zero full random urandom; do
    : >"$root/dev/$device"
    mount --bind "/dev/$device" "$root/dev/$device"
done
ln -s /proc/self/fd "$root/dev/fd"
mkdir -p "$root/var/cache/apt/archives" "$root/var/lib/apt" "$root/var/log/apt" "$root/var/cache/debconf" "$root/var/cache/ldconfig"
# Inside the root, where the dpkg in it finds them.
mount --bind "$archives" "$root/var/cache/apt/archives"
# Packages that register manual pages as alternatives fail when the folders are missing.
for section in 1 2 3 4 5 6 7 8; do mkdir -p "$root/usr/share/man/man$section"; done
printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d"
chmod 755 "$root/usr/sbin/policy-rc.d"
cp "$work/exclude.cfg" "$root/etc/dpkg/dpkg.cfg.d/slipway-layer"
# Any app can have a package installed, so its scripts get no network, no writable /proc, and power over files alone.
cat >"$root/tmp/dpkg" <<'EOF'
#!/bin/sh
exec setpriv --no-new-privs --inh-caps=-all --bounding-set=-all,+chown,+dac_override,+fowner,+fsetid,+setuid,+setgid,+setfcap,+kill \
    env -i PATH=/usr/sbin:/usr/bin LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive DEBCONF_NONINTERACTIVE_SEEN=true dpkg "$@"
EOF
chmod 755 "$root/tmp/dpkg"

cat >"$work/apt.conf" <<EOF
Dir::Etc::Parts "$work/none"; Dir::Etc::Main "/dev/null"; Dir::Etc::SourceParts "$work/none"; Dir::Etc::PreferencesParts "$work/none";
Dir::Etc::Preferences "/dev/null"; Dir::Etc::SourceList "$apt/sources.list";
Dir::State::Lists "$apt/lists"; Dir::State::status "$root/var/lib/dpkg/status"; Dir::State::extended_states "$root/var/lib/apt/extended_states";
Dir::Cache "$work"; Dir::Cache::pkgcache "pkgcache.bin"; Dir::Cache::srcpkgcache "$apt/srcpkgcache.bin"; Dir::Cache::archives "$root/var/cache/apt/archives";
Dir::Log "$root/var/log/apt";
DPkg::Chroot-Directory "$root"; DPkg::Use-Pty "false"; Dir::Bin::dpkg "/tmp/dpkg"; APT::Cmd::Pattern-Only "true";
APT::Install-Recommends "false"; APT::Sandbox::User "root"; APT::Keep-Downloaded-Packages "true"; APT::Get::Assume-Yes "true";
Acquire::Languages "none"; Debug::NoLocking "true"; quiet "1";
EOF
cat "$apt/acquire.conf" >>"$work/apt.conf"
export APT_CONFIG="$work/apt.conf" DEBIAN_FRONTEND=noninteractive DEBCONF_NONINTERACTIVE_SEEN=true LC_ALL=C.UTF-8

# Of `one|other`, the first if this distribution has it.
for package; do
    shift
    case $package in *'|'*) apt-cache show "${package%|*}" 2>/dev/null | grep -q . && package=${package%|*} || package=${package#*|} ;; esac
    set -- "$@" "$package"
done
if [ -n "$STACK_KIB_MAX" ]; then
    refuse() { echo "refused $*" >&3 && exit 1; }
    if ! apt-get --simulate --no-remove install "$@" >"$work/simulated" 2>&1; then
        cat "$work/simulated"
        missing=$(sed -n "s/^E: Unable to locate package //p; s/^E: Package '\(.*\)' has no installation candidate/\1/p" "$work/simulated" | xargs)
        [ -z "$missing" ] || refuse "Debian $STACK_CODENAME has no package called $missing"
        refuse "the packages cannot be installed together: $(grep -E '^E:|Depends:|Conflicts:|Breaks:' "$work/simulated" | head -n 4 | tr -s ' \n' ' ')"
    fi
    kib=$(sed -n 's/^Inst \([^ ]*\).*/\1/p' "$work/simulated" | xargs -r apt-cache --no-all-versions show |
        awk '$1 == "Installed-Size:" { sum += $2 } END { print sum + 0 }')
    [ "$kib" -le "$STACK_KIB_MAX" ] || refuse "the packages take $((kib / 1024)) MiB; an app may have $((STACK_KIB_MAX / 1024)) MiB"
fi
say "installing packages"
# apt's locks are off, because each layer has its own dpkg; only the shared folder of archives needs one.
[ -z "$*$unpacked" ] || flock "$archives.lock" apt-get -o APT::Status-Fd=3 --download-only install "$@" $unpacked
[ $# = 0 ] || unshare --net --ipc --uts apt-get -o APT::Status-Fd=3 --no-download --no-remove install "$@"

chroot "$root" dpkg-query -W -f '${Package} ${Version}\n' >"$work/packages"
if [ -n "$unpacked" ]; then
    cat "$root/etc/dpkg/dpkg.cfg.d/slipway" "$work/exclude.cfg" | sed -n 's/^path-exclude=/./p' >"$work/exclude"
    # What apt would install, as `Inst NAME (VERSION SUITE [ARCHITECTURE])`; the colon of an epoch is escaped in file names.
    apt-get --simulate --no-download install $unpacked |
        sed -n 's/^Inst \([^ ]*\) (\([^ ]*\) .*\[\([a-z0-9]*\)\]).*/\1 \2 \3/p' >"$work/unpacked"
    mkdir "$work/tars"
    sed 's/:/%3a/' "$work/unpacked" | xargs -r -L 1 -P "$(nproc)" sh -c 'dpkg-deb --fsys-tarfile "$0/$2_$3_$4.deb" >"$1/$2"' "$archives" "$work/tars"
    while read -r name version arch; do
        tar -C "$root" -xpf "$work/tars/$name" --keep-directory-symlink --exclude-from="$work/exclude"
        rm "$work/tars/$name"
        echo "$name $version" >>"$work/packages"
    done <"$work/unpacked"
fi
sh "$work/unpack.sh"
umount -R "$root"
rm -f "$work/pkgcache.bin"
# In the upper folder, not in the mounted root: there, removing what the layers below have would leave marks.
upper=$work/upper
rm -rf "$upper/usr/sbin/policy-rc.d" "$upper"/var/cache/* "$upper"/var/log/* "$upper/var/lib/apt" "$upper"/tmp/* "$upper"/run/* \
    "$upper"/dev "$upper"/proc "$upper"/var/lib/dpkg/*-old "$upper"/etc/*- "$upper"/etc/dpkg/dpkg.cfg.d/slipway-layer
# etc/ld.so.cache stays: Python's ctypes finds libraries only by it. It hides the list of a sibling layer below, whose
# libraries the loader still finds in their folders.

# overlayfs marks a new folder as opaque, which hides the folder of that name in every layer below, also in those that
# this one was not made on. Folders made anew carry no marks; files are linked, not copied. No package removes a folder
# of another and makes it again, which alone would need the mark.
cp -dR --preserve=mode,ownership,timestamps,links --link "$upper" "$work/unmarked"
rm -rf "$upper"
mv "$work/unmarked" "$upper"
