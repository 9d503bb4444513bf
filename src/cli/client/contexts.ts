/**
 * Contexts: names for daemons, of which one is in use. They are the user's own, in one file beside
 * the settings of other programs.
 */
import { mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { dirname, isAbsolute, join } from 'node:path'
import { decodeSource } from '../../compose/source-text.ts'
import { CommandError } from '../parser/command.ts'
import { defaultSocketPath } from '../default-paths.ts'
import { meantText } from '../parser/suggestions.ts'

type Environment = Readonly<Record<string, string | undefined>>

/** The context that is always there: this machine's own daemon. */
export const OWN_CONTEXT = 'default'

/** A name for a daemon. */
interface HostContext {
  readonly host: string
  readonly description: string
}

/** All contexts but `default`. */
interface Contexts {
  /** The name of the one in use. */
  readonly current: string
  readonly contexts: Readonly<Record<string, HostContext>>
}

const NONE: Contexts = { current: OWN_CONTEXT, contexts: {} }

function fileOf({ XDG_CONFIG_HOME: chosen = '', HOME: home = '' }: Environment): string {
  // A relative path is to be ignored (XDG Base Directory Specification).
  const base = isAbsolute(chosen) ? chosen : join(home === '' ? homedir() : home, '.config')
  return join(base, 'skein/contexts.json')
}

/** @throws CommandError when the file cannot be understood */
export function readContexts(environment: Environment): Contexts {
  const path = fileOf(environment)
  let bytes: Uint8Array
  try {
    bytes = readFileSync(path)
  } catch {
    // Who never made a context has no such file, or none that this user may read.
    return NONE
  }
  try {
    return { ...NONE, ...(JSON.parse(decodeSource(bytes, path)) as Partial<Contexts>) }
  } catch (error) {
    throw new CommandError(`${path}: is not JSON: ${String(error)}`)
  }
}

/** Replaces the file whole, so that nobody reads half of it. */
export function writeContexts(environment: Environment, contexts: Contexts): void {
  const path = fileOf(environment)
  mkdirSync(dirname(path), { recursive: true })
  const temporary = `${path}.${process.pid}`
  writeFileSync(temporary, `${JSON.stringify(contexts, null, 2)}\n`)
  renameSync(temporary, path)
}

/** Where the daemon of a context is. @throws CommandError when there is no such context */
export function contextHost(environment: Environment, name: string): string {
  if (name === OWN_CONTEXT) return `unix://${defaultSocketPath(environment)}`
  const { contexts } = readContexts(environment)
  const found = Object.hasOwn(contexts, name) ? contexts[name] : undefined
  if (found !== undefined) return found.host
  const meant = meantText(name, [OWN_CONTEXT, ...Object.keys(contexts)])
  throw new CommandError(`context "${name}" does not exist (see: skein context ls)${meant}`)
}
