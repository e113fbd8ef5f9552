# shellcheck shell=bash
# The functions that the model's routines use. testbed/src/model/routine.rs describes routines.
#
# APP is the app's name, MARK a number that no other step has, OUTSIDE the address of outside.py, and HOST0 to HOST2 the hosts' names.
# MACHINES has a program for each host, which runs a command there. TRACE gets a line for each command.
set -euo pipefail

# Run a command on the host with this place.
on() {
  local place=$1
  shift
  "$MACHINES/$place" "$@"
}

# Run slipway there, for the whole cluster.
slipway_on() {
  local place=$1
  shift
  echo "slipway $*" >>"$TRACE"
  echo "\$ slipway $*" >&2
  on "$place" "$BINARY" "$@"
}

# Run slipway on the first host, for the app. MARK chooses whether its clock is right, or two minutes behind or ahead, as a laptop's may be.
slipway() {
  echo "slipway $*" >>"$TRACE"
  echo "\$ slipway $*" >&2
  on 0 env SLIPWAY_APP="$APP" SLIPWAY_TEST_CLOCK_OFF=$(((MARK % 3 - 1) * 120)) "$BINARY" "$@"
}

fail() {
  echo "FAILED: $*" >&2
  exit 1
}

# has TEXT COMMAND...: the command succeeds, and prints the text.
has() {
  local text=$1 output
  shift
  output=$("$@" 2>&1) || fail "$output"
  grep -qF -- "$text" <<<"$(grep -v '^\$ ' <<<"$output")" || fail "'$text' is not in: $output"
}

# lacks TEXT COMMAND...: the command succeeds, and does not print the text.
lacks() {
  local text=$1 output
  shift
  output=$("$@" 2>&1) || fail "$output"
  if grep -qF -- "$text" <<<"$(grep -v '^\$ ' <<<"$output")"; then fail "'$text' is in: $output"; fi
}

# refused TEXT COMMAND...: the command fails, and prints the text.
refused() {
  local text=$1 output
  shift
  if output=$("$@" 2>&1); then fail "this was to be refused: $output"; fi
  grep -qF -- "$text" <<<"$output" || fail "'$text' is not in: $output"
}

# Repeat one of those checks until it passes, for work that a command only starts.
eventually() {
  local deadline=$((SECONDS + 90))
  until (TRACE=/dev/null "$@") >/dev/null 2>&1; do
    if ((SECONDS > deadline)); then
      "$@"
      return
    fi
    sleep 0.3
  done
}

# visit PATH [DOMAIN [SCHEME]]: print the response that a member of the team gets, with its head.
visit() {
  on 0 curl --silent --show-error --include --noproxy '*' --max-time 20 --http1.1 --insecure --connect-to ::127.0.0.1: \
    --header "X-Slipway-Token: $TOKEN" --header "Authorization: $BASIC" "${3:-http}://${2:-$APP.slipway.localhost}$1"
}

# Print what outside.py has received.
received() {
  on 0 curl --silent --show-error --noproxy '*' "http://$OUTSIDE:8000/received"
}

# Print a field of the app's running web job.
web_job() {
  slipway ps --json | jq -er --arg field "$1" '[.[] | select(.type == "web" and .state == "up")][0][$field]'
}

# Print the place of the host with this name.
place_of() {
  case $1 in "$HOST1") echo 1 ;; "$HOST2") echo 2 ;; *) echo 0 ;; esac
}

# Commit the code MARK.
commit_code() {
  echo "CODE = $MARK" >version.py
  git add --all
  git -c user.name=testbed -c user.email=testbed@localhost commit --quiet --message change --allow-empty
}
