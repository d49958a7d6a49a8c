/** The package for RHEL 9 and later, its rebuilds, and Fedora, made by rpmbuild. */
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { ROOT } from "../compile.ts"
import { NOTICES_FILE } from "../notices/notices.ts"
import { AFTER_INSTALL, beforeInstall, DESCRIPTION, SUMMARY, writeSystemFiles } from "./contents.ts"
import { PLATFORMS, run } from "./platforms.ts"
import type { Release } from "./release.ts"
import { Staging } from "./staging.ts"

/** The same sources give the same package on every machine, and the executable stays as it is. */
const MACROS = {
  __os_install_post: "%{nil}",
  _build_id_links: "none",
  _buildhost: "localhost",
  _binary_payload: "w3.zstdio",
  _binary_filedigest_algorithm: "8",
  clamp_mtime_to_source_date_epoch: "1",
  use_source_date_epoch_as_buildtime: "1",
  debug_package: "%{nil}",
}

/** Writes `ovl-VERSION-1.ARCH.rpm` into `directory` and returns its name. */
export function rpmPackage(release: Release, directory: string): string {
  const { version, platform, epoch } = release
  const staging = new Staging(epoch, directory)
  const work = new Staging(epoch, directory)
  try {
    writeSystemFiles(staging, release, "usr/share/zsh/site-functions")
    staging.write("usr/share/licenses/ovl/LICENSE", readFileSync(join(ROOT, "LICENSE")))
    staging.setTimes()
    work.write("ovl.spec", spec(release))
    const file = `ovl-${version}-1.${PLATFORMS[platform].rpm}.rpm`
    const places = {
      _topdir: work.root,
      _tmppath: work.root,
      _dbpath: work.root,
      _rpmdir: directory,
      _rpmfilename: file,
    }
    const macros = Object.entries({ ...MACROS, ...places }).flatMap(([name, value]) => ["--define", `${name} ${value}`])
    const flags = ["-bb", "--quiet", "--target", `${PLATFORMS[platform].rpm}-linux`, ...macros]
    run("rpmbuild", [...flags, join(work.root, "ovl.spec")], { SOURCE_DATE_EPOCH: String(epoch), STAGED: staging.root })
    return file
  } finally {
    staging.remove()
    work.remove()
  }
}

/** A scriptlet's `$1` is the number of versions that are installed after the transaction's step. */
function spec({ version, platform }: Release): string {
  const literal = (script: string) => script.replaceAll("%", "%%")
  return `Name: ovl
Version: ${version.replaceAll("-", "~")}
Release: 1
Summary: ${SUMMARY}
License: Apache-2.0
AutoReqProv: no
Requires: glibc >= 2.34, libstdc++ >= 11, coreutils, findutils, gawk
Requires(pre): coreutils, gawk
Requires(post): grep
Recommends: iproute, iptables-nft

%description
${DESCRIPTION}

%install
mkdir -p "%{buildroot}"
cp -al "$STAGED/usr" "%{buildroot}"

%pre
${literal(beforeInstall(platform))}
%post
# Starts nothing. On an upgrade, a running daemon is replaced; workloads and traffic continue meanwhile.
${literal(AFTER_INSTALL)}
if [ "$1" -gt 1 ] && [ -d /run/systemd/system ]; then systemctl try-restart ovl.service || true; fi

%preun
# On removal, stops the daemon; workloads, traffic, data and settings stay.
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then systemctl stop ovl.service || true; fi

%postun
if [ -d /run/systemd/system ]; then systemctl --system daemon-reload || true; fi

%files
/usr/bin/ovl
/usr/lib/NetworkManager/*/*
/usr/lib/systemd/*/*
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/site-functions/*
/usr/share/ovl
%doc /usr/share/man/man1/*
%dir /usr/share/doc/ovl
%doc /usr/share/doc/ovl/changelog.gz
%license /usr/share/doc/ovl/${NOTICES_FILE}
%license /usr/share/licenses/ovl
`
}
