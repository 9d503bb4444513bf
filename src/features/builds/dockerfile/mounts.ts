/** Reads the `--mount` flag of RUN. */
import { posix } from 'node:path'
import { parseBytes } from '../../../formats/quantity.ts'
import { cacheKey } from './cache-keys.ts'
import { dockerfileError, unsupported } from './instructions.ts'
import { splitAssignment } from './variables.ts'

export interface Mount {
  readonly type: 'bind' | 'cache' | 'tmpfs'
  /** An absolute path. */
  readonly target: string
  readonly from: string | undefined
  readonly source: string
  readonly isWritable: boolean
  /** The settings of a cache or a tmpfs, in Buildah's syntax. */
  readonly options: readonly string[]
}

type Options = ReadonlyMap<string, string>

const ALIASES: ReadonlyMap<string, string> = new Map([
  ['src', 'source'],
  ['dst', 'target'],
  ['destination', 'target'],
  ['readonly', 'ro'],
  ['readwrite', 'rw'],
])
/** Only one step runs at a time, so `sharing` has no effect. Skein always relabels, as `z` does. */
const TEXT_OPTION = /^(?:type|source|target|from|id|sharing|env|z)$/

/**
 * `text` has its variables expanded. Returns undefined for an optional secret or SSH agent, which
 * BuildKit also leaves out if the client has none.
 * @throws INVALID_ARGUMENT
 */
export function parseMount(
  text: string,
  workingDirectory: string,
  line: number,
): Mount | undefined {
  const options = parseOptions(text, line)
  const isOn = (name: string): boolean => /^(?:|1|true)$/i.test(options.get(name) ?? 'false')
  const type = options.get('type')?.toLowerCase() ?? 'bind'
  if (['secret', 'ssh'].includes(type) && !isOn('required')) return undefined
  if (type !== 'bind' && type !== 'cache' && type !== 'tmpfs') {
    throw unsupported(line, `a node cannot provide mounts of type ${type}`, 'remove the mount')
  }
  const written = options.get('target')
  if (!written) throw dockerfileError(line, '--mount needs a target')
  const target = posix.resolve(workingDirectory, written)
  const from = type === 'tmpfs' ? undefined : options.get('from')
  const isReadOnly = options.has('ro') ? isOn('ro') : type === 'bind'
  return {
    // Buildah would keep such a cache in the stage itself. It starts afresh in each step instead.
    type: from === undefined ? type : 'bind',
    target,
    from,
    source: options.get('source') || '.',
    isWritable: options.has('rw') ? isOn('rw') : !isReadOnly,
    options: type === 'cache' ? cacheOptions(options, target) : tmpfsOptions(options),
  }
}

function parseOptions(text: string, line: number): Options {
  const entries = text.split(',').map((option) => {
    const [written, value = ''] = splitAssignment(option)
    const name = ALIASES.get(written.toLowerCase()) ?? written.toLowerCase()
    if (isValid(name, value)) return [name, value] as const
    throw dockerfileError(line, `invalid mount option ${JSON.stringify(option)}`)
  })
  return new Map(entries)
}

function isValid(name: string, value: string): boolean {
  if (['ro', 'rw', 'required'].includes(name)) return /^(?:|0|1|true|false)$/i.test(value)
  if (['uid', 'gid', 'mode'].includes(name)) return /^\d+$/.test(value)
  return name === 'size' ? parseBytes(value) >= 0 : TEXT_OPTION.test(name)
}

/** Buildah uses the ID as a path, and sets the owner only when it creates that directory. */
function cacheOptions(options: Options, target: string): string[] {
  const access = ['uid', 'gid', 'mode']
    .filter((name) => options.has(name))
    .map((name) => `${name}=${options.get(name)}`)
  return [`id=${cacheKey([options.get('id') || target, access])}`, ...access]
}

function tmpfsOptions(options: Options): string[] {
  const size = options.get('size')
  return size === undefined ? [] : [`tmpfs-size=${parseBytes(size)}`]
}
