#!/bin/sh
# Creates the files that the source of every case starts with. A push keeps only executable bits and symbolic links.
set -e
umask 022
mkdir -p dir/sub/deep other archives
for name in a.txt b.txt c.md .hidden 'with space.txt' dir/one.txt dir/.dot dir/sub/two.txt dir/sub/two.md dir/sub/deep/three.txt other/one.txt; do
    echo "$name" >"$name"
done
printf '#!/bin/sh\necho ran "$@"\n' >run.sh
chmod 755 run.sh
ln -s a.txt link
ln -s dir dirlink
ln -s one.txt dir/relative
ln -s /etc/passwd dir/absolute
ln -s missing dir/dangling

mkdir -p packed/top/empty packed/top/private
echo packed >packed/top/file
echo key >packed/top/private/key
ln packed/top/file packed/top/hard
ln -s file packed/top/soft
chmod 700 packed/top/private
chmod 640 packed/top/private/key
tar -C packed --sort=name --owner=1234 --group=567 --numeric-owner -cf archives/plain.tar top
rm -r packed
gzip -n <archives/plain.tar >archives/gzip.tar.gz
bzip2 <archives/plain.tar >archives/bzip2.tar.bz2
xz <archives/plain.tar >archives/xz.tar.xz
cp archives/gzip.tar.gz archives/unnamed
gzip -n <a.txt >archives/text.gz
echo text >archives/text.tar
