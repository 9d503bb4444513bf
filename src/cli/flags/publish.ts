/**
 * Parses `--publish`: `80`, `8080:80`, `8080:80/udp`, `8000-8002:80-82`, `127.0.0.1:8080:80`, or
 * `published=8080,target=80,protocol=tcp,mode=host,host_ip=::1`. The behaviour follows Docker's
 * `opts.PortOpt`, which has no addresses.
 */
import { isIP } from 'node:net'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { parseHostAddress, type Publication } from '../../store/specs/published-addresses.ts'
import type { PortConfig } from '../../store/specs/spec.ts'
import { CommandError } from '../parser/command.ts'

const PORT_MAX = 65_535

/** @throws CommandError */
export function parsePublish(text: string): readonly Publication[] {
  const { ports, address } = text.includes('=') ? parseLongForm(text) : parseShortForm(text)
  const parsed = parseHostAddress(address)
  if (typeof parsed === 'string') throw invalidPublish(text, parsed)
  return ports.map((port) => ({ port, ...parsed }))
}

/** A port that a standalone container publishes on its own host. */
export interface PortBinding {
  /** The container's port, such as `80/tcp`. */
  readonly port: string
  /** Empty for all addresses. */
  readonly HostIp: string
  /** A port, a range from which the daemon picks one, or empty for any free port. */
  readonly HostPort: string
}

/**
 * Parses `--publish` for a standalone container. Unlike a service, it may name a range of host
 * ports to pick from (`8000-8010:80`), but not a subnet.
 * @throws CommandError
 */
export function parsePortBindings(text: string): readonly PortBinding[] {
  if (text.includes('=')) {
    const { ports, address } = parseLongForm(text)
    return ports.map(({ TargetPort, Protocol, PublishedPort = '' }) => ({
      port: `${TargetPort}/${Protocol}`,
      HostIp: parseHostIp(address, text),
      HostPort: String(PublishedPort),
    }))
  }
  const { address, hostPorts = '', targets, protocol } = splitShortForm(text)
  const HostIp = parseHostIp(address, text)
  const published = hostPorts === '' || hostPorts === '0' ? [] : parsePortRange(hostPorts, text)
  const isPaired = published.length > 0 && targets.length > 1
  if (isPaired) checkRangeLengths(published, targets, text)
  return targets.map((target, index) => ({
    port: `${target}/${protocol}`,
    HostIp,
    HostPort: isPaired ? String(published[index]) : hostPorts,
  }))
}

function parseHostIp(address: string, argument: string): string {
  const bare = address.replace(/^\[(.*)\]$/, '$1')
  if (bare === '' || isIP(bare) !== 0) return bare
  throw invalidPublish(argument, `invalid address "${address}"`)
}

/** The ports of one flag, and their address as it was typed. */
interface ParsedFlag {
  readonly ports: readonly PortConfig[]
  readonly address: string
}

function parseLongForm(text: string): ParsedFlag {
  let address = ''
  let target: number | undefined
  let published: number | undefined
  let protocol: PortConfig['Protocol'] = 'tcp'
  let mode: PortConfig['PublishMode'] = 'ingress'
  const seen = new Set<string>()
  for (const part of text.split(',')) {
    const [key = '', ...rest] = part.split('=')
    const value = rest.join('=')
    const field = key.trim().toLowerCase()
    if (seen.has(field))
      throw invalidPublish(text, `"${field}" is given twice; use one flag for each port`)
    seen.add(field)
    switch (field) {
      case 'host_ip':
        address = value
        break
      case 'target':
        target = parsePort(value, text)
        break
      case 'published':
        published = parsePort(value, text)
        break
      case 'protocol':
        protocol = parseProtocol(value, text)
        break
      case 'mode':
        if (value !== 'ingress' && value !== 'host')
          throw invalidPublish(text, `invalid mode "${value}"`)
        mode = value
        break
      default:
        throw invalidPublish(text, `unknown field "${key}"`)
    }
  }
  if (target === undefined) throw invalidPublish(text, '"target" is required')
  const port = {
    Protocol: protocol,
    TargetPort: target,
    ...withoutUndefined({ PublishedPort: published }),
    PublishMode: mode,
  }
  return { ports: [port], address }
}

/** The parts of `[[ADDRESS:]HOST_PORTS:]PORTS[/PROTOCOL]`. */
interface ShortForm {
  readonly address: string
  readonly hostPorts: string | undefined
  readonly targets: readonly number[]
  readonly protocol: NonNullable<PortConfig['Protocol']>
}

function splitShortForm(text: string): ShortForm {
  const parts = text.split(':')
  const [targets = '', protocolText = 'tcp', extra] = (parts.at(-1) ?? '').split('/')
  if (extra !== undefined) throw invalidPublish(text, 'more than one protocol')
  return {
    protocol: parseProtocol(protocolText.toLowerCase(), text),
    address: parts.slice(0, -2).join(':'),
    hostPorts: parts.at(-2),
    targets: parsePortRange(targets, text),
  }
}

function parseShortForm(text: string): ParsedFlag {
  const { address, hostPorts, targets, protocol } = splitShortForm(text)
  const isAssigned = hostPorts === undefined || (hostPorts === '' && address !== '')
  const published = isAssigned ? undefined : parsePortRange(hostPorts, text)
  if (published !== undefined) checkRangeLengths(published, targets, text)
  const ports = targets.map((target, index): PortConfig => ({
    Protocol: protocol,
    TargetPort: target,
    ...withoutUndefined({ PublishedPort: published?.[index] }),
    PublishMode: 'ingress',
  }))
  return { ports, address }
}

function checkRangeLengths(
  published: readonly number[],
  targets: readonly number[],
  argument: string,
): void {
  if (published.length === targets.length) return
  throw invalidPublish(argument, 'the port ranges must have the same length')
}

function parsePortRange(text: string, argument: string): number[] {
  const [firstText = '', lastText = firstText, extra] = text.split('-')
  const first = parsePort(firstText, argument)
  const last = parsePort(lastText, argument)
  if (last < first || extra !== undefined) throw invalidPublish(argument, `invalid range ${text}`)
  return Array.from({ length: last - first + 1 }, (_, index) => first + index)
}

function parsePort(text: string, argument: string): number {
  const port = /^\d{1,5}$/.test(text) ? Number(text) : NaN
  if (port >= 1 && port <= PORT_MAX) return port
  throw invalidPublish(argument, `invalid port "${text}"`)
}

function parseProtocol(text: string, argument: string): 'tcp' | 'udp' | 'sctp' {
  if (text === 'tcp' || text === 'udp' || text === 'sctp') return text
  throw invalidPublish(argument, `invalid protocol "${text}"`)
}

function invalidPublish(text: string, reason: string): CommandError {
  return new CommandError(`invalid argument "${text}" for "-p, --publish" flag: ${reason}`, {
    exitCode: 125,
    showUsage: true,
  })
}
