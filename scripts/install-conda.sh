#!/bin/sh
# Installs packages of conda-forge into a directory, once. They are programs that Debian lacks, or has too old.
#
#   sh scripts/install-conda.sh [--if-possible] DIRECTORY PACKAGE...
#
# With --if-possible, a machine without micromamba is no error: what needs the programs is skipped, with that reason.
set -eu
# Tests use these files as users other than their owner.
umask 022

optional=false
if [ "$1" = --if-possible ]; then
  optional=true
  shift
fi
target=$(realpath -m "$1")
shift
# An installation cannot be moved into place, so a stamp tells it from an interrupted one.
stamp="$target/.ovl-stamp"
[ "$(cat "$stamp" 2>/dev/null)" != "$*" ] || exit 0

if ! command -v micromamba >/dev/null 2>&1; then
  echo "install: micromamba is missing, so not installed: $*" >&2
  "$optional" && exit 0
  echo "hint: install micromamba: https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html" >&2
  exit 1
fi
echo "install: conda-forge packages: $*"
rm -rf "$target"
micromamba create -q -y -p "$target" --override-channels -c conda-forge "$@"
echo "$*" >"$stamp"
