import type { TestHost } from "./host.ts"

/** Gives a machine its own /usr and /etc, with the packages of scripts/unpack-packages.sh in them. */
export function mountPackages(machine: TestHost, packages: string): void {
  machine.sh(`set -e
for dir in usr etc; do
  mkdir -p /run/upper/$dir /run/scratch/$dir
  mount -t overlay -o lowerdir=${packages}/$dir:/$dir,upperdir=/run/upper/$dir,workdir=/run/scratch/$dir packages /$dir
done
mount -t tmpfs log /var/log`)
}
