#!/bin/sh
# Installs or upgrades ovl. The script picks the deb, the rpm or the tarball for this host, and installs it only if its
# checksum is signed by the key below. It starts no service and adds no repository.
#
# The key proves no more than this script does: a server that changes the script can change the key too.
#
# All commands are in one pair of braces. A shell reads up to the closing brace before it runs any command, so a download
# that was cut off does nothing.
{
set -eu

url='#URL#'
script_version='#VERSION#'
fingerprint='#FINGERPRINT#'
key_base64='
#KEY#
'
tarball_program=/usr/local/bin/ovl

say() { printf 'ovl: %s\n' "$*"; }
has() { command -v "$1" >/dev/null 2>&1; }

fail() {
  say "$1" >&2
  printf 'hint: %s\n' "$2" >&2
  exit 1
}

# Succeeds if the first version is lower than the second.
is_older() {
  [ "$1" != "$2" ] && [ "$(printf '%s\n' "$1" "$2" | sort -t . -k 1,1n -k 2,2n -k 3,3n | head -n 1)" = "$1" ]
}

as_root() {
  if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi
}

check_processor_level() (
#CHECK_CPU#
)

# The packages have this check themselves. Only root may ask the daemon, so the check runs in a shell of its own.
check_upgrade() {
  as_root env program="$program" sh -s <<'END_OF_CHECK'
#CHECK_UPGRADE#
END_OF_CHECK
}

# Sets the processor's name in each kind of package, and fails on a host where ovl cannot run.
identify_host() {
  supported='ovl needs 64-bit Linux on x86-64 or arm64, with glibc 2.34 or later, as in Debian 12, Ubuntu 22.04 or RHEL 9'
  case "$(uname -sm)" in
  'Linux x86_64') deb_arch=amd64 rpm_arch=x86_64 tarball_arch=x64 ;;
  'Linux aarch64') deb_arch=arm64 rpm_arch=aarch64 tarball_arch=arm64 ;;
  *) fail "no package for $(uname -sm)" "$supported" ;;
  esac
  libc=$(getconf GNU_LIBC_VERSION 2>/dev/null) || fail "this system's C library is not glibc" "$supported"
  if is_older "${libc#glibc }" 2.34; then fail "$libc is too old" "$supported"; fi
  [ "$(getconf LONG_BIT)" = 64 ] || fail "no package for a 32-bit system" "$supported"
  check_processor_level
}

# A system can have both apt and dnf. Its own package manager is the one that has installed the C library.
choose_kind() {
  if has apt-get && dpkg-query --show libc6 >/dev/null 2>&1; then
    kind=deb prefix=ovl_ suffix=_$deb_arch.deb program=/usr/bin/ovl
  elif has dnf && rpm --query --quiet glibc 2>/dev/null; then
    kind=rpm prefix=ovl- suffix=-1.$rpm_arch.rpm program=/usr/bin/ovl
  else
    kind=tarball prefix=ovl- suffix=-linux-$tarball_arch.tar.gz program=$tarball_program
  fi
}

check_tools() {
  [ "$(id -u)" = 0 ] || has sudo || fail "root is required, and sudo is missing" "run this script as root"
  has curl || has wget || fail "cannot download: curl and wget are missing" "install one of them"
  has gpgv || has sqv || has gpg || fail "cannot check signatures: gpgv, sqv and gpg are missing" "install one of them"
}

# Both programs give up on a connection that is silent for a minute.
fetch() {
  if has curl; then
    curl -fsSL --connect-timeout 60 --speed-time 60 "$1"
  else
    wget -q -T 60 -t 1 -O - "$1"
  fi
}

# The file goes through a pipe, because a program of a snap has a /tmp of its own, and may not write to this script's files.
download() {
  rm -f "$work/fetched"
  if { fetch "$url/$1" && : >"$work/fetched"; } | cat >"$work/$1" && [ -e "$work/fetched" ]; then return; fi
  fail "cannot download $url/$1" "check the network and the free space in ${TMPDIR:-/tmp}; nothing was installed"
}

# Accepts only this script's key, whatever the user's keyrings contain.
verify_signature() {
  printf '%s' "$key_base64" | base64 -d >"$work/key.gpg"
  mkdir -m 700 "$work/gnupg"
  set -- --keyring "$work/key.gpg" "$work/SHA256SUMS.asc" "$work/SHA256SUMS"
  if has gpgv; then
    gpgv --homedir "$work/gnupg" "$@"
  elif has sqv; then
    sqv "$@"
  else
    gpg --homedir "$work/gnupg" --batch --no-options --no-autostart --no-default-keyring --verify "$@"
  fi >"$work/verifier.log" 2>&1 && return
  cat "$work/verifier.log" >&2
  fail "$url/SHA256SUMS has no valid signature by the key $fingerprint" "$changed_hint, and check this host's clock"
}

# Sets the version and the name of this host's package from the signed list.
choose_package() {
  version=$(sed -n "s/^[0-9a-f]*  $prefix\([0-9.]*\)$suffix\$/\1/p" "$work/SHA256SUMS")
  [ -n "$version" ] || fail "$url has no $kind for $(uname -m)" "ask the publisher for one, or build ovl from source"
  package=$prefix$version$suffix
  if is_older "$version" "$script_version"; then
    fail "$url has version $version, which is older than this script's $script_version" "$changed_hint"
  fi
}

download_verified() {
  download "$1"
  checksum_line=$(cd "$work" && sha256sum "$1") || exit
  grep -qxF "$checksum_line" "$work/SHA256SUMS" || fail "$url/$1 does not match its signed checksum" "$changed_hint"
}

# Prints the version of an executable, or nothing if the executable is missing or does not run.
version_of() {
  env -i "$1" version 2>/dev/null | sed -n '1s/^ovl \([0-9.]*\).*/\1/p'
}

# A package whose installation was interrupted can have its executable in place already.
is_complete() {
  [ $kind != deb ] || dpkg-query --status ovl 2>/dev/null | grep -q '^Status: .* ok installed$'
}

install_deb() {
  # The lists serve for the packages that ovl recommends. A broken source of other software must not stop the installation.
  as_root apt-get -qq update || true
  # "reinstall" also upgrades, and restores a damaged executable. It fails on a package that is only unpacked.
  if is_complete; then action=reinstall; else action=install; fi
  as_root env DEBIAN_FRONTEND=noninteractive \
    apt-get -qq -o DPkg::Lock::Timeout=120 -o Dpkg::Use-Pty=0 --no-remove $action "$work/$package"
}

# rpm gets the key, because a host can require a signature also of a local package.
install_rpm() {
  download_verified ovl.asc
  as_root rpm --import "$work/ovl.asc" || return
  if rpm --query --quiet "ovl-$version"; then action=reinstall; else action=install; fi
  as_root dnf -q -y $action "$work/$package"
}

# The executable is replaced by a rename, so that a running daemon keeps its file and a full disk leaves the former one.
install_tarball() {
  check_upgrade || return
  tar -xzOf "$work/$package" "${package%.tar.gz}/ovl" >"$work/ovl" || return
  if ! as_root install -D -m 755 "$work/ovl" "$program.new"; then
    as_root rm -f "$program.new"
    return 1
  fi
  as_root mv -f "$program.new" "$program" || return
  if [ -d /run/systemd/system ] && grep -qs "^ExecStart=$program " /etc/systemd/system/ovl.service; then
    as_root systemctl try-restart ovl.service
  fi
}

install_package() {
  say "downloading $url/$package"
  download_verified "$package"
  say "verified with the key $fingerprint"
  "install_$kind" || fail "cannot install $package" "correct the cause above, and run this script again"
  [ "$(version_of "$program")" = "$version" ] ||
    fail "$program does not report version $version after the installation" "run: $program version"
  say "installed version $version as $program"
}

advise() {
  if [ -e $tarball_program ] && [ "$(readlink -f $tarball_program)" != "$(readlink -f "$program")" ]; then
    say "warning: $tarball_program is another copy, which this script does not upgrade, and which hides $program" >&2
  fi
  # sudo may not search /usr/local/bin before `ovl install` has run.
  if [ $kind = tarball ]; then name=$program; else name=ovl; fi
  [ -e /etc/ovl ] || say "next, as root: $name doctor, then $name install serve on the first host of a cluster"
}

main() {
  [ $# = 0 ] || fail "install.sh takes no arguments: $1" "without arguments, it installs or upgrades ovl from $url"
  changed_hint='nothing was installed: the release was changed, or is being replaced; try again later'
  identify_host
  choose_kind
  check_tools

  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  trap 'exit 1' HUP INT TERM
  # apt reads the package as the user _apt.
  umask 022
  chmod 755 "$work"

  download SHA256SUMS
  download SHA256SUMS.asc
  verify_signature
  choose_package
  installed=$(version_of "$program")
  if is_older "$version" "${installed:-0}"; then
    fail "version $installed is installed, and $url has the older $version" "this script does not downgrade"
  elif [ "$installed" = "$version" ] && is_complete; then
    say "version $version is already installed"
  else
    install_package
  fi
  advise
}

main "$@" </dev/null
}
