/**
 * The suites of tests, and the proofs that have a harness of their own. Every test file is in exactly one suite;
 * `make check` fails otherwise. docs/development/tests.md says how to choose.
 */
import { readPages } from "./support/console-page.ts"
import { ROOT } from "./support/environment.ts"
import { BASE_PACKAGES, type Profile, PROFILES } from "./support/profiles.ts"

export interface Suite {
  /** For `make test SUITE=NAME`. */
  name: string
  about: string
  /** `.ci/run` runs the levels `quick` and `ci`. Only `make test-all` runs all. */
  level: "quick" | "ci" | "long"
  /** The approximate time on two slow cores. `make test-all SHARD=K/N` divides the steps by it. */
  minutes: number
  /** Glob patterns of its files, without `.test.ts`. */
  files: string[]
  /** Patterns of those among them that are in another suite. */
  except?: string[]
  /** It runs files of another suite again, on other software, and only when it is named. */
  isRepetition?: true
  /** Refused without root. The other suites skip the tests that need it. */
  needsRoot: boolean
  /** Shell commands that install or build what the tests need. They run as root, outside the sandbox. */
  prepare?: string[]
  /** Variables of its tests. Those of the caller win. */
  env?: Record<string, string>
  /** Pages that its tests find by a search. Pages that a test names by their path need no entry. */
  pages?: () => string[]
}

export interface Proof {
  name: string
  /** Arguments of `make`. */
  make: string[]
  /** The approximate time on two slow cores. */
  minutes: number
}

/** Debian 12 has neither Compose 2 nor a Podman with network plugins. */
const CURRENT_ENGINES = ".cache/conda-containers docker-compose podman netavark"

/** Programs in Go, which run on Debian 12 as they are. */
export const CURRENT_PROGRAMS =
  "sh scripts/unpack-packages.sh --from sid .cache/current docker.io docker-cli docker-buildx docker-compose containerd etcd-server etcd-client wireguard-go"
const OPENSSH = "sh scripts/unpack-packages.sh .cache/ssh openssh-server openssh-client"
const STOCK_PACKAGES =
  "sh scripts/unpack-packages.sh .cache/stock netplan.io network-manager needrestart dbus-daemon sudo"
/** What the hosts of `make chores` need for their profiles. */
export const PROFILE_PACKAGES =
  "sh scripts/unpack-packages.sh .cache/profiles ufw firewalld dbus-daemon systemd-resolved libnss-resolve libnss-myhostname"
export const DEBIAN_SID =
  "sh scripts/debian-system.sh .cache/debian-sid sid systemd dbus procps iproute2 iptables nftables iputils-ping curl ca-certificates kmod busybox-static podman netavark aardvark-dns crun runc catatonit containerd containernetworking-plugins docker.io docker-cli docker-compose"

const ARM64_SYSTEM = "trixie base-files libc6 libstdc++6 busybox-static kmod iproute2 iptables iputils-ping util-linux"
const PACKAGES = "node_modules/.bin/bun scripts/dist.ts"

function profileSystem({ name, packages }: Profile): string {
  return `sh scripts/debian-system.sh .cache/profile-${name} trixie ${[...BASE_PACKAGES, ...packages].join(" ")}`
}

/** `names` are separated by white space. */
function named(folder: string, names: string): string[] {
  return names.split(/\s+/).map((name) => `${folder}/${name}`)
}

/**
 * These files are in folders of `quick`, and run in `ci` to save its time. They test the harnesses, or a further
 * implementation, random sequences or the cost of something that `quick` tests.
 */
const EXPENSIVE = [
  ...named("test", "packages test-all workflows wrong-addon linearize/* soak/*"),
  ...named(
    "test/contract",
    `cluster-embedded cluster-follower cluster-work hints history linearize linearize-property openapi-client
    many-workloads returning-networks store-forwarding store-kill store-members-* store-property store-stage-kill
    store-verbs-property api-workloads`,
  ),
]

export const SUITES: readonly Suite[] = [
  {
    name: "quick",
    about: "checks, unit and contract tests, the real kernel, the surface of releases, the main features end to end",
    level: "quick",
    minutes: 4,
    needsRoot: false,
    files: [
      "{src,bench}/**/*",
      "test/*",
      "test/{contract,support}/*",
      ...named("test/compat", "surface tenant-data"),
      ...named(
        "test/netns",
        `anti-spoof attach-anything crash-reboot delete-links dns-listener dns-resolvers egress firewall host lab-routers
        lab-test-listeners linux mounts netlink network-ipv6 network-multicast overlay owned-table port-map
        fast-path-sweep firewall-changeover router-contacts source-filter tracking-rules tunnel-filter`,
      ),
      ...named(
        "test/e2e",
        `closed-networks container-names damaged-files docker-beside flows full-disk guests host-member log-budget
        inspect-kernel ports registry-dns service-ports services tenant-routes workloads`,
      ),
    ],
    except: EXPENSIVE,
  },
  {
    name: "ci",
    about: "the main end-to-end file of every feature, mixed clusters, short simulations, chaos, chores and power cuts",
    level: "ci",
    minutes: 25,
    prepare: [
      CURRENT_PROGRAMS,
      OPENSSH,
      "sh scripts/unpack-packages.sh .cache/resolved systemd-resolved libnss-resolve nscd dbus-daemon",
      STOCK_PACKAGES,
      "sh scripts/install-conda.sh --if-possible .cache/actionlint actionlint",
      "sh scripts/unpack-packages.sh --from trixie .cache/promtool promtool",
    ],
    env: { OVL_TEST_DOCKER: "current" },
    needsRoot: false,
    files: [
      ...EXPENSIVE,
      "test/{chaos,chores,closing,parity,powercut}/*",
      "test/chores/watch/*",
      "test/powercut/client/*",
      "test/sim/sim",
      "test/sim/undo",
      "test/sim/histories",
      "test/sim/reverted-disks",
      "test/sim/stocks",
      ...named(
        "test/compat",
        `all-at-once closed-networks containers data earlier-tenant-data routing-data firewall idle-servers mixed-cluster
        mixed-names names-data option-forms public-upgrade refused-nodes settings-data source-ports upgrade-check`,
      ),
      ...named(
        "test/netns",
        `attach-together attack attack-node causes container-ports dns egress-uplinks full-bridge idle-daemon inside-changes
        kernel-notifications lab lab-changes lab-egress lab-faults large-tables node-address overlapping-requests repair-kernel
        edge-table kept-table rules-table shortages sysctls`,
      ),
      ...named(
        "test/e2e",
        `access advertised-address apply authority backup bad-input boot-after-change boot-guard bounded-input capture client client-failover closed-egress closed-to cni docker docker-confined docker-egress docker-gateway docker-life docker-moving docker-observed docker-offline docker-projects docker-proxy-labels docker-single image-labels
        compose-files doctor down egress egress-ipv6 egress-names etcd families forwarding health-checks history hung-disk json-output kv lab-run lab-tour limited-nodes local-backups
        doctor-firewall host-resolvers mapped-memory monitoring shells
        listeners local-users lost-rules secrets membership merger joined-vxlan nat node-add node-routes other-routing outside-rules overlay page page-first-day paths ping podman podman-projects probe demotion returning-node promotion public-paths saved-firewall side-routes starved-node
        release remote-workloads restart reverted-server routers routes run-directory secure secure-update segments servers servers-recover servers-snapshot service
        egress-lost-network egress-trace service-changes service-connections service-health
        fast-path idle-tunnel probe-receiver stale stock subnet-choice subnets takeover tenant-removal trace unattended underlay unnamed-namespaces vpn vtep6 own-names wireguard wireguard-access workload-consul
        publish-from user-labs user-rules without-iptables workload-files workload-life workload-limits workload-restarts server-programs stock-install stopping-members`,
      ),
    ],
  },
  {
    name: "rare",
    about: "rarer situations of the features in `ci`: replaced servers, crashes, odd hosts, options of Docker and CNI",
    level: "long",
    minutes: 9,
    prepare: [CURRENT_PROGRAMS],
    env: { OVL_TEST_DOCKER: "current" },
    needsRoot: true,
    files: [
      "test/sim/big-cluster",
      ...named("test/long", "confined-docker former-servers promotion-chores recovery-chores workload-chores"),
      ...named("test/netns", "crash-steps first-packet"),
      ...named(
        "test/e2e",
        `backup-records bad-start cni-chains cni-default cni-runtimes docker-engines docker-images docker-interrupted docker-names docker-networks
        disk-reserve docker-options docker-recreate failing-programs guest-appliances hints jumbo-frames link-faults missing-disk neighbours odd-hosts reservations
        demotion-faults returning-host promotion-faults secure-replaced servers-apart servers-move servers-replace servers-restart servers-return slow-disk spare-supervisor
        subnet-pools trace-routers unattended-faults untracked vxlan-taken wrong-clocks`,
      ),
    ],
  },
  {
    name: "releases",
    about: "upgrades from every release; run it after a change of records or of messages between nodes",
    level: "long",
    minutes: 7,
    prepare: [
      CURRENT_PROGRAMS,
      profileSystem(PROFILES["debian-cloud"]),
      "sh scripts/install-conda.sh --if-possible .cache/conda-applications traefik caddy",
    ],
    needsRoot: true,
    files: named(
      "test/compat",
      `advertised-address container-labels docker-recreate earlier-all-at-once mixed-routing mixed-tenants new-cluster proxy-labels
      recorded-flows rehearsal/upgrade restored-backups routing-rules second-copies secure`,
    ),
  },
  {
    name: "samples",
    about: "the sample labs; run it after a change of labs/ or src/lab",
    level: "long",
    minutes: 1,
    needsRoot: true,
    files: named("test/netns", "lab-files lab-sites"),
  },
  {
    name: "manual",
    about: "the commands of the manual; run it after a change of a page with commands",
    level: "long",
    minutes: 5,
    needsRoot: true,
    files: ["test/e2e/manual"],
    pages: () => [...readPages(ROOT).keys()],
  },
  {
    name: "everything",
    about: "labs/everything.yaml with Docker, Podman, containerd and QEMU; the manual's virtual machine",
    level: "long",
    minutes: 1,
    needsRoot: true,
    files: named("test/e2e", "everything guest-page"),
    prepare: [`node_modules/.bin/bun -e 'import { guestKernel } from "./test/vm/kernel.ts"; guestKernel()'`],
  },
  {
    name: "truth",
    about: "whether `ovl status` agrees with what users get, after other programs have changed a host",
    level: "long",
    minutes: 12,
    needsRoot: true,
    files: ["test/long/truth/*"],
  },
  {
    name: "services",
    about: "services through rolling updates, with Docker, NAT and secure networks",
    level: "long",
    minutes: 6,
    needsRoot: true,
    files: ["test/long/services/*"],
    prepare: [CURRENT_PROGRAMS, `sh scripts/install-conda.sh --if-possible ${CURRENT_ENGINES}`],
  },
  {
    name: "rules",
    about: "closed networks, flows and apply with random rules, Docker, restores and at their limits",
    level: "long",
    minutes: 14,
    needsRoot: true,
    files: ["test/long/rules/*"],
  },
  {
    name: "routing",
    about: "routes and WireGuard clients with containers, guests, reboots and failed nodes",
    level: "long",
    minutes: 9,
    needsRoot: true,
    files: ["test/long/routing/*"],
    prepare: [
      CURRENT_PROGRAMS,
      "sh scripts/unpack-packages.sh .cache/dnsmasq dnsmasq-base",
      "sh scripts/unpack-packages.sh .cache/laptop network-manager systemd-resolved dbus-daemon",
    ],
  },
  {
    name: "labs",
    about: "labs as they are used: edits, images, FRR, and what `lab verify` says of a broken one",
    level: "long",
    minutes: 7,
    needsRoot: true,
    files: ["test/long/labs/*"],
    prepare: [
      "sh scripts/unpack-packages.sh .cache/frr frr",
      "sh scripts/unpack-packages.sh .cache/pytest python3-pytest",
    ],
  },
  {
    name: "page",
    about: "every screen of the web page in Chromium, with small and large clusters",
    level: "long",
    minutes: 7,
    needsRoot: true,
    files: ["test/long/page/*", "test/e2e/page-changes", "test/e2e/page-errands"],
  },
  {
    name: "limits",
    about: "the stated limits on real daemons, while a client asks for names",
    level: "long",
    minutes: 10,
    needsRoot: true,
    files: ["test/long/limits/*"],
  },
  {
    name: "tenants",
    about: "tenants and limited nodes with every kind of caller",
    level: "long",
    minutes: 6,
    needsRoot: true,
    files: ["test/long/tenants/*"],
    prepare: [CURRENT_PROGRAMS, `sh scripts/install-conda.sh --if-possible ${CURRENT_ENGINES}`],
  },
  {
    name: "secure",
    about: "the tunnel, its paths and servers at several sites in rarer situations",
    level: "long",
    minutes: 4,
    needsRoot: true,
    files: named(
      "test/long",
      "secure secure-update server-sites tls-links paths passthrough merger relay-chores public-paths public-setup",
    ),
    prepare: [CURRENT_PROGRAMS, OPENSSH],
  },
  {
    name: "absent",
    about: "takeovers and key rotation beside failed nodes, over IPv6, NAT and reboots",
    level: "long",
    minutes: 4,
    needsRoot: true,
    files: ["test/long/absent-hosts"],
  },
  {
    name: "uptime",
    about: "daemons and supervisors cross 25 and 50 days of uptime on a shifted clock; a daemon aborts",
    level: "long",
    minutes: 8,
    needsRoot: true,
    files: ["test/long/uptime"],
  },
  {
    name: "lab-sites",
    about: "labs/sites.yaml through changes of NAT, firewalls, addresses and servers",
    level: "long",
    minutes: 2,
    needsRoot: true,
    files: ["test/long/lab-sites"],
  },
  {
    name: "etcd",
    about: "the store on real etcd members, with their faults; OVL_TEST_ETCD names another etcd",
    level: "long",
    minutes: 3,
    needsRoot: true,
    files: ["test/long/etcd/*"],
  },
  {
    name: "etcd-current",
    about: "the same on Debian's newest etcd",
    level: "long",
    minutes: 3,
    needsRoot: true,
    files: ["test/long/etcd/*"],
    isRepetition: true,
    prepare: [CURRENT_PROGRAMS],
    env: { OVL_TEST_ETCD: ".cache/current/usr/bin/etcd" },
  },
  {
    name: "registry",
    about: "Consul's clients against ovl, and ovl compared with Consul (micromamba)",
    level: "long",
    minutes: 2,
    needsRoot: true,
    files: ["test/long/registry/*", "test/long/nomad"],
    prepare: [
      "sh scripts/unpack-packages.sh .cache/registry patroni postgresql-15 python3-consul2",
      "sh scripts/install-consul.sh",
    ],
  },
  {
    name: "applications",
    about: "databases, brokers and a proxy through failovers and upgrades; the resolvers of programs (micromamba)",
    level: "long",
    minutes: 9,
    needsRoot: true,
    files: ["test/long/applications/*"],
    prepare: [
      "sh scripts/unpack-packages.sh .cache/applications patroni postgresql-15 python3-consul2 redis-server nats-server",
      CURRENT_PROGRAMS,
      OPENSSH,
      "sh scripts/unpack-packages.sh --from trixie .cache/prometheus prometheus promtool prometheus-node-exporter",
      "sh scripts/install-conda.sh .cache/conda-applications traefik caddy",
      "sh scripts/unpack-packages.sh .cache/pebble pebble",
      "sh scripts/unpack-packages.sh .cache/resolvers gcc musl musl-dev golang-1.19-go openjdk-17-jdk-headless",
      "sh scripts/unpack-packages.sh --from trixie .cache/resolvers-13 musl golang-1.24-go golang-1.24-src",
    ],
  },
  {
    name: "firewalls",
    about: "ovl beside iptables, native nf_tables rules, ufw, firewalld and dockerd",
    level: "long",
    minutes: 10,
    needsRoot: true,
    files: ["test/long/firewalls", "test/long/firewall-rules", "test/long/firewalld-versions"],
    prepare: [
      "sh scripts/unpack-packages.sh .cache/firewalls ufw firewalld dbus-daemon ipset",
      ...["trixie", "sid"].map(
        (suite) =>
          `sh scripts/unpack-packages.sh --all-from ${suite} .cache/firewalld-${suite} firewalld dbus-daemon iptables nftables`,
      ),
    ],
  },
  {
    name: "containers",
    about: "Docker through boots, a current Compose and Podman, killed CNI calls, LXC and machinectl (micromamba)",
    level: "long",
    minutes: 16,
    needsRoot: true,
    files: ["test/long/containers/*", "test/long/killed-adds"],
    prepare: [
      "sh scripts/unpack-packages.sh .cache/container-managers lxc systemd-container dbus-daemon",
      "sh scripts/unpack-packages.sh .cache/images nginx redis-server",
      CURRENT_PROGRAMS,
      `sh scripts/install-conda.sh ${CURRENT_ENGINES}`,
    ],
  },
  {
    name: "current",
    about: "Docker, Compose and Podman of Debian unstable, on hosts with systemd",
    level: "long",
    minutes: 3,
    needsRoot: true,
    files: ["test/long/current/*"],
    prepare: [DEBIAN_SID, "sh scripts/unpack-packages.sh .cache/images nginx redis-server"],
  },
  {
    name: "kubernetes",
    about: "two Kubernetes nodes with containerd (micromamba)",
    level: "long",
    minutes: 2,
    needsRoot: true,
    files: ["test/long/kubernetes"],
    prepare: [
      CURRENT_PROGRAMS,
      DEBIAN_SID,
      "sh scripts/install-conda.sh .cache/kubernetes kubernetes-server kubernetes-node kubernetes-client",
    ],
  },
  {
    name: "dist",
    about: "the packages, installed, upgraded and removed in a Debian system of their own",
    level: "long",
    minutes: 4,
    needsRoot: true,
    files: named("test/long", "debian-package installations"),
    prepare: [PACKAGES],
  },
  {
    name: "publishing",
    about: "the folder of make release with install.sh, apt and dnf, also after changes of its files (micromamba)",
    level: "long",
    minutes: 5,
    needsRoot: true,
    files: ["test/long/publishing/*"],
    prepare: [
      "sh scripts/debian-system.sh .cache/debian-13-downloads trixie dnf rpm curl wget busybox sudo iproute2 iptables",
      "sh scripts/install-conda.sh .cache/release-checkers cyclonedx-python-lib jsonschema shellcheck",
      `${PACKAGES} --only x64`,
    ],
  },
  {
    name: "debian-13",
    about: "Debian 13 with systemd: make lab, the deb and the rpm, Docker, Podman and libvirt through reboots",
    level: "long",
    minutes: 7,
    needsRoot: true,
    files: ["test/long/debian-13/*"],
    prepare: [
      "sh scripts/debian-system.sh .cache/debian-13 trixie systemd dbus procps iproute2 iputils-ping iptables nftables busybox-static rpm systemd-container docker.io docker-cli podman netavark aardvark-dns crun catatonit libvirt-daemon-system libvirt-clients qemu-system-x86 ipxe-qemu",
      "sh scripts/debian-system.sh --for-lab .cache/debian-13-lab trixie systemd dbus make",
      `${PACKAGES} --only x64`,
    ],
  },
  {
    name: "ssh",
    about: "`ovl node add` on Debian 13 with systemd and sshd: a new cluster, an upgrade, logins and failures",
    level: "long",
    minutes: 6,
    needsRoot: true,
    files: ["test/long/ssh/*"],
    prepare: [
      "sh scripts/debian-system.sh .cache/debian-13-ssh trixie systemd dbus procps iproute2 iputils-ping nftables openssh-server openssh-client sudo fish tcsh",
      CURRENT_PROGRAMS,
    ],
  },
  {
    name: "profiles",
    about: "an installation, an upgrade and reboots on imitations of Ubuntu Server, Debian's cloud image and RHEL",
    level: "long",
    minutes: 12,
    needsRoot: true,
    files: ["test/long/profiles/*"],
    prepare: [...Object.values(PROFILES).map(profileSystem), PROFILE_PACKAGES, `${PACKAGES} --only x64`],
  },
  {
    name: "arm64",
    about: "the deb for arm64 under QEMU: two nodes and a packet between them, with pages of 4 and of 16 KiB",
    level: "long",
    minutes: 4,
    needsRoot: true,
    files: ["test/long/arm64"],
    prepare: [
      `sh scripts/debian-system.sh --arch arm64 .cache/debian-13-arm64 ${ARM64_SYSTEM} linux-image-cloud-arm64`,
      `sh scripts/debian-system.sh --arch arm64 .cache/debian-13-arm64-16k ${ARM64_SYSTEM} linux-image-arm64-16k`,
      "sh scripts/unpack-packages.sh .cache/qemu-arm qemu-system-arm",
      `${PACKAGES} --only arm64`,
    ],
  },
]

/** These files compare pages and tables with the whole tree, or name pages only as examples. */
export const TREE_TESTS = [
  ...named("test", "check layering pains reference suites test-all test-process"),
  "bench/report",
].map((name) => `${name}.test.ts`)

/** The first step of `make test-all`, and the only one that depends on every file. */
export const TREE_CHECK: Proof = { name: "check", minutes: 1, make: ["check", "test", `ARGS=${TREE_TESTS.join(" ")}`] }

/** All scenarios take two hours, so each part of them is a step. */
function virtualMachines(name: string, scenarios: string): Proof {
  return { name, minutes: 33, make: ["vm", `ARGS=${scenarios}`] }
}

/** What `make test-all` runs after the suites, the shorter ones first. */
export const PROOFS: readonly Proof[] = [
  { name: "old-docker", minutes: 2, make: ["test", "ARGS=e2e/docker e2e/neighbours", "OVL_TEST_DOCKER=installed"] },
  { name: "chaos", minutes: 5, make: ["chaos"] },
  { name: "chaos-five", minutes: 5, make: ["chaos", "ARGS=--servers 5"] },
  { name: "chaos-mixed", minutes: 4, make: ["chaos", "ARGS=--mixed"] },
  { name: "chaos-etcd", minutes: 5, make: ["chaos", "ARGS=--etcd"] },
  { name: "chaos-busy", minutes: 17, make: ["chaos", "ARGS=--busy 8 --calm 600"] },
  { name: "powercut", minutes: 11, make: ["powercut", "ARGS=--run alone,pair,late,never,missing --images 1000"] },
  { name: "powercut-client", minutes: 30, make: ["powercut", "ARGS=--run client,client-unsaved --boots 1000"] },
  {
    name: "powercut-disks",
    minutes: 25,
    make: ["powercut", "ARGS=--run client-eio,client-full,client-read-only --rounds 2"],
  },
  { name: "chores", minutes: 15, make: ["chores", "ARGS=--seeds 3"] },
  { name: "chores-etcd", minutes: 5, make: ["chores", "ARGS=--etcd"] },
  { name: "parity", minutes: 8, make: ["parity", "ARGS=--seeds 20"] },
  { name: "parity-single", minutes: 4, make: ["parity", "ARGS=--seeds 10 --single-interface"] },
  { name: "parity-old", minutes: 4, make: ["parity", "ARGS=--seeds 10", "OVL_TEST_DOCKER=installed"] },
  { name: "closing", minutes: 30, make: ["closing", "ARGS=--seeds 200"] },
  { name: "sim-mutants", minutes: 5, make: ["sim-mutants"] },
  { name: "sim", minutes: 7, make: ["sim"] },
  { name: "big-cluster", minutes: 5, make: ["big-cluster"] },
  virtualMachines("vm-install", "boot install reboot power-cut dhcp firewalls restore remove cloud-init"),
  virtualMachines("vm-system", "upgrade without-iptables nspawn systemd faults sysctls modules ubuntu"),
  virtualMachines("vm-tunnel", "secure nat paths clouds limited wireguard tunnel-cost"),
  virtualMachines("vm-services", "services rules clock certificate full-disk log-rotation small-host"),
  { name: "soak", minutes: 80, make: ["soak"] },
]
