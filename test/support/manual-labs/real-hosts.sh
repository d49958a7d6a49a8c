# Hidden commands of pages source this, so that a lab can stand for what a reader does on real hosts.

samples=()
copy_to=

# The runner passes each command with a prompt to `ovl lab exec`, and so through this function.
ovl() {
  local words=("$@") file=$copy_to sample
  copy_to=
  for sample in "${samples[@]}"; do words=("${words[@]//"${sample%%=*}"/${sample#*=}}"); done
  if [ -z "$file" ]; then
    command ovl "${words[@]}"
    return
  fi
  command ovl "${words[@]}" 2>&1 | tee "$file"
  return "${PIPESTATUS[0]}"
}

# on HOST COMMAND...
on() { command ovl lab exec "$1" -- bash -c "cd $PWD && ${*:2}"; }

# stands_for SAMPLE VALUE: the reader copies a random value from an output, where the page shows a sample.
stands_for() { [ -n "$2" ] && samples+=("$1=$2"); }

# copy_next_output FILE: for an output that the reader passes on by other means, as by a QR code.
copy_next_output() { copy_to=$1; }

# start_daemon HOST ARGUMENTS...: in place of the systemd service.
start_daemon() { on "$1" "setsid -f ovl ${*:2} > /run/daemon.log 2>&1; ovl wait --for healthy"; }

# stop_daemon HOST
stop_daemon() { on "$1" 'pid=$(cat /run/ovl/ovl.pid); kill $pid; tail --pid $pid -s 0.1 -f /dev/null'; }

# open_api HOST: restarts the lab's first server with the API on all its addresses.
open_api() { stop_daemon "$1" && start_daemon "$1" serve --https 0.0.0.0:8501; }

# keep_exports: the variables OVL_API_* of a host outlast its command, as in a shell that stays open.
keep_exports() {
  cat > .page-exports <<'END'
[ ! -f /run/exports ] || . /run/exports
trap 'export -p | grep OVL_API_ > /run/exports' EXIT
END
  export BASH_ENV=$PWD/.page-exports
}
