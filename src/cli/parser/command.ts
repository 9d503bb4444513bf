/**
 * Defines a CLI command: its flags, its arguments and its action. A command is loaded only when it
 * is run, to keep start-up fast.
 */
import type { Arguments } from './arguments.ts'
import { CommandError } from '../../base/command-error.ts'
import type { ApiClient } from '../../client/connection.ts'
import type { SshLogin } from '../client/ssh-login.ts'

export { CommandError }

/** The type of a flag's value. A `list` flag may be repeated. */
type FlagKind = 'boolean' | 'string' | 'list' | 'uint' | 'decimal' | 'bytes' | 'duration'

export interface Flag {
  readonly name: string
  readonly short?: string
  readonly kind: FlagKind
  /** Placeholder for the value in the help text. Defaults to the name of the kind. */
  readonly value?: string
  readonly help: string
  /** This flag has an effect only with one of these. Without them, it gets a warning. */
  readonly needs?: readonly string[]
  /** This flag has no effect with any of these, and gets a warning. */
  readonly unusedWith?: readonly string[]
}

/**
 * The CLI's output. Only complete lines are written, and `isTerminal` indicates whether they may be
 * redrawn. Control characters are escaped (`safe-console.ts`) unless the mode is `verbatim`. That
 * mode is for logs, for output that scripts read, and for text that was escaped before colours or
 * cursor movements were added to it.
 */
export interface Console {
  readonly isTerminal: boolean
  /** Width of the terminal in characters. */
  readonly columns: number
  /** Returns the terminal's current size, for views that last long enough to be resized. */
  readonly size?: () => { readonly columns: number; readonly rows: number }
  /** Whether status values may be shown in colour. Defaults to false. */
  readonly hasColours?: boolean
  /** Writes to standard output. */
  write(text: string, mode?: 'verbatim'): void
  /** Resolves when both streams have written their output. Until then, it is queued in memory. */
  readonly drained?: () => Promise<void>
  /** Writes to standard error. */
  writeError(text: string, mode?: 'verbatim'): void
}

/** The global flags that select a daemon. */
export interface HostChoice {
  readonly host?: string | undefined
  readonly context?: string | undefined
}

/** The dependencies of a command. */
export interface CommandContext {
  readonly client: ApiClient
  /** The SSH login that `client` uses, if the daemon is on another machine. */
  readonly login?: SshLogin | undefined
  readonly console: Console
  readonly hostChoice?: HostChoice
  /** The value of `SKEIN_KEY`, which is kept out of `environment` and away from child processes. */
  readonly deployKey?: string | undefined
  /** If true, errors do not suggest other names (`destructive-commands.ts`). */
  readonly isDestructive?: boolean
  readonly environment: Readonly<Record<string, string | undefined>>
  /** Returns the wall-clock time in milliseconds, which is used to display relative times. */
  now(): number
  /**
   * Returns a signal that Ctrl-C aborts. After this call, Ctrl-C no longer terminates the process.
   */
  interruption(): AbortSignal
}

/** An example in a command's help. A test checks it with the parser. */
export interface Example {
  /** What the example does, as an imperative phrase: `Follow the logs of a service`. */
  readonly help: string
  /** The whole line as it is typed into a shell: `skein logs --follow web`. */
  readonly line: string
}

export interface Command {
  /**
   * The part of the usage line that follows the command's name: `[OPTIONS] SERVICE [SERVICE...]`.
   */
  readonly usage: string
  /** A short description for the help text. */
  readonly short: string
  readonly examples?: readonly Example[]
  readonly flags: readonly Flag[]
  readonly minimum: number
  /** Maximum number of positional arguments. Unlimited if undefined. */
  readonly maximum?: number
  /**
   * If true, flag parsing stops at the first positional argument, and the rest is passed to the
   * container.
   */
  readonly flagsFirst?: boolean
  /**
   * If true, the command works even if `--host` or the environment names an invalid daemon. Its
   * help says that it is local, and `--host` and `--context` produce a warning.
   */
  readonly needsNoDaemon?: boolean
  /** If true, the command needs no daemon but still acts on `--host` and `--context`. */
  readonly readsHostChoice?: boolean
  /** If true, the command keeps connecting for hours, so its SSH login is kept and monitored. */
  readonly isLongLived?: boolean
  /**
   * Runs before a daemon is selected. Resolves to the exit code, or to undefined if this invocation
   * is for one daemon and `run` should handle it.
   */
  runOnAllContexts?(
    context: Omit<CommandContext, 'client'>,
    args: Arguments,
  ): Promise<number | undefined>
  /**
   * Resolves to the exit code.
   * @throws CommandError, ApiError
   */
  run(context: CommandContext, args: Arguments): Promise<number>
}

/** Exit code for an invalid flag. */
export const EXIT_INVALID_FLAG = 125

/** Returns Docker's error for a flag with an invalid value. */
export function invalidFlag(flag: string, text: string, reason: string): CommandError {
  return new CommandError(`invalid argument "${text}" for "--${flag}" flag: ${reason}`, {
    exitCode: EXIT_INVALID_FLAG,
    showUsage: true,
  })
}

/** `--format` for commands that print a listing. */
export const FORMAT_FLAG: Flag = {
  name: 'format',
  kind: 'string',
  help: "Format output: 'table', 'json', 'table TEMPLATE' or a Go template such as '{{.ID}}'",
}

/** `--format` for commands that print a single object. */
export const OBJECT_FORMAT_FLAG: Flag = {
  ...FORMAT_FLAG,
  help: "Format output: 'json' or a Go template such as '{{json .}}'",
}

/** Added to every command that has `--format`. */
const JSON_FLAG: Flag = { name: 'json', kind: 'boolean', help: 'Shorthand for --format json' }

/** Returns a command's flags, including the implicit `--json`. */
export function allFlags({ flags }: Pick<Command, 'flags'>): readonly Flag[] {
  const has = (name: string): boolean => flags.some((flag) => flag.name === name)
  return has('format') && !has('json') ? [...flags, JSON_FLAG] : flags
}

export const QUIET_FLAG: Flag = {
  name: 'quiet',
  short: 'q',
  kind: 'boolean',
  help: 'Only display IDs',
}

export const FILTER_FLAG: Flag = {
  name: 'filter',
  short: 'f',
  kind: 'list',
  value: 'filter',
  help: 'Filter output based on conditions provided',
}

export const NO_TRUNC_FLAG: Flag = {
  name: 'no-trunc',
  kind: 'boolean',
  help: 'Do not truncate output',
}

export function usageError(message: string): CommandError {
  return new CommandError(message, { exitCode: EXIT_INVALID_FLAG, showUsage: true })
}

/** Refuses flags that would otherwise be ignored. @throws CommandError */
export function rejectFlags(args: Arguments, names: readonly string[], problem: string): void {
  const name = names.find((candidate) => args.has(candidate))
  if (name !== undefined) throw new CommandError(`--${name} ${problem}`, { showUsage: true })
}
