#!/bin/sh
# npm's `prepare` script: builds dist/ovl for `npm install -g git+URL`, `npm pack` and `npm install` in a checkout.
#
# npm passes its options on as variables. With `-g` they make each npm command below global too. For the same reason npm
# installs no packages into its clone, but a link to the clone, and runs this script twice.
set -eu

CDPATH= cd "$(dirname "$0")/.."
installed="${npm_config_global_prefix:-}/lib/node_modules/ovl"
is_second_run=$([ ! -e dist/ovl ] || echo yes)

unset npm_config_global npm_config_location npm_config_prefix npm_config_local_prefix npm_config_omit npm_config_only \
  npm_config_production npm_config_package_lock_only npm_config_dry_run npm_config_force BUN_OPTIONS
sh scripts/install.sh build
node_modules/.bin/bun scripts/build.ts

# npm unpacks the package into the link's place next. Through the link it would write over the file that it reads.
case "$PWD" in
*/_cacache/tmp/*)
  if [ -n "$is_second_run" ] && [ -L "$installed" ] && [ "$(readlink -f "$installed")" = "$(pwd -P)" ]; then
    rm "$installed"
    mkdir "$installed"
  fi
  ;;
esac
