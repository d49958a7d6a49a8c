/** A script for a test machine: changes of /usr, /etc and /var go to /run/own from then on, so that it can install packages. */
export const OWN_SYSTEM = `set -e
mkdir -p /run/own
mount -t tmpfs -o size=2g own /run/own
for dir in /usr /etc /var; do
  mkdir -p /run/own$dir /run/own/work$dir
  mount -t overlay -o lowerdir=$dir,upperdir=/run/own$dir,workdir=/run/own/work$dir overlay $dir
done`
