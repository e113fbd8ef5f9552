# shellcheck shell=bash
# MariaDB's clients take no URL.
export LANG=C.UTF-8
[[ $URL =~ ^[a-z]+://([^:]*):([^@]*)@([^:]*):([0-9]+) ]]
printf '[client]\nuser=%s\npassword=%s\nhost=%s\nport=%s\ndefault-character-set=utf8mb4\nmax-allowed-packet=1G\n' \
    "${BASH_REMATCH[@]:1}" >/tmp/login.cnf
