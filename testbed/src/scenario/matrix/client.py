"""dulwich or libgit2 as a command. Arguments: which, push or clone, URL, folder."""

import os
import sys

which, verb, url, folder = sys.argv[1:]
if which == "dulwich":
    from dulwich import porcelain

    if verb == "clone":
        porcelain.clone(url, folder)
    else:
        sys.exit(any(porcelain.push(folder, url, b"refs/heads/main").ref_status.values()))
else:
    import pygit2

    class Callbacks(pygit2.RemoteCallbacks):
        def sideband_progress(self, text):
            sys.stderr.write(text)

        def push_update_reference(self, name, message):
            if message:
                raise RuntimeError(message)

    key = os.path.expanduser("~/.ssh/id_ed25519")
    callbacks = Callbacks(pygit2.Keypair("git", key + ".pub", key, ""))
    pygit2.settings.set_ssl_cert_locations(os.environ["GIT_SSL_CAINFO"], "/etc/ssl/certs")
    if verb == "clone":
        pygit2.clone_repository(url, folder, callbacks=callbacks)
    else:
        pygit2.Repository(folder).remotes.create_anonymous(url).push(["refs/heads/main"], callbacks=callbacks)
