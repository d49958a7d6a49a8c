/** ovl's networks in Docker. */
import type { CodeTable } from "./row.ts"

export const DOCKER_CODES = {
  docker_failed: {
    kinds: ["unavailable"],
    means: "Docker does not answer on its socket.",
    causes: "Docker is stopped or starting, or --docker names another socket.",
    remedy: "Check `docker info`. ovl tries again by itself.",
  },
  docker_refused: {
    kinds: ["not_found", "conflict"],
    means: "Docker refused a call of ovl.",
    causes: "The message has Docker's reason, such as a network of another driver with the same name.",
    remedy: "Remove the cause. ovl tries again by itself.",
  },
  docker_network_unknown: {
    kinds: ["unavailable"],
    means: "A container joins a network of Docker that is not a network of the cluster yet.",
    causes: "The network was created a moment ago, or the cluster refused it; the daemon's log has the reason.",
    remedy: "Start the container again. If it fails again, `ovl network ls` shows whether the network exists.",
  },
  docker_call_late: {
    kinds: ["failed"],
    means: "A call of Docker was not answered in time.",
    causes: "The cluster has no leader, or this host is overloaded.",
    remedy: "Check `ovl status`, then repeat the Docker command.",
  },
  docker_call_invalid: {
    kinds: ["usage"],
    means: "A call on the plugin's socket is not valid JSON.",
    causes: "A connection of Docker broke, or another program uses the socket.",
    remedy: "Repeat the Docker command.",
  },
  docker_names_failed: {
    kinds: ["failed"],
    means: "The rules that let a container resolve names of other hosts could not be written.",
    causes: "iptables or nsenter is missing, or the container has ended.",
    remedy: "Install iptables and util-linux, then start the container again.",
  },
} as const satisfies CodeTable
