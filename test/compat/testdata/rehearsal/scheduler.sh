# A program of the host: it keeps the session $1 and its lock, and looks a service up in the catalog.
set -e
consul() { path=$1; shift; curl -fsS -m 30 "127.0.0.1:8500/v1/$path" "$@"; }
consul "session/renew/$1" -X PUT -o /dev/null
consul "kv/scheduler/leader?acquire=$1" -X PUT -d "$(hostname)"
consul "health/service/scheduler?passing" | grep -o '"Port": *9000'
