# shellcheck shell=bash
# The commands of Redis that keep its data.

# needs: redis
# changes: key
write_by_redis_cli() {
  slipway redis cli -- sadd marks "$MARK"
}

# needs: redis
restart_redis() {
  slipway redis restart
  slipway redis upgrade
}

# needs: redis
enlarge_redis_beyond_any_host() {
  refused memory slipway redis set memory=900G
  has PONG slipway redis cli -- ping
}

# needs: redis
dump_and_load_redis() {
  slipway redis dump >"$SCRATCH/dump"
  slipway redis cli -- sadd marks 999999
  slipway redis restore --yes <"$SCRATCH/dump"
}

# needs: redis
back_up_and_fork_redis() {
  slipway redis backups create
  slipway redis backups verify
  slipway redis fork
  slipway redis cli --resource FORK -- sadd marks 999999
  slipway resource remove FORK --purge --yes
}

# needs: redis replicated-redis
keep_healthy_redis() {
  refused "nothing needs to be forced" slipway redis failover --yes
}
