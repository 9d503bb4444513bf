/**
 * Parses the short syntax for ports and mounts. Source: compose-spec `05-services.md`; the
 * behaviour follows docker/cli `cli/compose/loader/volume.go` and `opts/port.go`.
 */
import { findRelabelMode } from '../store/specs/relabel-options.ts'
import { ParseError } from './fields.ts'

export interface Port {
  readonly name?: string
  readonly mode?: 'ingress' | 'host'
  readonly host_ip?: string
  readonly target?: number
  readonly published?: number
  readonly protocol?: Protocol
}

const PORT_MAX = 65_535
export const PROTOCOLS = ['tcp', 'udp', 'sctp'] as const
type Protocol = (typeof PROTOCOLS)[number]
export const RECURSION_MODES = ['enabled', 'disabled', 'writable', 'readonly'] as const
const PROPAGATIONS = ['rprivate', 'private', 'rshared', 'shared', 'rslave', 'slave']

/**
 * Parses `[[HOST-ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`, where the ports may be ranges and the
 * address may be a subnet.
 * @throws ParseError
 */
export function parsePorts(text: string): Port[] {
  const [, address, publishedText, targetText = '', protocolText = 'tcp'] =
    /^(?:(?:((?:\[[^\]]*\]|[\w.:%-]*)(?:\/\d+)?):)?([\d-]*):)?([\d-]+)(?:\/(\w+))?$/.exec(
      text.trim(),
    ) ?? []
  const protocol = PROTOCOLS.find((item) => item === protocolText.toLowerCase())
  if (targetText === '' || protocol === undefined) {
    throw new ParseError(`invalid port "${text}": use 8080:80, 80, 8080:80/udp or 8000-8002:80-82`)
  }
  const targets = parsePortRange(targetText, text)
  const published = parsePublished(publishedText ?? '', text)
  const isManyToOne = targets.length === 1 && published.length > 1
  if (published.length !== 0 && published.length !== targets.length && !isManyToOne) {
    throw new ParseError(`"${text}": both ranges must have the same length`)
  }
  const targetPorts = isManyToOne ? published.map(() => targets[0] ?? 0) : targets
  return targetPorts.map((target, index) => {
    const port = published[index]
    return {
      mode: 'ingress',
      ...((address ?? '') === '' ? {} : { host_ip: address ?? '' }),
      target,
      ...(port === undefined ? {} : { published: port }),
      protocol,
    }
  })
}

/**
 * Parses a published port or range. The result is empty for 0 or an empty string, with which the
 * swarm chooses the port.
 * @throws ParseError
 */
export function parsePublished(text: string, entry = text): number[] {
  return /^0*$/.test(text.trim()) ? [] : parsePortRange(text, entry)
}

function parsePortRange(text: string, entry: string): number[] {
  const [first = '', last = first] = text.split('-')
  const from = Number(first)
  const to = Number(last)
  const isRange = /^\d+(?:-\d+)?$/.test(text.trim()) && from <= to
  if (!isRange || from < 1 || to > PORT_MAX) {
    throw new ParseError(`"${entry}": ports must be numbers from 1 to ${PORT_MAX}`)
  }
  return Array.from({ length: to - from + 1 }, (_, index) => from + index)
}

export interface Mount {
  readonly type?: string
  readonly source?: string
  /** In the Compose dialect, the source as it was written if it is on the client. */
  readonly localSource?: string
  readonly target?: string
  readonly read_only?: boolean
  readonly consistency?: string
  readonly bind?: {
    readonly propagation?: string
    readonly create_host_path?: boolean
    readonly recursive?: (typeof RECURSION_MODES)[number]
    readonly selinux?: string
  }
  readonly volume?: {
    readonly nocopy?: boolean
    readonly subpath?: string
    readonly labels?: Readonly<Record<string, string>>
  }
  readonly tmpfs?: { readonly size?: number; readonly mode?: number }
}

/**
 * Parses `[SOURCE:]TARGET[:OPTIONS]`. A source that starts with a dot, slash or tilde is a host
 * path.
 */
export function parseMount(text: string): Mount[] {
  const parts = text.split(':')
  const [first = '', second, options, extra] = parts
  if (extra !== undefined || parts.includes('')) {
    throw new ParseError(`invalid mount "${text}": use SOURCE:TARGET or SOURCE:TARGET:ro`)
  }
  if (second === undefined) return [{ type: 'volume', target: first }]
  const type = /^[./~]/.test(first) ? 'bind' : 'volume'
  const mount = { type, source: first, target: second, ...parseMountOptions(options ?? '', text) }
  // The long syntax has no such option for volumes, which all containers can use.
  const selinux = type === 'bind' ? findRelabelMode(options?.split(',') ?? []) : undefined
  return [selinux === undefined ? mount : { ...mount, bind: { ...mount.bind, selinux } }]
}

function parseMountOptions(options: string, entry: string): Mount {
  let mount: Mount = {}
  for (const option of options.split(',').filter((item) => item !== '')) {
    if (option === 'ro') mount = { ...mount, read_only: true }
    else if (option === 'rw' && mount.read_only) mount = { ...mount, read_only: false }
    else if (option === 'nocopy') mount = { ...mount, volume: { nocopy: true } }
    else if (PROPAGATIONS.includes(option)) mount = { ...mount, bind: { propagation: option } }
    else if (!['rw', 'z', 'Z', 'cached', 'delegated', 'consistent'].includes(option)) {
      throw new ParseError(`"${entry}": unknown option "${option}"`)
    }
  }
  return mount
}
