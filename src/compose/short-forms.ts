/**
 * Ports and mounts as people write them on one line. Source: compose-spec `05-services.md`;
 * docker/cli `cli/compose/loader/volume.go`, `opts/port.go`, in their behaviour.
 */
import { FormError } from './fields.ts'

/** A published port. */
export interface Port {
  readonly name?: string
  readonly mode?: 'ingress' | 'host'
  readonly host_ip?: string
  readonly target?: number
  readonly published?: number
  readonly protocol?: Protocol
}

const PORT_MAX = 65_535
/** What ports may speak. */
export const PROTOCOLS = ['tcp', 'udp', 'sctp'] as const
type Protocol = (typeof PROTOCOLS)[number]
const PROPAGATIONS = ['rprivate', 'private', 'rshared', 'shared', 'rslave', 'slave']

/** `[[HOST-ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`, ports also as ranges. @throws FormError */
export function parsePorts(text: string): Port[] {
  const [, address, publishedText, targetText = '', protocolText = 'tcp'] =
    /^(?:(?:(\[[^\]]*\]|[\w.:%-]*):)?([\d-]*):)?([\d-]+)(?:\/(\w+))?$/.exec(text.trim()) ?? []
  const protocol = PROTOCOLS.find((one) => one === protocolText.toLowerCase())
  if (targetText === '' || protocol === undefined) {
    throw new FormError(`"${text}" is no port: write 8080:80, 80, 8080:80/udp or 8000-8002:80-82`)
  }
  const targets = portRange(targetText, text)
  const published = (publishedText ?? '') === '' ? [] : portRange(publishedText ?? '', text)
  const isSpread = targets.length === 1 && published.length > 1
  if (published.length !== 0 && published.length !== targets.length && !isSpread) {
    throw new FormError(`"${text}": both ranges must have the same length`)
  }
  const all = isSpread ? published.map(() => targets[0] ?? 0) : targets
  return all.map((target, index) => {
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

function portRange(text: string, whole: string): number[] {
  const [first = '', last = first, more] = text.split('-')
  const from = Number(first)
  const to = Number(last)
  const isRange = first !== '' && last !== '' && more === undefined && from <= to
  if (!isRange || from < 1 || to > PORT_MAX) {
    throw new FormError(`"${whole}": ports are numbers from 1 to ${PORT_MAX}`)
  }
  return Array.from({ length: to - from + 1 }, (_, index) => from + index)
}

/** A mount of a service. */
export interface Mount {
  readonly type?: string
  readonly source?: string
  readonly target?: string
  readonly read_only?: boolean
  readonly consistency?: string
  readonly bind?: { readonly propagation?: string; readonly create_host_path?: boolean }
  readonly volume?: { readonly nocopy?: boolean; readonly subpath?: string }
  readonly tmpfs?: { readonly size?: number; readonly mode?: number }
}

/** `[SOURCE:]TARGET[:OPTIONS]`; a source with a dot, slash or tilde first is a path. */
export function parseMount(text: string): Mount[] {
  const parts = text.split(':')
  const [first = '', second, options, more] = parts
  if (more !== undefined || parts.includes('')) {
    throw new FormError(`"${text}" is no mount: write SOURCE:TARGET or SOURCE:TARGET:ro`)
  }
  if (second === undefined) return [{ type: 'volume', target: first }]
  const type = /^[./~]/.test(first) ? 'bind' : 'volume'
  return [{ type, source: first, target: second, ...mountOptions(options ?? '', text) }]
}

function mountOptions(options: string, whole: string): Mount {
  let mount: Mount = {}
  for (const option of options.split(',').filter((one) => one !== '')) {
    if (option === 'ro') mount = { ...mount, read_only: true }
    else if (option === 'nocopy') mount = { ...mount, volume: { nocopy: true } }
    else if (PROPAGATIONS.includes(option)) mount = { ...mount, bind: { propagation: option } }
    else if (!['rw', 'z', 'Z', 'cached', 'delegated', 'consistent'].includes(option)) {
      throw new FormError(`"${whole}": there is no option "${option}"`)
    }
  }
  return mount
}
