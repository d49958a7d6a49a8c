/** Files that the command line reads and writes, and the configuration. */
import type { CodeTable } from "./row.ts"

export const FILE_CODES = {
  config_not_found: {
    kinds: ["not_found"],
    means: "The given configuration file does not exist.",
    causes: "A misspelt path in --config or OVL_CONFIG. Only the default file may be missing.",
    remedy: "Check the path.",
  },
  config_unreadable: {
    kinds: ["forbidden", "failed"],
    means: "The configuration file cannot be read.",
    causes: "Its permissions, or it is a directory.",
    remedy: "Check its mode with `ls -l`; the daemon reads it as root.",
  },
  config_invalid: {
    kinds: ["usage"],
    means: "The configuration file is invalid.",
    causes: "A misspelt key, a value of the wrong type, or a YAML syntax error. The message has file and line.",
    remedy: "Correct the line. Keys are the long options without their dashes; `ovl config show` prints a valid file.",
  },
  file_not_found: {
    kinds: ["not_found"],
    means: "A file to read does not exist.",
    causes: "A misspelt path, or another working directory than expected.",
    remedy: "Check the path.",
  },
  file_unreadable: {
    kinds: ["forbidden", "failed"],
    means: "A file cannot be read.",
    causes: "It is a directory, or its permissions forbid it.",
    remedy: "Check the path and the permissions.",
  },
  text_undecodable: {
    kinds: ["usage"],
    means: "A text file is neither UTF-8 nor UTF-16 with a byte order mark.",
    causes: "An editor on Windows that saved it in its own code page, or a file that is not text.",
    remedy:
      "Save it as UTF-8; the message has the line. `iconv -f WINDOWS-1252 -t UTF-8 FILE` converts one from Windows.",
  },
  output_unwritable: {
    kinds: ["failed"],
    means: "Writing to standard output failed.",
    causes: "It is a file on a full disk.",
    remedy: "Free some space, or write elsewhere. The command itself may have succeeded.",
  },
  file_unwritable: {
    kinds: ["forbidden", "failed"],
    means: "A file cannot be written.",
    causes: "Missing permissions, a full disk, or a read-only file system.",
    remedy: "Choose another path.",
  },
  file_special: {
    kinds: ["usage"],
    means: "The file is a device, a pipe or a socket, which cannot be replaced atomically or read twice.",
    causes: "`/dev/stdout` as a file name, for example.",
    remedy: "Name a regular file, or `-` for standard output.",
  },
  folder_not_found: {
    kinds: ["not_found"],
    means: "The directory of the output file does not exist.",
    causes: "A misspelt path.",
    remedy: "Create it with `mkdir -p`.",
  },
  input_too_large: {
    kinds: ["too_large"],
    means: "The input exceeds the size limit.",
    causes: "Another file than the intended one.",
    remedy: "Check the path.",
  },
  interrupted: {
    kinds: ["failed"],
    means: "A signal interrupted the writing of a file; the old file is unchanged.",
    causes: "Ctrl-C.",
    remedy: "Run the command again.",
  },
  base64_invalid: {
    kinds: ["usage"],
    means: "The value is not valid base64.",
    causes: "--base64 with a plain text, or a truncated value.",
    remedy: "Leave out --base64 to write the value unchanged.",
  },
  import_invalid: {
    kinds: ["usage"],
    means: "The input of `ovl kv import` is not in the format of `ovl kv export` or `consul kv export`.",
    causes: "A file that was edited, truncated, or has another format.",
    remedy: "Correct the entry in the message. Nothing was written.",
  },
} as const satisfies CodeTable
