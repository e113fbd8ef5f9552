"""Writes a tar to standard output. Each argument is an entry: KIND:NAME, or KIND:NAME:TARGET for links and attributes."""

import io
import sys
import tarfile

KINDS = {"file": tarfile.REGTYPE, "symlink": tarfile.SYMTYPE, "link": tarfile.LNKTYPE, "device": tarfile.CHRTYPE, "redirect": tarfile.DIRTYPE}

with tarfile.open(fileobj=sys.stdout.buffer, mode="w|", format=tarfile.PAX_FORMAT) as archive:
    for argument in sys.argv[1:]:
        kind, name, *target = argument.split(":")
        entry = tarfile.TarInfo(name)
        entry.type = KINDS[kind]
        entry.mode = 0o6755
        entry.devmajor, entry.devminor = (1, 3) if kind == "device" else (0, 0)
        if kind == "redirect":
            entry.pax_headers = {f"SCHILY.xattr.{space}.overlay.redirect": target[0] for space in ("trusted", "user")}
        elif target:
            entry.linkname = target[0]
        content = b"overwritten\n" if kind == "file" else b""
        entry.size = len(content)
        archive.addfile(entry, io.BytesIO(content))
