/**
 * What `import --change` makes of an image's defaults: instructions of a Dockerfile, such as
 * `CMD ["/bin/app"]` or `ENV MODE=edge`, with their quotes, escapes and variables.
 *
 * Source: Docker's Dockerfile reference, and the instructions that `docker import` takes.
 */
import { posix } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import { parseDuration, parseUint } from '../../formats/quantity.ts'
import type { ConfigDocument } from '../oci/oci-document.ts'

/** What containers of an image have unless a service says otherwise. */
type ImageDefaults = NonNullable<ConfigDocument['config']>

type Instruction = (given: string, before: ImageDefaults) => ImageDefaults

const INSTRUCTIONS: ReadonlyMap<string, Instruction> = new Map<string, Instruction>([
  ['CMD', (given) => ({ Cmd: commandOf(given) })],
  ['ENTRYPOINT', (given) => ({ Entrypoint: commandOf(given) })],
  ['ENV', environment],
  ['EXPOSE', expose],
  ['HEALTHCHECK', (given) => ({ Healthcheck: healthcheck(given) })],
  ['LABEL', labels],
  ['ONBUILD', (given, { OnBuild }) => ({ OnBuild: [...(OnBuild ?? []), given] })],
  ['STOPSIGNAL', (given, before) => ({ StopSignal: plain(given, before) })],
  ['USER', (given, before) => ({ User: plain(given, before) })],
  ['VOLUME', volumes],
  ['WORKDIR', workingDirectory],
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

/** The defaults that these instructions give an image without any. @throws INVALID_ARGUMENT */
export function changedDefaults(changes: readonly string[]): ImageDefaults {
  const whole = changes.join('\n').replaceAll(/\\[ \t]*\r?\n/g, '')
  let defaults: ImageDefaults = {}
  for (const line of whole.split(/\r?\n/).map((one) => one.trim())) {
    if (line === '' || line.startsWith('#')) continue
    const [, word = '', given = ''] = /^(\S+)\s*(.*)$/.exec(line) ?? []
    const instruction = INSTRUCTIONS.get(word.toUpperCase())
    if (instruction === undefined) {
      throw refused(`${word}: is none of ${[...INSTRUCTIONS.keys()].join(', ')}`)
    }
    if (given === '') throw refused(`${word}: needs a value`)
    defaults = { ...defaults, ...instruction(given, defaults) }
  }
  return defaults
}

function environment(given: string, before: ImageDefaults): ImageDefaults {
  const variables = variablesOf(before)
  for (const [name, value] of assignments('ENV', given, before)) variables.set(name, value)
  return { Env: [...variables].map(([name, value]) => `${name}=${value}`) }
}

function labels(given: string, before: ImageDefaults): ImageDefaults {
  const added = Object.fromEntries(assignments('LABEL', given, before))
  return { Labels: { ...before.Labels, ...added } }
}

function expose(given: string, before: ImageDefaults): ImageDefaults {
  const ports = wordsOf(given, before).flatMap((word) => {
    const [, first, last = first, protocol = 'tcp'] = PORTS.exec(word) ?? []
    const [from, to] = [Number(first), Number(last)]
    if (!(from >= 1 && from <= to && to <= HIGHEST_PORT)) {
      throw refused(`EXPOSE ${word}: write a port as 80, 53/udp or 8000-8010`)
    }
    return Array.from(
      { length: to - from + 1 },
      (_, at) => `${from + at}/${protocol.toLowerCase()}`,
    )
  })
  return { ExposedPorts: { ...before.ExposedPorts, ...emptySet(ports) } }
}

function volumes(given: string, before: ImageDefaults): ImageDefaults {
  const paths = listOf(given) ?? wordsOf(given, before)
  return { Volumes: { ...before.Volumes, ...emptySet(paths) } }
}

function workingDirectory(given: string, before: ImageDefaults): ImageDefaults {
  return { WorkingDir: posix.resolve('/', before.WorkingDir ?? '', plain(given, before)) }
}

function healthcheck(given: string): NonNullable<ImageDefaults['Healthcheck']> {
  if (/^none$/i.test(given)) return { Test: ['NONE'] }
  const [, options = '', command] = /^((?:--\S+\s+)*)CMD\s+(.+)$/i.exec(given) ?? []
  if (command === undefined) throw refused('HEALTHCHECK: write `CMD COMMAND` or `NONE`')
  const list = listOf(command)
  const times = options.split(/\s+/).filter((option) => option !== '')
  return {
    Test: list === undefined ? ['CMD-SHELL', command] : ['CMD', ...list],
    ...Object.fromEntries(times.map(healthOption)),
  }
}

function healthOption(option: string): readonly [string, number] {
  const [, name = '', text = ''] = /^--([^=]+)=(.*)$/.exec(option) ?? []
  const [field, read] = HEALTH_OPTIONS.get(name.toLowerCase()) ?? []
  const value = read?.(text) ?? NaN
  if (field !== undefined && !Number.isNaN(value)) return [field, value]
  const known = [...HEALTH_OPTIONS.keys()].map((one) => `--${one}`).join(', ')
  throw refused(`HEALTHCHECK ${option}: options are ${known}, as --interval=30s or --retries=3`)
}

/** `["/bin/app", "-v"]` as it is, anything else for a shell. */
function commandOf(given: string): string[] {
  return listOf(given) ?? ['/bin/sh', '-c', given]
}

/** Undefined: not a JSON list of texts. */
function listOf(given: string): string[] | undefined {
  if (!given.startsWith('[')) return undefined
  try {
    const list: unknown = JSON.parse(given)
    return Array.isArray(list) && list.every((one) => typeof one === 'string') ? list : undefined
  } catch {
    return undefined
  }
}

/** `A=1 B="two words"`, or `A the rest of the line`. */
function assignments(
  instruction: string,
  given: string,
  before: ImageDefaults,
): readonly (readonly [string, string])[] {
  const [, name, rest] = /^([^\s=]+)\s+(.+)$/.exec(given) ?? []
  if (name !== undefined && rest !== undefined) return [[name, plain(rest, before)]]
  return wordsOf(given, before).map((word) => {
    const at = word.indexOf('=')
    if (at > 0) return [word.slice(0, at), word.slice(at + 1)]
    throw refused(`${instruction} ${word}: write NAME=VALUE`)
  })
}

function wordsOf(given: string, before: ImageDefaults): string[] {
  const words = given.match(/(?:'[^']*'|"(?:[^"\\]|\\.)*"|\\.|\S)+/g) ?? []
  return words.map((word) => plain(word, before))
}

/** Without its quotes and escapes, and with the values of variables that were set before. */
function plain(given: string, before: ImageDefaults): string {
  const variables = variablesOf(before)
  const filled = (quoted: string): string =>
    quoted.replaceAll(
      /\\(["$\\])|\$\{(\w+)\}|\$(\w+)/g,
      (_, kept?: string, braced?: string, name?: string) =>
        kept ?? variables.get(braced ?? name ?? '') ?? '',
    )
  return given.replaceAll(
    /'([^']*)'|"((?:[^"\\]|\\.)*)"|\\(.)|\$\{\w+\}|\$\w+|['"]/g,
    (piece, literal?: string, quoted?: string, escaped?: string) => {
      if (piece === "'" || piece === '"') throw refused(`${given}: a quote is not closed`)
      return literal ?? escaped ?? filled(quoted ?? piece)
    },
  )
}

function variablesOf({ Env }: ImageDefaults): Map<string, string> {
  return new Map(
    (Env ?? []).map((one) => [one.slice(0, one.indexOf('=')), one.slice(one.indexOf('=') + 1)]),
  )
}

/** A set as Docker writes it. */
function emptySet(members: readonly string[]): Record<string, object> {
  return Object.fromEntries(members.map((member) => [member, {}]))
}

function refused(what: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `change ${what}`)
}
