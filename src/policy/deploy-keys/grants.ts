/** The exceptions that an administrator can grant to a deploy key, written as `KIND=VALUE`. */
import { posix } from 'node:path'
import { invalidArgument } from '../../base/errors.ts'
import { capabilityName } from '../../formats/capabilities.ts'
import { familiarName, tryParseReference } from '../../image/oci/reference.ts'

interface GrantKind {
  /** Describes the value. Absent if the grant has none. */
  readonly value?: string
  readonly effect: string
  /** Set if it gives access to the nodes themselves, so that it is never granted by default. */
  readonly isHostAccess?: true
  /** Returns the usual spelling of a value, or undefined if it is invalid. */
  readonly normalise?: (value: string) => string | undefined
}

export const GRANT_KINDS: Readonly<Record<string, GrantKind>> = {
  port: { value: 'PORT[/udp]', effect: 'Publish this port', normalise: portName },
  network: { value: 'NAME', effect: 'Join a network that is not in its stacks' },
  secret: { value: 'NAME', effect: 'Mount a secret that is not in its stacks' },
  config: { value: 'NAME', effect: 'Mount a config that is not in its stacks' },
  volume: { value: 'NAME', effect: 'Mount a volume that is not in its stacks' },
  image: { value: 'REPOSITORY', effect: "Use another's images", normalise: repositoryName },
  build: { value: 'REPOSITORY', effect: 'Store images under this name', normalise: repositoryName },
  backup: { value: 'SECRET', effect: 'Back up to the repository that this secret describes' },
  path: { value: 'PATH[:ro]', effect: 'Mount this path', isHostAccess: true, normalise: hostPath },
  share: { value: 'DEVICE', effect: 'Mount this NFS, CIFS or Ceph share', isHostAccess: true },
  device: { value: 'DEVICE', effect: 'Use this device', isHostAccess: true },
  capability: {
    value: 'NAME',
    effect: 'Add this capability',
    isHostAccess: true,
    normalise: (name) => capabilityName(name).replace('CAP_', ''),
  },
  runtime: { value: 'NAME', effect: 'Run tasks with this runtime', isHostAccess: true },
  'host-network': { effect: "Use the nodes' network", isHostAccess: true },
  'node-builds': {
    effect: 'Build on a manager, with its network and build cache',
    isHostAccess: true,
  },
  privileged: { effect: 'Lift the confinement of tasks, which gives root', isHostAccess: true },
}

/** Returns the grant in its usual spelling. @throws INVALID_ARGUMENT */
export function parseGrant(text: string): string {
  const [, written = '', rest] = /^([^=]*)(?:=(.*))?$/s.exec(text) ?? []
  const name = written.trim().toLowerCase()
  const kind = Object.hasOwn(GRANT_KINDS, name) ? GRANT_KINDS[name] : undefined
  const subject = `grant ${JSON.stringify(text)}`
  if (kind === undefined)
    throw invalidArgument(`${subject} is unknown; use ${Object.keys(GRANT_KINDS).join(', ')}`)
  if (kind.value === undefined) {
    if (rest === undefined) return name
    throw invalidArgument(`${subject} has no value; write ${name}`)
  }
  const trimmed = rest?.trim() ?? ''
  const value = /^\P{Cc}{1,255}$/u.test(trimmed) && (kind.normalise ?? String)(trimmed)
  if (!value) throw invalidArgument(`${subject} is invalid; write ${name}=${kind.value}`)
  if (`${name}=${value}` === 'network=host') return 'host-network'
  return `${name}=${value}`
}

export function isHostAccess(grant: string): boolean {
  return GRANT_KINDS[grant.replace(/=.*/s, '')]?.isHostAccess === true
}

/** Returns the short name of an image's repository, such as `web` for `docker.io/library/web:1`. */
export function repositoryName(reference: string): string | undefined {
  const name = tryParseReference(reference)?.name
  return name && familiarName(name)
}

export function portName(text: string): string | undefined {
  const [, digits, protocol = 'tcp'] = /^(\d+)(?:\/(tcp|udp|sctp))?$/.exec(text.toLowerCase()) ?? []
  const port = Number(digits)
  if (!(port >= 1 && port <= 65_535)) return undefined
  return protocol === 'tcp' ? String(port) : `${port}/${protocol}`
}

/** A path with `..` stays as it is, because where it leads depends on symbolic links. */
export function hostPath(text: string): string | undefined {
  if (!text.startsWith('/')) return undefined
  return text.includes('..') ? text : posix.normalize(text).replace(/(?<=.)\/(?=(?::ro)?$)/, '')
}
