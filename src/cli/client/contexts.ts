/**
 * Contexts are named daemon addresses, one of which is current. They are stored per user, in a
 * single file in the XDG configuration directory.
 */
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { dirname, isAbsolute, join } from 'node:path'
import { decodeSource } from '../../compose/decode-source.ts'
import { CommandError } from '../parser/command.ts'
import { defaultSocketPath } from '../default-paths.ts'
import { suggestionText } from '../../base/suggestions.ts'
import { errorText, hasErrno } from '../../base/errors.ts'

type Environment = Readonly<Record<string, string | undefined>>

/** The built-in context, which refers to the local daemon. */
export const DEFAULT_CONTEXT = 'default'

export interface HostContext {
  readonly host: string
  /** Further managers that the user named. */
  readonly fallbacks?: readonly string[] | undefined
  /** The swarm that the context was found to lead to. No host of another swarm is used. */
  readonly swarmId?: string | undefined
  readonly description: string
}

/** The contents of the contexts file, which holds every context except `default`. */
interface Contexts {
  /** Name of the current context. */
  readonly current: string
  readonly contexts: Readonly<Record<string, HostContext>>
}

const NO_CONTEXTS: Contexts = { current: DEFAULT_CONTEXT, contexts: {} }

export function configDirectory({
  XDG_CONFIG_HOME: configHome = '',
  HOME: home = '',
}: Environment): string {
  // The XDG Base Directory Specification says to ignore a relative path.
  const base = isAbsolute(configHome) ? configHome : join(home === '' ? homedir() : home, '.config')
  return join(base, 'skein')
}

function contextsPath(environment: Environment): string {
  return join(configDirectory(environment), 'contexts.json')
}

/** @throws CommandError if the file is unreadable or is not valid JSON */
export function readContexts(environment: Environment): Contexts {
  const path = contextsPath(environment)
  let bytes: Uint8Array
  try {
    bytes = readFileSync(path)
  } catch (cause) {
    // After `su`, HOME may still be another user's directory, which we cannot look into.
    if (hasErrno(cause, 'ENOENT', 'ENOTDIR', 'EACCES') && !existsSync(path)) return NO_CONTEXTS
    throw new CommandError(`${path}: cannot be read: ${errorText(cause)}`, { cause })
  }
  try {
    return { ...NO_CONTEXTS, ...(JSON.parse(decodeSource(bytes, path)) as Partial<Contexts>) }
  } catch (error) {
    throw new CommandError(`${path}: invalid JSON: ${String(error)}`, { cause: error })
  }
}

export function writeContexts(environment: Environment, contexts: Contexts): void {
  writeConfigFile(contextsPath(environment), contexts)
}

/** Replaces a JSON file atomically, so that readers never see a partial write. */
export function writeConfigFile(path: string, content: object): void {
  mkdirSync(dirname(path), { recursive: true })
  const temporary = `${path}.${process.pid}`
  writeFileSync(temporary, `${JSON.stringify(content, null, 2)}\n`)
  renameSync(temporary, path)
}

/**
 * Returns the daemon address of a context.
 * @throws CommandError if there is no such context
 */
export function contextHost(environment: Environment, name: string): string {
  if (name === DEFAULT_CONTEXT) return `unix://${defaultSocketPath(environment)}`
  const { contexts } = readContexts(environment)
  const found = Object.hasOwn(contexts, name) ? contexts[name] : undefined
  if (found !== undefined) return found.host
  throw new CommandError(`context "${name}" does not exist (see: skein context ls)`)
}

/** Returns a "Did you mean" line if `message` reports a missing context, or an empty string. */
export function suggestContext(environment: Environment, message: string): string {
  const name = /^context "(.*)" does not exist/.exec(message)?.[1]
  if (name === undefined) return ''
  return suggestionText(name, [DEFAULT_CONTEXT, ...Object.keys(readContexts(environment).contexts)])
}
