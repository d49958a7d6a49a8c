# repeat.sh LOG PATH PATTERN COMMAND...: runs the command again and again, and logs whether its output matches.
log=$1 path=$2 pattern=$3
shift 3
while sleep 0.5; do
  answer=$(echo $("$@" 2>&1))
  case $answer in
  $pattern) echo "$path ok" ;;
  *) echo "$path failed at $(date +%T): $answer" ;;
  esac >>"$log"
done
