# shellcheck shell=bash
# Commands that run a program in an app, or change how it is served.

# needs: volume
# changes: file
write_by_exec() {
  slipway exec web -- sh -c "touch /data/$MARK && sync /data/$MARK /data"
}

# needs: volume
# changes: file
write_by_copy() {
  echo "$MARK" >"$SCRATCH/$MARK"
  slipway cp "$SCRATCH/$MARK" web:/data/
  slipway exec web -- sync "/data/$MARK" /data
}

# needs: volume
# changes: file
write_by_run() {
  slipway run --volume data:/data -- sh -c "touch /data/$MARK && sync /data/$MARK /data"
}

# needs: volume
# changes: file
write_by_task() {
  slipway task set writer --volume data:/data -- sh -c "touch /data/$MARK && sync /data/$MARK /data"
  slipway task run writer
  eventually has "done   1 of 1" slipway task show writer
  slipway task remove writer
}

maintenance() {
  slipway maintenance on
  has " 503 " visit /state
  slipway maintenance off
  has "200 OK" visit /state
}

autoscale() {
  slipway autoscale set web --min 2 --max 2 --requests 20
  eventually has web=2 _count_of_web
  slipway autoscale off web
  slipway scale web=1
}

_count_of_web() {
  slipway ps --json | jq -r '"web=\([.[] | select(.type == "web" and .state == "up")] | length)"'
}

ask_for_more_memory_than_any_host_has() {
  slipway deployments set timeout=10s
  refused no_memory_left slipway process set web memory=900G
  slipway deployments set timeout=120s
  refused no_memory_left slipway run --limit memory=900G -- true
}

# Twice, since the host of the last job remembers its answer for one comparison.
break_sleeping_app() {
  slipway scale web=0 --wake
  refused "status 500" slipway env set BROKEN=1
  refused "status 500" slipway env set BROKEN=2
  has "200 OK" visit /state
  slipway scale web=1
}

update_route() {
  local route=$APP.slipway.localhost
  slipway route update "$route" --sticky
  has "set-cookie" _lower_case visit /state
  slipway route update "$route" --no-sticky
  lacks "set-cookie" _lower_case visit /state
}

_lower_case() {
  "$@" | tr '[:upper:]' '[:lower:]'
}

# needs: no-preview
previews_off() {
  slipway previews on
  commit_code
  slipway deploy . --preview passing
  has passing slipway previews list
  slipway previews off --yes
  lacks passing slipway previews list
}

# needs: volume
spare_volume() {
  local copied original
  slipway volume snapshot data "spare$MARK"
  slipway volume create "spare$MARK" --from "data@spare$MARK"
  copied=$(slipway run --volume "spare$MARK:/copy" -- ls /copy)
  original=$(slipway exec web -- ls /data)
  [ "$copied" = "$original" ] || fail "the copy has $copied, and the volume $original"
  slipway volume decommission "spare$MARK"
  slipway task set filler --now --volume "spare$MARK:/copy" -- sh -c '! ls /copy | grep .'
  eventually has "done   1 of 1" slipway task show filler
  slipway task remove filler
  slipway volume delete "data@spare$MARK" --yes
  slipway volume delete "spare${MARK}_2" --purge --yes
  slipway volume delete "spare$MARK" --purge --yes
}
