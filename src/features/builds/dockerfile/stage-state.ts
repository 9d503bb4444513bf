/**
 * Tracks the variables and the image settings of a stage. Buildah's rules for both differ from
 * BuildKit's, and from one release to the next, so it never sees the instructions that set them.
 */
import { posix } from 'node:path'
import { isSwarmError } from '../../../base/errors.ts'
import { isSignal } from '../../../formats/signals.ts'
import { applyChanges, parseJsonArray } from '../../../image/archives/config-changes.ts'
import type { ImageSettings } from '../../../image/interfaces.ts'
import { dockerfileError, formatInstruction, splitWords } from './instructions.ts'
import { withHereDocuments, type Instruction } from './instructions.ts'
import { expandWord, splitAssignment, type Scope, type Variables } from './variables.ts'

export interface StageState {
  /** The values of both ARG and ENV. The later instruction wins. */
  readonly variables: Variables
  readonly settings: ImageSettings
  readonly author?: string
  /** Whether the stage itself has set CMD. ENTRYPOINT discards an inherited one. */
  readonly hasOwnCommand?: boolean
}

const DEFAULT_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'

/** Returns the state of a stage that starts from an image with these settings. */
export function initialState(settings: ImageSettings): StageState {
  const variables = environmentOf(settings)
  if (!variables.has('PATH')) variables.set('PATH', DEFAULT_PATH)
  return { variables, settings: { ...settings, Env: formatEnvironment(variables) } }
}

/** Applies any instruction but ARG. @throws INVALID_ARGUMENT */
export function nextState(state: StageState, instruction: Instruction, scope: Scope): StageState {
  const { keyword, rest } = instruction
  if (keyword === 'MAINTAINER') return { ...state, author: rest }
  if (keyword === 'ENV') {
    const added = parseAssignments(instruction, scope)
    const Env = formatEnvironment(new Map([...environmentOf(state.settings), ...added]))
    const variables = new Map([...state.variables, ...added])
    return { ...state, variables, settings: { ...state.settings, Env } }
  }
  const settings = { ...state.settings, ...changedSettings(state, instruction, scope) }
  return { ...state, settings, ...(keyword === 'CMD' && { hasOwnCommand: true }) }
}

export function inShell(script: string, { Shell }: ImageSettings): string[] {
  return [...(Shell?.length ? Shell : ['/bin/sh', '-c']), script]
}

export function workingDirectoryOf({ WorkingDir }: ImageSettings): string {
  return posix.resolve('/', WorkingDir ?? '')
}

/** Returns the items of a JSON array, or else the words of the text. */
export function parseList(text: string, { escape }: Scope): readonly string[] {
  return parseJsonArray(text) ?? splitWords(text, escape)
}

function changedSettings(
  { settings, hasOwnCommand }: StageState,
  instruction: Instruction,
  scope: Scope,
): ImageSettings {
  const { keyword, rest, line } = instruction
  const expand = (word: string): string => expandWord(word, scope)
  const command = (): string[] => parseJsonArray(rest) ?? inShell(rest, settings)
  switch (keyword) {
    case 'CMD':
      return { Cmd: command() }
    case 'ENTRYPOINT':
      return { Entrypoint: rest === '' ? null : command(), ...(!hasOwnCommand && { Cmd: null }) }
    case 'EXPOSE': {
      // Docker accepts HOST:CONTAINER, and ignores the first part.
      const ports = splitWords(expand(rest)).map((port) => `EXPOSE ${port.replace(/.*:/, '')}`)
      return applyAtLine(ports, settings, line)
    }
    case 'HEALTHCHECK': {
      const flags = instruction.flags.map(expand)
      return applyAtLine([formatInstruction({ ...instruction, flags })], settings, line)
    }
    case 'LABEL': {
      const added = Object.fromEntries(parseAssignments(instruction, scope))
      return { Labels: { ...settings.Labels, ...added } }
    }
    case 'ONBUILD':
      return { OnBuild: [...(settings.OnBuild ?? []), withHereDocuments(instruction)] }
    case 'SHELL':
      return { Shell: parseShell(instruction) }
    case 'STOPSIGNAL':
      return { StopSignal: checkSignal(expand(rest), line) }
    case 'USER':
      return { User: expand(rest) }
    case 'VOLUME':
      return { Volumes: { ...settings.Volumes, ...parseVolumes(rest, scope) } }
    case 'WORKDIR':
      return { WorkingDir: makeAbsolute(expand(rest), settings) }
    default:
      return {}
  }
}

/** As in BuildKit, an absolute path stays as it was written. */
function makeAbsolute(path: string, settings: ImageSettings): string {
  return path.startsWith('/') ? path : posix.resolve(workingDirectoryOf(settings), path)
}

function parseShell({ rest, line }: Instruction): string[] {
  const shell = parseJsonArray(rest) ?? []
  if (shell.length > 0) return shell
  throw dockerfileError(line, 'expected SHELL ["PROGRAM", "ARGUMENT"]')
}

function parseVolumes(text: string, scope: Scope): Record<string, object> {
  const paths = parseList(text, scope).map((path) => expandWord(path.trim(), scope))
  if (paths.includes('')) throw dockerfileError(scope.line, 'the path of a volume is empty')
  return Object.fromEntries(paths.map((path) => [path, {}]))
}

function checkSignal(signal: string, line: number): string {
  if (isSignal(signal)) return signal
  throw dockerfileError(line, `${JSON.stringify(signal)} is not a signal such as SIGTERM or 15`)
}

function applyAtLine(changes: string[], settings: ImageSettings, line: number): ImageSettings {
  try {
    return applyChanges(changes, settings)
  } catch (error) {
    if (!isSwarmError(error, 'INVALID_ARGUMENT')) throw error
    throw dockerfileError(line, error.message.replace(/^change /, ''))
  }
}

/** Parses `A=1 B="two words"` or `A the rest of the line`. */
function parseAssignments({ keyword, rest, line }: Instruction, scope: Scope): [string, string][] {
  const words = splitWords(rest, scope.escape)
  const [first = ''] = words
  const isLegacy = words.length > 1 && !first.includes('=')
  const assignments = isLegacy ? [`${first}=${rest.slice(first.length).trimStart()}`] : words
  return assignments.map(splitAssignment).map(([name, value]) => {
    if (name && value !== undefined) return [expandWord(name, scope), expandWord(value, scope)]
    throw dockerfileError(line, `expected ${keyword} NAME=VALUE`)
  })
}

function environmentOf({ Env }: ImageSettings): Map<string, string> {
  return new Map((Env ?? []).map(splitAssignment).map(([name, value = '']) => [name, value]))
}

export function formatEnvironment(variables: Variables): string[] {
  return [...variables].map(([name, value]) => `${name}=${value}`)
}
