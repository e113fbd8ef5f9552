# shellcheck shell=bash
# Settings of the whole cluster, and its connections to servers outside.

alerts() {
  local id
  slipway_on 0 alert add webhook "http://$OUTSIDE:8000/alert/$UNIQUE"
  id=$(slipway_on 0 alert list --json | jq -er '.[0].id')
  slipway_on 0 alert test "$id"
  has "/alert/$UNIQUE" received
  slipway_on 0 alert remove "$id"
}

sinks() {
  slipway sink add "http://$OUTSIDE:8000/sink" --format json
  slipway run --enable-log -- echo "logged $UNIQUE"
  eventually has "logged $UNIQUE" received
  slipway sink remove "$(slipway sink list --json | jq -er '.[0].id')"
}

# Succeed if the app's job can connect to outside.py.
_connect_outside() {
  slipway exec web -- python -c "import socket; socket.create_connection(('$OUTSIDE', 8000), 3); print('connected')"
}

network_rules() {
  has connected _connect_outside
  slipway_on 0 network deny "$OUTSIDE:8000"
  refused Error _connect_outside
  slipway network allow "$OUTSIDE:8000" --for "$APP"
  has connected _connect_outside
  slipway network remove "$OUTSIDE:8000" --for "$APP"
  refused Error _connect_outside
  slipway_on 0 network remove "$OUTSIDE:8000"
  has connected _connect_outside
  slipway_on 0 network probe "$OUTSIDE:8000"
  slipway_on 0 network probe gateway
}

# Outside `localhost`, a login needs HTTPS.
change_domain() {
  slipway domain set other.test
  has "200 OK" visit /state "$APP.other.test" https
  slipway domain set slipway.localhost
}

serve_domain() {
  slipway domain set served.test
  has NS slipway domain serve --wait 0
  slipway domain serve --off
  slipway domain set slipway.localhost
}

# The server refuses every order.
certificates() {
  slipway acme on --agree-terms --directory "https://$OUTSIDE:8443/directory" --ca "$OUTSIDE_DIR/outside.pem"
  slipway acme retry
  slipway acme off
}

rotate_keys() {
  slipway secrets rotate
  slipway restart
}

limits() {
  slipway_on 0 route timeouts --keepalive 77s
  has 77 slipway_on 0 route timeouts --json
  slipway_on 0 route timeouts --keepalive 60s
  slipway_on 0 log keep --age 77d
  has 77 slipway_on 0 log keep
  slipway_on 0 log keep --age 30d --yes
  slipway backups keep 77
  has 77 slipway backups keep
  slipway backups keep 7 --yes
}

drill() {
  slipway backups create
  has "has passed" slipway backups drill
}

# changes: backups
turn_backups_off_and_on() {
  slipway backups key >"$SCRATCH/key"
  slipway backups off --yes
  refused "are off" slipway backups create
  slipway backups setup "$BACKUPS" --key-file "$SCRATCH/key" --drill-every 0
}
