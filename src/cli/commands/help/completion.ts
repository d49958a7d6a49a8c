import { defineCommand } from "../../command.ts"
import { SCRIPTS, SHELLS, type Shell } from "../../completion/scripts.ts"

export const completion = defineCommand({
  path: ["completion"],
  task: "Inspect and troubleshoot",
  summary: "Print the completion script for a shell: bash, zsh or fish",
  details:
    "The script completes commands, options, and the names of existing networks, workloads, nodes and keys. It gets the names from the daemon, so completing them requires access to its socket. To load it into the current shell: source <(ovl completion bash), the same for zsh, or ovl completion fish | source. To load it into every new shell, install it as shown below.",
  isStream: true,
  examples: [
    { what: "bash, for all users of this host", line: "ovl completion bash | sudo tee /etc/bash_completion.d/ovl" },
    { what: "bash, for the current user", line: "ovl completion bash >> ~/.bashrc" },
    { what: "zsh, in a directory of fpath", line: 'ovl completion zsh > "$' + '{fpath[1]}/_ovl"' },
    { what: "fish", line: "ovl completion fish > ~/.config/fish/completions/ovl.fish" },
  ],
  arguments: {
    shell: { name: "SHELL", description: "bash, zsh or fish", choices: SHELLS },
  },
  async run(context) {
    context.write(SCRIPTS[context.arguments.shell as Shell])
  },
})
