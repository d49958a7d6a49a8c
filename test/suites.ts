/**
 * The suites of tests, and the proofs that have a harness of their own. Every test file is in exactly one suite;
 * `make check` fails otherwise. docs/development/tests.md says how to choose.
 */

export interface Suite {
  /** For `make test SUITE=NAME`. */
  name: string
  about: string
  /** `.ci/run` runs the levels `quick` and `ci`. Only `make test-all` runs all. */
  level: "quick" | "ci" | "long"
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
}

export interface Proof {
  name: string
  /** Arguments of `make`. */
  make: string[]
}

/** Debian 12 has neither Compose 2 nor a Podman with network plugins. */
const CURRENT_ENGINES = ".cache/conda-containers docker-compose podman netavark"

/** Programs in Go, which run on Debian 12 as they are. */
export const CURRENT_PROGRAMS =
  "sh scripts/unpack-packages.sh --from sid .cache/current docker.io docker-cli docker-buildx docker-compose containerd etcd-server etcd-client wireguard-go"
export const DEBIAN_SID =
  "sh scripts/debian-system.sh .cache/debian-sid sid systemd dbus procps iproute2 iptables nftables iputils-ping curl ca-certificates kmod busybox-static podman netavark aardvark-dns crun runc catatonit containerd containernetworking-plugins docker.io docker-cli docker-compose"

const PACKAGES = "node_modules/.bin/bun scripts/dist.ts"

/** `names` are separated by white space. */
function named(folder: string, names: string): string[] {
  return names.split(/\s+/).map((name) => `${folder}/${name}`)
}

/** In folders of `quick`, but too expensive for it. */
const EXPENSIVE = [
  "test/packages",
  ...named("test/contract", "cluster-embedded cluster-follower store-kill store-stage-kill store-verbs-property"),
]

export const SUITES: readonly Suite[] = [
  {
    name: "quick",
    about: "checks, unit and contract tests, the real kernel, the surface of releases, the main features end to end",
    level: "quick",
    needsRoot: false,
    files: [
      "{src,bench}/**/*",
      "test/*",
      "test/{contract,linearize,soak,support}/*",
      ...named("test/compat", "surface tenant-data"),
      ...named(
        "test/netns",
        `anti-spoof attach-anything attach-together crash-reboot delete-links dns-listener dns-resolvers egress
        egress-uplinks firewall host lab-routers lab-test-listeners linux mounts netlink network-ipv6
        network-multicast overlapping-requests overlay owned-table port-map shortcut-sweep source-filter
        tracking-rules tunnel-filter`,
      ),
      ...named(
        "test/e2e",
        `closed-networks container-names damaged-files docker-beside flows full-disk guests host-member
        inspect-kernel ports registry-dns service-ports services tenant-routes workloads`,
      ),
    ],
    except: EXPENSIVE,
  },
  {
    name: "ci",
    about: "most other end-to-end tests, container runtimes, mixed clusters, labs, short simulations and chaos",
    level: "ci",
    prepare: [CURRENT_PROGRAMS],
    env: { OVL_TEST_DOCKER: "current" },
    needsRoot: false,
    files: [
      ...EXPENSIVE,
      "test/chaos/*",
      "test/sim/sim",
      ...named(
        "test/compat",
        `closed-networks containers data data-format earlier-tenant-data edge-data firewall mixed-cluster mixed-edges
        mixed-tenants option-forms secure segments`,
      ),
      ...named(
        "test/netns",
        `attack attack-node dns full-bridge idle-daemon inside-changes kernel-notifications lab large-tables
        node-address repair-kernel rules-table sysctls`,
      ),
      ...named(
        "test/e2e",
        `access authority backup bad-input client cni docker doctor down egress etcd first-day health-checks
        membership nat overlay page paths ping podman probe restart secure segments servers servers-recover service
        shortcut stale subnets takeover trace underlay wireguard workload-files`,
      ),
    ],
  },
  {
    name: "rare",
    about:
      "rarer situations of the features in `ci`: replaced servers, crashes, routers, Docker's containers; short chores and power cuts",
    level: "long",
    prepare: [CURRENT_PROGRAMS],
    env: { OVL_TEST_DOCKER: "current" },
    needsRoot: true,
    files: [
      "test/{chores,powercut}/*",
      "test/sim/big-cluster",
      ...named("test/netns", "crash-steps first-packet lab-changes lab-faults"),
      ...named(
        "test/e2e",
        `bad-start capture client-failover cni-chains cni-default cni-runtimes docker-engines docker-images
        docker-life docker-names docker-networks docker-options egress-ipv6 failing-programs families guest-appliances
        jumbo-frames neighbours node-routes odd-hosts outside-rules reservations routers routes secure-replaced
        servers-apart servers-move servers-replace servers-restart servers-snapshot service-changes service-health
        slow-disk spare-supervisor trace-routers untracked vtep6 vxlan-taken without-iptables workload-limits
        workload-restarts`,
      ),
    ],
  },
  {
    name: "samples",
    about: "the sample labs; run it after a change of labs/ or src/lab",
    level: "long",
    needsRoot: true,
    files: named("test/netns", "lab-files lab-sites"),
  },
  {
    name: "manual",
    about: "the commands of the manual; run it after a change of a page with commands",
    level: "long",
    needsRoot: true,
    files: ["test/e2e/manual"],
  },
  {
    name: "everything",
    about: "labs/everything.yaml with Docker, Podman, containerd and QEMU; the manual's virtual machine",
    level: "long",
    needsRoot: true,
    files: named("test/e2e", "everything guest-page"),
    prepare: [`node_modules/.bin/bun -e 'import { guestKernel } from "./test/vm/kernel.ts"; guestKernel()'`],
  },
  {
    name: "services",
    about: "services through rolling updates, with Docker, NAT and secure networks",
    level: "long",
    needsRoot: true,
    files: ["test/long/services/*"],
    prepare: [CURRENT_PROGRAMS, `sh scripts/install-conda.sh --if-possible ${CURRENT_ENGINES}`],
  },
  {
    name: "rules",
    about: "closed networks, flows and apply with random rules, Docker, restores and at their limits",
    level: "long",
    needsRoot: true,
    files: ["test/long/rules/*"],
  },
  {
    name: "edges",
    about: "routes and WireGuard clients with containers, guests, reboots and failed nodes",
    level: "long",
    needsRoot: true,
    files: ["test/long/edges/*"],
    prepare: [CURRENT_PROGRAMS],
  },
  {
    name: "labs",
    about: "labs as they are used: edits, faults, and the life of workloads",
    level: "long",
    needsRoot: true,
    files: ["test/long/labs/*"],
    prepare: ["sh scripts/unpack-packages.sh .cache/frr frr"],
  },
  {
    name: "page",
    about: "errands on the web page in Chromium, with small and large clusters",
    level: "long",
    needsRoot: true,
    files: ["test/long/page/*", "test/e2e/page-changes"],
  },
  {
    name: "limits",
    about: "the stated limits on real daemons, while a client asks for names",
    level: "long",
    needsRoot: true,
    files: ["test/long/limits/*"],
  },
  {
    name: "tenants",
    about: "tenants and limited nodes with every kind of caller",
    level: "long",
    needsRoot: true,
    files: ["test/long/tenants/*"],
    prepare: [CURRENT_PROGRAMS, `sh scripts/install-conda.sh --if-possible ${CURRENT_ENGINES}`],
  },
  {
    name: "secure",
    about: "the tunnel, its paths and servers at several sites in rarer situations",
    level: "long",
    needsRoot: true,
    files: named("test/long", "secure server-sites tls-links paths"),
  },
  {
    name: "absent",
    about: "takeovers and key rotation beside failed nodes, over IPv6, NAT and reboots",
    level: "long",
    needsRoot: true,
    files: ["test/long/absent-hosts"],
  },
  {
    name: "lab-sites",
    about: "labs/sites.yaml through changes of NAT, firewalls, addresses and servers",
    level: "long",
    needsRoot: true,
    files: ["test/long/lab-sites"],
  },
  {
    name: "etcd",
    about: "the store on real etcd members, with their faults; OVL_TEST_ETCD names another etcd",
    level: "long",
    needsRoot: true,
    files: ["test/long/etcd/*"],
  },
  {
    name: "etcd-current",
    about: "the same on Debian's newest etcd",
    level: "long",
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
    needsRoot: true,
    files: ["test/long/registry/*", "test/long/nomad"],
    prepare: [
      "sh scripts/unpack-packages.sh .cache/registry patroni postgresql-15 python3-consul2",
      "sh scripts/install-consul.sh",
    ],
  },
  {
    name: "firewalls",
    about: "ovl beside iptables, native nf_tables rules, ufw, firewalld and dockerd",
    level: "long",
    needsRoot: true,
    files: ["test/long/firewalls"],
    prepare: ["sh scripts/unpack-packages.sh .cache/firewalls ufw firewalld dbus-daemon"],
  },
  {
    name: "containers",
    about: "Docker through boots, a current Compose and Podman, killed CNI calls, LXC and machinectl (micromamba)",
    level: "long",
    needsRoot: true,
    files: ["test/long/containers/*", "test/long/killed-adds"],
    prepare: [
      "sh scripts/unpack-packages.sh .cache/container-managers lxc systemd-container dbus-daemon",
      "sh scripts/unpack-packages.sh .cache/images nginx redis-server",
      `sh scripts/install-conda.sh ${CURRENT_ENGINES}`,
    ],
  },
  {
    name: "current",
    about: "Docker, Compose and Podman of Debian unstable, on hosts with systemd",
    level: "long",
    needsRoot: true,
    files: ["test/long/current/*"],
    prepare: [DEBIAN_SID, "sh scripts/unpack-packages.sh .cache/images nginx redis-server"],
  },
  {
    name: "kubernetes",
    about: "two Kubernetes nodes with containerd (micromamba)",
    level: "long",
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
    needsRoot: true,
    files: named("test/long", "debian-package installations"),
    prepare: [PACKAGES],
  },
  {
    name: "debian-13",
    about: "Debian 13 with systemd: make lab, the deb and the rpm, Docker, Podman and libvirt through reboots",
    level: "long",
    needsRoot: true,
    files: ["test/long/debian-13/*"],
    prepare: [
      "sh scripts/debian-system.sh .cache/debian-13 trixie systemd dbus procps iproute2 iputils-ping iptables nftables busybox-static rpm systemd-container docker.io docker-cli podman netavark aardvark-dns crun catatonit libvirt-daemon-system libvirt-clients qemu-system-x86 ipxe-qemu",
      "sh scripts/debian-system.sh --for-lab .cache/debian-13-lab trixie systemd dbus make",
      `${PACKAGES} --only x64`,
    ],
  },
  {
    name: "arm64",
    about: "the deb for arm64 under QEMU: two nodes and a packet between them",
    level: "long",
    needsRoot: true,
    files: ["test/long/arm64"],
    prepare: [
      "sh scripts/debian-system.sh --arch arm64 .cache/debian-13-arm64 trixie base-files libc6 libstdc++6 busybox-static kmod iproute2 iptables iputils-ping util-linux linux-image-cloud-arm64",
      "sh scripts/unpack-packages.sh .cache/qemu-arm qemu-system-arm",
      `${PACKAGES} --only arm64`,
    ],
  },
]

/** What `make test-all` runs after the suites, the shorter ones first. */
export const PROOFS: readonly Proof[] = [
  { name: "old-docker", make: ["test", "ARGS=e2e/docker e2e/neighbours", "OVL_TEST_DOCKER=installed"] },
  { name: "chaos", make: ["chaos"] },
  { name: "chaos-five", make: ["chaos", "ARGS=--servers 5"] },
  { name: "chaos-mixed", make: ["chaos", "ARGS=--mixed"] },
  { name: "chaos-etcd", make: ["chaos", "ARGS=--etcd"] },
  { name: "chaos-busy", make: ["chaos", "ARGS=--busy 8 --calm 600"] },
  { name: "powercut", make: ["powercut", "ARGS=--images 1000"] },
  { name: "chores", make: ["chores", "ARGS=--seeds 3"] },
  { name: "chores-etcd", make: ["chores", "ARGS=--etcd"] },
  { name: "sim-mutants", make: ["sim-mutants"] },
  { name: "sim", make: ["sim"] },
  { name: "big-cluster", make: ["big-cluster"] },
  { name: "vm", make: ["vm"] },
  { name: "soak", make: ["soak"] },
]
