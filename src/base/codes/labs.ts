/** Labs. */
import type { CodeTable } from "./row.ts"

export const LAB_CODES = {
  lab_not_found: {
    kinds: ["not_found"],
    means: "No lab with this name is up.",
    causes: "It was removed, or has another name.",
    remedy: "`ovl lab ls` lists the labs; `ovl lab up` creates one.",
  },
  lab_ambiguous: {
    kinds: ["usage"],
    means: "Several labs are up, and none was chosen.",
    causes: "`ovl lab verify` or `ovl lab exec` without --name.",
    remedy: "Choose one with --name.",
  },
  lab_busy: {
    kinds: ["conflict"],
    means: "Another ovl process is working on this lab.",
    causes: "A command in another terminal.",
    remedy: "Wait until it has finished.",
  },
  lab_differs: {
    kinds: ["conflict"],
    means: "The running lab cannot be changed to match the file.",
    causes: "A property that is fixed at creation was changed; the message names it.",
    remedy: "Remove the lab with `ovl lab down`, or give the new one another --name.",
  },
  lab_network_in_use: {
    kinds: ["conflict"],
    means: "A network of the lab cannot be replaced, because other workloads use it.",
    causes: "A workload that was started by hand.",
    remedy: "Disconnect it, as the hint shows.",
  },
  lab_file_invalid: {
    kinds: ["usage"],
    means: "The lab file has errors; the message shows each with line and column.",
    causes: "A misspelt key, a reference to a missing object, or a duplicate address.",
    remedy: "Correct them; `ovl lab validate FILE` checks the file without changes.",
  },
  lab_incomplete: {
    kinds: ["failed"],
    means: "The lab is incomplete.",
    causes: "`ovl lab up` was interrupted, or another program removed an interface.",
    remedy: "Run `ovl lab up` again to repair it.",
  },
  lab_inside: {
    kinds: ["conflict"],
    means: "This is a host of a lab; labs are managed from the machine.",
    causes: "A shell of `ovl lab exec`.",
    remedy: "Exit the shell first.",
  },
  lab_directory_failed: {
    kinds: ["failed"],
    means: "A directory of the lab cannot be created.",
    causes: "No space in /run or /var/lib.",
    remedy: "Free some space.",
  },
  lab_host_failed: {
    kinds: ["failed"],
    means: "A host of the lab cannot be created.",
    causes: "Missing permission to create namespaces, or a limit of the machine.",
    remedy: "Run the command as root; check `dmesg`.",
  },
  host_incomplete: {
    kinds: ["unavailable"],
    means: "A host of the lab is incomplete.",
    causes: "`ovl lab up` was interrupted.",
    remedy: "Run `ovl lab up` again to repair it.",
  },
  host_not_found: {
    kinds: ["not_found"],
    means: "The lab has no host with this name.",
    causes: "A misspelt name.",
    remedy: "Use a host in the hint.",
  },
  lab_link_gone: {
    kinds: ["failed"],
    means: "A link of the lab disappeared while it was created.",
    causes: "Another program removed it.",
    remedy: "Run `ovl lab up` again.",
  },
  lab_link_invalid: {
    kinds: ["usage"],
    means: "Both ends of the link are the same.",
    causes: "The same name twice.",
    remedy: "Use another host, or `underlay`.",
  },
  lab_fault_invalid: {
    kinds: ["usage"],
    means: "The fault cannot be set as it is given.",
    causes:
      "A value without a unit or beyond its limit, a node paired with a workload, or workloads that share no network.",
    remedy: "Correct what the message names; `ovl lab link set --help` has examples.",
  },
  lab_fault_refused: {
    kinds: ["failed"],
    means: "This machine cannot delay or lose frames.",
    causes: "The kernel lacks tc filters, or both netem and tap devices.",
    remedy: "Load the modules that the hint names.",
  },
  lab_partitioned: {
    kinds: ["conflict"],
    means: "The link cannot be restored, because a partition separates its ends.",
    causes: "`ovl lab partition`, or `underlay.partitions` in the lab's file.",
    remedy: "End the partition with `ovl lab heal`, or remove it from the file.",
  },
  lab_fault: {
    kinds: ["failed"],
    means: "A fault that is set in the lab lies on the path of a trace.",
    causes: "`ovl lab link`, `ovl lab partition`, or the lab's file.",
    remedy: "`ovl lab ls` lists the faults, and `ovl lab heal` ends those of commands.",
  },
  lab_cut_refused: {
    kinds: ["failed"],
    means: "This machine cannot block links.",
    causes: "The kernel does not support nf_tables for bridges.",
    remedy: "Run `modprobe nf_tables`; the kernel needs CONFIG_NF_TABLES_BRIDGE.",
  },
  lab_rate_refused: {
    kinds: ["failed"],
    means: "This machine cannot limit the rate of links.",
    causes: "The kernel does not have the tbf queue.",
    remedy: "Run `modprobe sch_tbf`, or remove the rates from the file.",
  },
  lab_node_down: {
    kinds: ["unavailable"],
    means: "The daemon of a lab host is not running.",
    causes: "It was stopped, or it crashed.",
    remedy: "Run `ovl lab up` to start it again.",
  },
  lab_node_failed: {
    kinds: ["failed"],
    means: "The daemon of a lab host did not become ready.",
    causes: "The message has the last lines of its log.",
    remedy: "Check the log file in the hint.",
  },
  lab_not_ready: {
    kinds: ["unavailable"],
    means: "The nodes of the lab did not all connect in time.",
    causes: "An overloaded machine, or links that are down.",
    remedy: "Check one of them with `ovl lab exec HOST -- ovl status`, then run `ovl lab up` again.",
  },
  lab_exec_failed: {
    kinds: ["failed"],
    means: "A command of a workload's `exec` failed or did not end, or one of its routes or sysctls cannot be set.",
    causes: "A mistake in the command, a missing program, or a program that stays in the foreground.",
    remedy: "Correct it and run `ovl lab up` again, which continues with that command.",
  },
  lab_command_failed: {
    kinds: ["failed"],
    means: "The `command` of a workload failed right after its start.",
    causes: "The message has its exit status and last lines.",
    remedy: "Correct it and run `ovl lab up` again.",
  },
  lab_processes_left: {
    kinds: ["failed"],
    means: "Processes of the lab do not end.",
    causes: "They hang in the kernel.",
    remedy: "Check them with `ps -o pid,stat,cmd -p PID`.",
  },
  probe_failed: {
    kinds: ["failed"],
    means: "A check of the lab could not open its listening socket.",
    causes: "The port is in use in a workload.",
    remedy: "Run `ovl lab up` again, then `ovl lab verify`.",
  },
  http_failed: {
    kinds: ["failed"],
    means: "A check of the lab got no HTTP answer.",
    causes: "The daemon or the service does not answer.",
    remedy: "Run `ovl lab up` again, then `ovl lab verify`.",
  },
} as const satisfies CodeTable
