/**
 * Parses `--publish`: `80`, `8080:80`, `8080:80/udp`, `8000-8002:80-82`, or
 * `published=8080,target=80,protocol=tcp,mode=host`. The behaviour follows Docker's `opts.PortOpt`.
 */
import { hostAddressError } from '../../formats/published-address.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { PortConfig } from '../../store/specs/spec.ts'
import { CommandError } from '../parser/command.ts'

const PORT_MAX = 65_535

/** @throws CommandError */
export function parsePublish(text: string): readonly PortConfig[] {
  return text.includes('=') ? [parseLongForm(text)] : parseShortForm(text)
}

function parseLongForm(text: string): PortConfig {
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
        checkHostAddress(value, text)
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
  return {
    Protocol: protocol,
    TargetPort: target,
    ...withoutUndefined({ PublishedPort: published }),
    PublishMode: mode,
  }
}

function parseShortForm(text: string): PortConfig[] {
  const [ports = '', protocolText = 'tcp', extra] = text.split('/')
  if (extra !== undefined) throw invalidPublish(text, 'more than one protocol')
  const protocol = parseProtocol(protocolText, text)
  const parts = ports.split(':')
  checkHostAddress(parts.slice(0, -2).join(':'), text)
  const targets = parsePortRange(parts.at(-1) ?? '', text)
  const published = parts.length >= 2 ? parsePortRange(parts.at(-2) ?? '', text) : undefined
  if (published !== undefined && published.length !== targets.length) {
    throw invalidPublish(text, 'the port ranges must have the same length')
  }
  return targets.map((target, index) => ({
    Protocol: protocol,
    TargetPort: target,
    ...withoutUndefined({ PublishedPort: published?.[index] }),
    PublishMode: 'ingress',
  }))
}

function checkHostAddress(address: string, argument: string): void {
  const reason = hostAddressError(address)
  if (reason !== undefined) throw invalidPublish(argument, reason)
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
