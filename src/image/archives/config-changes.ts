/**
 * Implements `--change` of `import` and `commit`, which sets an image's defaults from Dockerfile
 * instructions such as `CMD ["/bin/app"]` or `ENV MODE=edge`. Quotes, escapes and variables are
 * supported.
 *
 * Source: Docker's Dockerfile reference, and the instructions that `docker import` accepts.
 */
import { posix } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import { tryParseJson } from '../../base/json.ts'
import { parseDuration, parseUint } from '../../formats/quantity.ts'
import type { ImageSettings } from '../interfaces.ts'

type Instruction = (argument: string, current: ImageSettings) => ImageSettings

const INSTRUCTIONS: ReadonlyMap<string, Instruction> = new Map<string, Instruction>([
  ['CMD', (argument) => ({ Cmd: parseCommand(argument) })],
  ['ENTRYPOINT', (argument) => ({ Entrypoint: parseCommand(argument) })],
  ['ENV', applyEnv],
  ['EXPOSE', applyExpose],
  ['HEALTHCHECK', (argument) => ({ Healthcheck: parseHealthcheck(argument) })],
  ['LABEL', applyLabel],
  ['ONBUILD', (argument, { OnBuild }) => ({ OnBuild: [...(OnBuild ?? []), argument] })],
  ['STOPSIGNAL', (argument, current) => ({ StopSignal: expand(argument, current) })],
  ['USER', (argument, current) => ({ User: expand(argument, current) })],
  ['VOLUME', applyVolume],
  ['WORKDIR', applyWorkdir],
])

const HEALTH_OPTIONS: ReadonlyMap<string, readonly [string, (text: string) => number]> = new Map([
  ['interval', ['Interval', parseDuration]],
  ['timeout', ['Timeout', parseDuration]],
  ['start-period', ['StartPeriod', parseDuration]],
  ['start-interval', ['StartInterval', parseDuration]],
  ['retries', ['Retries', parseUint]],
])

const PORTS = /^(\d{1,5})(?:-(\d{1,5}))?(?:\/(tcp|udp|sctp))?$/i
const HIGHEST_PORT = 65_535

/**
 * Applies the instructions to `base`.
 * @throws INVALID_ARGUMENT
 */
export function applyChanges(changes: readonly string[], base: ImageSettings = {}): ImageSettings {
  const joined = changes.join('\n').replaceAll(/\\[ \t]*\r?\n/g, '')
  let changed: ImageSettings = {}
  for (const line of joined.split(/\r?\n/).map((item) => item.trim())) {
    if (line === '' || line.startsWith('#')) continue
    const [, word = '', argument = ''] = /^(\S+)\s*(.*)$/.exec(line) ?? []
    const instruction = INSTRUCTIONS.get(word.toUpperCase())
    if (instruction === undefined) {
      throw invalidChange(
        `${word}: unsupported instruction; use one of ${[...INSTRUCTIONS.keys()].join(', ')}`,
      )
    }
    if (argument === '') throw invalidChange(`${word}: requires a value`)
    changed = { ...changed, ...instruction(argument, { ...base, ...changed }) }
  }
  return replaceSettings(base, changed)
}

/** Adds a container's settings to those of its image. */
export function mergeSettings(base: ImageSettings, added: ImageSettings): ImageSettings {
  const { Env, Labels, ExposedPorts, Volumes, Healthcheck } = added
  return replaceSettings(base, {
    ...added,
    ...(Env && { Env: mergeEnv(base.Env ?? [], Env) }),
    ...(Labels && { Labels: { ...base.Labels, ...Labels } }),
    ...(ExposedPorts && { ExposedPorts: { ...base.ExposedPorts, ...ExposedPorts } }),
    ...(Volumes && { Volumes: { ...base.Volumes, ...Volumes } }),
    ...(Healthcheck && { Healthcheck: { ...base.Healthcheck, ...Healthcheck } }),
  })
}

/** A new entrypoint discards the inherited command, which held arguments for the old one. */
function replaceSettings(base: ImageSettings, changed: ImageSettings): ImageSettings {
  return { ...base, ...(changed.Entrypoint && base.Cmd && { Cmd: null }), ...changed }
}

/** A name without a value unsets the variable. */
function mergeEnv(base: readonly string[], added: readonly string[]): string[] {
  const byName = new Map([...base, ...added].map((entry) => [entry.split('=', 1)[0], entry]))
  return [...byName.values()].filter((entry) => entry.includes('='))
}

function applyEnv(argument: string, current: ImageSettings): ImageSettings {
  const variables = parseEnv(current)
  for (const [name, value] of parseAssignments('ENV', argument, current)) variables.set(name, value)
  return { Env: [...variables].map(([name, value]) => `${name}=${value}`) }
}

function applyLabel(argument: string, current: ImageSettings): ImageSettings {
  const added = Object.fromEntries(parseAssignments('LABEL', argument, current))
  return { Labels: { ...current.Labels, ...added } }
}

function applyExpose(argument: string, current: ImageSettings): ImageSettings {
  const ports = new Set<string>()
  for (const word of splitWords(argument, current)) {
    const [, first, last = first, protocol = 'tcp'] = PORTS.exec(word) ?? []
    const [from, to] = [Number(first), Number(last)]
    if (!(from >= 1 && from <= to && to <= HIGHEST_PORT)) {
      throw invalidChange(`EXPOSE ${word}: expected a port such as 80, 53/udp or 8000-8010`)
    }
    for (let port = from; port <= to; port += 1) ports.add(`${port}/${protocol.toLowerCase()}`)
  }
  return { ExposedPorts: { ...current.ExposedPorts, ...toDockerSet([...ports]) } }
}

function applyVolume(argument: string, current: ImageSettings): ImageSettings {
  const paths = parseJsonArray(argument) ?? splitWords(argument, current)
  return { Volumes: { ...current.Volumes, ...toDockerSet(paths) } }
}

function applyWorkdir(argument: string, current: ImageSettings): ImageSettings {
  return { WorkingDir: posix.resolve('/', current.WorkingDir ?? '', expand(argument, current)) }
}

function parseHealthcheck(argument: string): NonNullable<ImageSettings['Healthcheck']> {
  if (/^none$/i.test(argument)) return { Test: ['NONE'] }
  const [, options = '', command] = /^((?:--\S+\s+)*)CMD\s+(.+)$/i.exec(argument) ?? []
  if (command === undefined) throw invalidChange('HEALTHCHECK: expected `CMD COMMAND` or `NONE`')
  const list = parseJsonArray(command)
  const flags = options.split(/\s+/).filter((option) => option !== '')
  return {
    Test: list === undefined ? ['CMD-SHELL', command] : ['CMD', ...list],
    ...Object.fromEntries(flags.map(parseHealthOption)),
  }
}

function parseHealthOption(option: string): readonly [string, number] {
  const [, name = '', text = ''] = /^--([^=]+)=(.*)$/.exec(option) ?? []
  const [field, parse] = HEALTH_OPTIONS.get(name.toLowerCase()) ?? []
  const value = parse?.(text) ?? NaN
  if (field !== undefined && !Number.isNaN(value)) return [field, value]
  const validOptions = [...HEALTH_OPTIONS.keys()].map((item) => `--${item}`).join(', ')
  throw invalidChange(
    `HEALTHCHECK ${option}: valid options are ${validOptions} (e.g. --interval=30s, --retries=3)`,
  )
}

/** Uses a JSON array such as `["/bin/app", "-v"]` as is, and wraps anything else in a shell. */
function parseCommand(argument: string): string[] {
  return parseJsonArray(argument) ?? ['/bin/sh', '-c', argument]
}

/** Returns undefined unless the text is a JSON array of strings. */
export function parseJsonArray(argument: string): string[] | undefined {
  if (!argument.startsWith('[')) return undefined
  const list = tryParseJson(argument)
  return Array.isArray(list) && list.every((item) => typeof item === 'string') ? list : undefined
}

/** Parses `A=1 B="two words"` or `A the rest of the line`. */
function parseAssignments(
  instruction: string,
  argument: string,
  current: ImageSettings,
): readonly (readonly [string, string])[] {
  const [, name, rest] = /^([^\s=]+)\s+(.+)$/.exec(argument) ?? []
  if (name !== undefined && rest !== undefined) return [[name, expand(rest, current)]]
  return splitWords(argument, current).map((word) => {
    const at = word.indexOf('=')
    if (at > 0) return [word.slice(0, at), word.slice(at + 1)]
    throw invalidChange(`${instruction} ${word}: expected NAME=VALUE`)
  })
}

function splitWords(argument: string, current: ImageSettings): string[] {
  const words = argument.match(/(?:'[^']*'|"(?:[^"\\]|\\.)*"|\\.|\S)+/g) ?? []
  return words.map((word) => expand(word, current))
}

/** Removes quotes and escapes, and substitutes variables set by earlier instructions. */
function expand(argument: string, current: ImageSettings): string {
  const variables = parseEnv(current)
  const substitute = (quoted: string): string =>
    quoted.replaceAll(
      /\\(["$\\])|\$\{(\w+)\}|\$(\w+)/g,
      (_, escapedChar?: string, braced?: string, name?: string) =>
        escapedChar ?? variables.get(braced ?? name ?? '') ?? '',
    )
  return argument.replaceAll(
    /'([^']*)'|"((?:[^"\\]|\\.)*)"|\\(.)|\$\{\w+\}|\$\w+|['"]/g,
    (piece, literal?: string, quoted?: string, escaped?: string) => {
      if (piece === "'" || piece === '"') throw invalidChange(`${argument}: unterminated quote`)
      return literal ?? escaped ?? substitute(quoted ?? piece)
    },
  )
}

function parseEnv({ Env }: ImageSettings): Map<string, string> {
  return new Map(
    (Env ?? []).map((item) => [
      item.slice(0, item.indexOf('=')),
      item.slice(item.indexOf('=') + 1),
    ]),
  )
}

/** Encodes a set as Docker does: an object whose values are empty objects. */
function toDockerSet(members: readonly string[]): Record<string, object> {
  return Object.fromEntries(members.map((member) => [member, {}]))
}

function invalidChange(reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `change ${reason}`)
}
