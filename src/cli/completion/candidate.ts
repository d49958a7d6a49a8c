/** The result of a completion: candidate words, and what the shell itself completes. */

export interface Candidate {
  /** The whole word, including what was typed. */
  word: string
  description: string
}

export interface Completion {
  candidates: Candidate[]
  /** What the shell completes itself: files, directories or programs. */
  shell: "nothing" | "files" | "folders" | "programs"
}

export const NO_COMPLETION: Completion = { candidates: [], shell: "nothing" }

export function fromShell(shell: Completion["shell"]): Completion {
  return { candidates: [], shell }
}

/** The candidates that begin with `typed`; without a match, ignoring case, because ovl's names ignore it. */
export function beginningWith(typed: string, candidates: readonly Candidate[]): Candidate[] {
  const exact = candidates.filter(({ word }) => word.startsWith(typed))
  if (exact.length > 0) return exact
  return candidates.filter(({ word }) => word.toLowerCase().startsWith(typed.toLowerCase()))
}

/**
 * Formats the output for the completion scripts: `shell` in the first line, then a line per candidate with a tab before
 * its description. Leaves out names that a shell would interpret.
 */
export function completionText({ candidates, shell }: Completion): string {
  const lines = candidates
    .filter(({ word }) => /^[\w.,:=@%+/-]+$/.test(word))
    .map(({ word, description }) => `${word}\t${description.replace(/\p{Cc}/gu, " ")}`)
  return `${[shell, ...lines].join("\n")}\n`
}
