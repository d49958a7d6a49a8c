/** Error codes for values that are invalid in themselves: names, addresses, numbers. */
import type { CodeTable } from "./row.ts"

export const VALUE_CODES = {
  name_invalid: {
    kinds: ["usage"],
    means: "A name has characters or a length that names cannot have.",
    causes: "Spaces, a slash, or a leading dash; a host name that is not a valid node name.",
    remedy: "Use 1 to 63 letters, digits, `_`, `.` and `-`, beginning with a letter or a digit.",
  },
  address_invalid: {
    kinds: ["usage", "invalid"],
    means: "A value is not an IP address, or not one that a host can have.",
    causes: "A typing error, a prefix length where none is allowed, or a network, broadcast or multicast address.",
    remedy: "Write it as 10.65.10.2 or fd00:65:10::2.",
  },
  address_malformed: {
    kinds: ["usage"],
    means: "An address with a port is not in the form HOST:PORT.",
    causes: "The port is missing, or an IPv6 address has no brackets.",
    remedy: "Write 192.168.1.51:8300 or [fd00::1]:8300.",
  },
  subnet_invalid: {
    kinds: ["usage"],
    means: "A subnet is malformed, has host bits set, is too small, or is reserved.",
    causes: "`10.65.10.1/24` in place of `10.65.10.0/24`, or a range such as 127.0.0.0/8.",
    remedy: "Use the subnet that the hint suggests.",
  },
  gateway_invalid: {
    kinds: ["usage", "invalid"],
    means: "The gateway is not an address of the subnet that an interface can have.",
    causes: "It is outside the subnet, or its first or last address; or the network has no gateway, as with a /31.",
    remedy: "Leave out --gateway to get the first usable address.",
  },
  route_invalid: {
    kinds: ["usage"],
    means: "A value of --route, --router or `route add` is malformed, or its router cannot be reached.",
    causes:
      "The router's address is in no subnet of the networks, or is that of ovl's gateway or of the workload itself.",
    remedy: "Write it as default=ROUTER or CIDR=ROUTER, with the address of a workload or guest that forwards.",
  },
  sysctl_invalid: {
    kinds: ["usage", "invalid"],
    means: "A setting of --sysctl is malformed, or the kernel refuses it.",
    causes: "The key does not begin with net, is not one of a network namespace, or does not take the value.",
    remedy: "`ovl exec NAME sysctl net` lists the keys of a workload.",
  },
  ip_range_invalid: {
    kinds: ["invalid", "usage"],
    means: "The address range is not a usable part of the network's subnets.",
    causes: "It is outside all of them, contains no address, or there is no --subnet.",
    remedy: "Choose a part of one subnet, or leave out --ip-range.",
  },
  mac_invalid: {
    kinds: ["usage"],
    means: "A MAC address is malformed, or not one that an interface can have.",
    causes: "A multicast address (odd first octet), or all zeros.",
    remedy: "Write it as 02:42:0a:41:0a:02, or leave it out.",
  },
  ifname_invalid: {
    kinds: ["usage"],
    means: "Linux does not accept the interface name.",
    causes: "More than 15 characters, a space, a slash or a colon.",
    remedy: "Choose a short one, such as eth0.",
  },
  mtu_invalid: {
    kinds: ["usage"],
    means: "An MTU is out of range.",
    causes: "It is too small or too large, or not a whole number.",
    remedy: "Leave out --mtu to use the largest that all nodes support.",
  },
  vni_invalid: {
    kinds: ["usage"],
    means: "A VNI is not between 1 and 16777215.",
    causes: "VNIs have 24 bits (RFC 7348).",
    remedy: "Leave out --vni to get the next free one.",
  },
  labels_invalid: {
    kinds: ["usage"],
    means: "There are too many labels, one is too long, or they may not be changed.",
    causes: "A long text in a label, or `network update --label` for a network that Compose has created.",
    remedy: "Keep long texts elsewhere, and their names in the label. Change the labels of Compose in its file.",
  },
  driver_unknown: {
    kinds: ["usage"],
    means: "There is no such network driver.",
    causes: "`-d bridge` or another driver of Docker.",
    remedy: "Leave out -d; the only driver is `overlay`.",
  },
  port_mapping_invalid: {
    kinds: ["usage"],
    means: "The value of -p is malformed.",
    causes: "Words in place of numbers, ranges of different lengths, or an unknown protocol.",
    remedy: "Write `8080:80`, `127.0.0.1:8080:80`, `53:53/udp` or `8000-8009:9000-9009`.",
  },
  kv_prefix_invalid: {
    kinds: ["usage"],
    means: "The prefix for ovl's own keys is malformed.",
    causes: "A leading or double slash, or characters that names cannot have.",
    remedy: "Write it as `ovl` or `lab/one`.",
  },
  key_invalid: {
    kinds: ["usage"],
    means: "The store does not accept the key.",
    causes: "It is empty, too long, or begins with a slash.",
    remedy: "Write it as config/web/port.",
  },
  network_repeated: {
    kinds: ["invalid", "usage"],
    means: "A workload was given the same network twice.",
    causes: "The same name twice in --network, or a name and an id of the same network.",
    remedy: "Name each network once.",
  },
  subnets_too_many: {
    kinds: ["usage"],
    means: "A network was given too many subnets.",
    causes: "More than 8 --subnet, both address families together.",
    remedy: "Use larger subnets, or several networks.",
  },
  networks_too_many: {
    kinds: ["usage"],
    means: "A workload was given too many networks.",
    causes: "A list that a script created.",
    remedy: "Leave out some of them.",
  },
  token_spec_invalid: {
    kinds: ["usage"],
    means: "The validity, the number of uses or the name of a token is out of range.",
    causes: "--ttl, --uses or --name.",
    remedy: "Use values such as --ttl 24h --uses 3.",
  },
  servers_invalid: {
    kinds: ["usage"],
    means: "The number of servers to join is out of range.",
    causes: "The list of servers is empty, or too long.",
    remedy: "Name one server; it knows the others.",
  },
  servers_too_many: {
    kinds: ["usage"],
    means: "Too many servers to join were given.",
    causes: "A list that a script created.",
    remedy: "Name one server; it knows the others.",
  },
  http_address_invalid: {
    kinds: ["usage"],
    means: "The address for the HTTP API is not an address with a port.",
    causes: "A host name, or a missing port.",
    remedy: "Write 127.0.0.1:8500, [::1]:8500, or off.",
  },
} as const satisfies CodeTable
