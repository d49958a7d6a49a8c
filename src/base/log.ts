/** The daemon's log: one line on stderr for each event, with level, message and fields. Tokens in them are hidden. */
import { fieldsWithoutSecrets, withoutSecrets } from "./secrets.ts"
import { jsonText, TERMINAL_CONTROLS, unicodeEscape } from "./terminal-controls.ts"

export type LogLevel = "debug" | "info" | "warn" | "error"
/** The fields of a log line. `time`, `level` and `message` are reserved, because every line has them already. */
export type LogFields = Record<string, string | number | boolean | null | undefined> & {
  [reserved in "time" | "level" | "message"]?: never
}

export interface Log {
  debug(message: string, fields?: LogFields): void
  info(message: string, fields?: LogFields): void
  warn(message: string, fields?: LogFields): void
  error(message: string, fields?: LogFields): void
}

const ORDER: LogLevel[] = ["debug", "info", "warn", "error"]

/** Formats an event, without the newline. */
type LineOf = (time: string, level: LogLevel, message: string, fields: LogFields) => string

/** Writes lines such as `2026-01-31T12:00:00.000Z info  peer joined node=swarm-02`; `now` returns the time stamp. */
export function lineLog(write: (line: string) => void, minLevel: LogLevel, now: () => string): Log {
  return logOf(write, minLevel, now, (time, level, message, fields) => {
    const rest = Object.entries(fields)
      .filter(([, v]) => v !== undefined)
      .map(([k, v]) => ` ${k}=${quote(String(v))}`)
      .join("")
    return `${time} ${level.padEnd(5)} ${message.replace(TERMINAL_CONTROLS, unicodeEscape)}${rest}`
  })
}

/** Writes one JSON object for each event, with `time`, `level`, `message` and the fields. */
export function jsonLog(write: (line: string) => void, minLevel: LogLevel, now: () => string): Log {
  return logOf(write, minLevel, now, (time, level, message, fields) => jsonText({ time, level, message, ...fields }))
}

function logOf(write: (line: string) => void, minLevel: LogLevel, now: () => string, lineOf: LineOf): Log {
  const at =
    (level: LogLevel) =>
    (message: string, fields: LogFields = {}) => {
      if (ORDER.indexOf(level) < ORDER.indexOf(minLevel)) return
      write(`${lineOf(now(), level, withoutSecrets(message), fieldsWithoutSecrets(fields))}\n`)
    }
  return { debug: at("debug"), info: at("info"), warn: at("warn"), error: at("error") }
}

/** Priorities of syslog(3). systemd's journal reads them from the start of a line and removes them (sd-daemon(3)). */
const JOURNAL_PRIORITIES: Record<LogLevel, number> = { debug: 7, info: 6, warn: 4, error: 3 }

/**
 * Wraps `lineLog` or `jsonLog` for a stderr that is connected to the journal: `<4>2026-01-31T12:00:00.000Z warn  ...`.
 */
export function journalLog(logOfLines: typeof lineLog): typeof lineLog {
  return (write, minLevel, now) => {
    const writerFor = (level: LogLevel) =>
      logOfLines((line) => write(`<${JOURNAL_PRIORITIES[level]}>${line}`), minLevel, now)[level]
    return { debug: writerFor("debug"), info: writerFor("info"), warn: writerFor("warn"), error: writerFor("error") }
  }
}

function quote(text: string): string {
  return /^[^\s"]+$/.test(text) && text.search(TERMINAL_CONTROLS) < 0 ? text : jsonText(text)
}

export const silentLog: Log = lineLog(
  () => {},
  "error",
  () => "",
)
