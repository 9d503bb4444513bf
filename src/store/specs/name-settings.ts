/**
 * Rules for the container settings that end up in line-oriented files: /etc/hostname, /etc/hosts
 * and /etc/resolv.conf. The API rejects invalid values. The writers of those files check again,
 * because earlier releases stored any string.
 */
import { isIP } from 'node:net'
import { SwarmError } from '../../base/errors.ts'
import type { ContainerSpec } from './spec.ts'

/** Maximum number of characters of a value that an error message quotes. */
const QUOTED_MAX = 100

/** Whether `text` has no line breaks or other control characters, except for tabs. */
export function isOneLine(text: string): boolean {
  return !/\p{Cc}/u.test(text.replaceAll('\t', ''))
}

/** An IP address, optionally followed by `#PORT`. */
function isNameserver(text: string): boolean {
  return isIP(text.replace(/#\d{1,5}$/, '')) !== 0
}

/** Makes `hostname` a single word by replacing white space and control characters with hyphens. */
export function safeHostname(hostname: string): string {
  return hostname.replaceAll(/[\s\p{Cc}]/gu, '-')
}

/** Returns a container's domain name, which is stored as a sysctl. It is empty if there is none. */
export function domainNameOf({ Sysctls }: ContainerSpec): string {
  return Sysctls?.['kernel.domainname'] ?? ''
}

/** Returns the names for a container's own line in /etc/hosts. `hostname -f` prints the first. */
export function ownHostNames(hostname: string, spec: ContainerSpec): string {
  const domain = domainNameOf(spec)
  const fullName = domain === '' ? hostname : `${hostname}.${domain}`
  const names = new Set([fullName, hostname.replace(/\..*/s, ''), hostname])
  return [...names].map(safeHostname).join(' ')
}

/**
 * Validates a spec's host name, extra hosts and DNS settings. `before` is the spec that an update
 * replaces. Values that it already has are exempt, so that a service accepted by an earlier release
 * can still be scaled and updated.
 * @throws INVALID_ARGUMENT naming the first bad value
 */
export function assertNameSettings(spec: ContainerSpec, before?: ContainerSpec): void {
  const existingProblems = new Set(before === undefined ? [] : findProblems(before))
  const problem = findProblems(spec).find((candidate) => !existingProblems.has(candidate))
  if (problem !== undefined) throw new SwarmError('INVALID_ARGUMENT', problem)
}

function findProblems(spec: ContainerSpec): string[] {
  const { Hostname, Hosts, DNSConfig: dns } = spec
  const oneWord = 'must not contain spaces or control characters'
  const oneLine = 'must not contain line breaks or control characters'
  const rules = [
    ['hostname', [Hostname ?? ''], isHostname, oneWord],
    ['domain name', [domainNameOf(spec)], isHostname, oneWord],
    ['extra host', Hosts, isHostsLine, 'must be an IP address and host names, on one line'],
    ['DNS server', dns?.Nameservers, isNameserver, 'must be an IP address'],
    ['DNS search domain', dns?.Search, isOneLine, oneLine],
    ['DNS option', dns?.Options, isOneLine, oneLine],
  ] as const
  return rules.flatMap(([setting, values, isValid, rule]) =>
    (values ?? [])
      .filter((value) => !isValid(value))
      .map((value) => `${setting} ${JSON.stringify(value.slice(0, QUOTED_MAX))} ${rule}`),
  )
}

/**
 * Whether `text` is a valid host name. Template expressions such as `{{ .Node.ID }}` are ignored,
 * because they may contain spaces.
 */
function isHostname(text: string): boolean {
  const literal = text.replaceAll(/\{\{[^{}]*\}\}/g, '')
  return safeHostname(literal) === literal
}

function isHostsLine(line: string): boolean {
  const [address = '', ...names] = line.trim().split(/\s+/)
  const isAddress = address === 'host-gateway' || isIP(address.replace(/^\[(.*)\]$/, '$1')) !== 0
  return isOneLine(line) && isAddress && names.length > 0
}
