# shellcheck shell=bash disable=SC2016,SC2119,SC2120 # Backquotes are text, and the CLI appends the arguments.
# Upload standard input to the member's status port, which is the argument.
fail() { echo "$*" >&2 && exit 1; }

upload() {
    gzip -dcf >/tmp/dump.rdb || fail 'the file could not be read; nothing was changed'
    [[ $URL =~ ^[a-z]+://[^:]*:([^@]*)@([^:/]*) ]]
    exec 3<>"/dev/tcp/${BASH_REMATCH[2]}/$1"
    printf 'PUT /import HTTP/1.1\r\nHost: member\r\nConnection: close\r\nAuthorization: Bearer %s\r\nContent-Length: %s\r\n\r\n' \
        "${BASH_REMATCH[1]}" "$(stat -c %s /tmp/dump.rdb)" >&3
    # A member that refuses the request may close the connection early.
    cat /tmp/dump.rdb >&3 2>/dev/null || true
    read -r _ status _ <&3 || fail 'the server sent no response; it has either all of the old data or all of the new'
    message=$(sed '1,/^\r$/d' <&3) || true
    case $status in
    200) echo "Restored $message" ;;
    404) fail "this server predates the command; run \`slipway redis restart\` and try again" ;;
    *) fail "$message" ;;
    esac
}

upload
