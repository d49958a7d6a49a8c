# Functions for scripts that take packages from another release of Debian than this machine's. Sourced, not run.

# Prints the address of the mirror that this machine takes Debian's packages from.
debian_mirror() {
  found=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' 'Created-By: Packages' | head -n 1)
  echo "${found:-http://deb.debian.org/debian}"
}

# select_suite DIRECTORY SUITE [ARCHITECTURE]
# From here on, apt's commands see that suite on a system without packages. Their state is in DIRECTORY, an absolute
# path; the machine's own lists are not touched.
select_suite() {
  architecture=${3:-$(dpkg --print-architecture)}
  mkdir -p "$1/lists/partial" "$1/archives/partial" "$1/empty"
  : >"$1/status"
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $(debian_mirror) $2 main" >"$1/sources.list"
  cat >"$1/apt.conf" <<CONF
Dir::Etc::sourcelist "$1/sources.list";
Dir::Etc::sourceparts "$1/empty";
Dir::Etc::preferencesparts "$1/empty";
Dir::State::lists "$1/lists";
Dir::State::status "$1/status";
Dir::Cache "$1";
APT::Architecture "$architecture";
APT::Architectures { "$architecture"; };
APT::Sandbox::User "root";
Acquire::Retries "3";
CONF
  export APT_CONFIG="$1/apt.conf"
  apt-get -qq -o APT::Update::Error-Mode=any update
}
