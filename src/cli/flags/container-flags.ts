/**
 * Container flags for DNS, hosts, groups, limits and logging, in the forms for `service create`
 * (`--host`) and `service update` (`--host-add`, `--host-rm`). The behaviour follows `docker
 * service create`.
 */
import { readEnvFile } from '../../compose/local-files.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { ContainerSpec, TaskSpec } from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { invalidFlag, type Flag } from '../parser/command.ts'

/**
 * The list-valued settings that an update can add items to and remove items from. `removeBy`
 * describes the value that the `-rm` flag takes.
 */
export const CONTAINER_LISTS = [
  { name: 'dns', help: 'custom DNS servers', removeBy: 'address' },
  { name: 'dns-option', help: 'DNS options', removeBy: 'option' },
  { name: 'dns-search', help: 'DNS search domains', removeBy: 'domain' },
  { name: 'group', help: 'supplementary user groups for the container', removeBy: 'group' },
  { name: 'host', help: 'host-to-IP mappings (host:ip)', removeBy: 'host' },
  { name: 'sysctl', help: 'sysctl options (name=value)', removeBy: 'name' },
  { name: 'ulimit', help: 'ulimit options (name=soft[:hard])', removeBy: 'name' },
] as const

/** Flags common to `service create` and `service update`. */
export const CONTAINER_FLAGS: readonly Flag[] = [
  { name: 'log-driver', kind: 'string', help: 'Logging driver for service' },
  { name: 'log-opt', kind: 'list', help: 'Logging driver options' },
  {
    name: 'oom-score-adj',
    kind: 'string',
    value: 'int',
    help: "Tune the host's OOM preferences (-1000 to 1000)",
  },
  {
    name: 'no-resolve-image',
    kind: 'boolean',
    help: "Ignored, for Docker compatibility (images are resolved by the swarm's nodes)",
  },
]

/**
 * Returns the fields of `before` that the flags change, with the changes applied.
 * @throws CommandError
 */
export function applyContainerFlags(
  args: Arguments,
  before: ContainerSpec,
): Partial<ContainerSpec> {
  const applyList = (
    name: string,
    old: readonly string[] | undefined,
    key = identity,
  ): OptionalList => {
    return applyListFlags(args, { name, key, before: old ?? [] })
  }
  const { DNSConfig: dns, Sysctls: sysctls } = before
  const dnsChanges = {
    Nameservers: applyList('dns', dns?.Nameservers),
    Search: applyList('dns-search', dns?.Search),
    Options: applyList('dns-option', dns?.Options),
  }
  const hasDnsChange = Object.values(dnsChanges).some((item) => item !== undefined)
  const sysctlEntries = Object.entries(sysctls ?? {}).map(([name, value]) => `${name}=${value}`)
  const sysctl = applyList('sysctl', sysctlEntries, nameOf)
  return withoutUndefined({
    Groups: applyList('group', before.Groups),
    Hosts: applyHostFlags(args, before.Hosts)?.map(toHostsLine),
    DNSConfig: hasDnsChange ? { ...dns, ...withoutUndefined(dnsChanges) } : undefined,
    Sysctls: sysctl === undefined ? undefined : Object.fromEntries(sysctl.map(splitPair)),
    Ulimits: applyList('ulimit', before.Ulimits?.map(ulimitText), nameOf)?.map(parseUlimit),
    OomScoreAdj: parseOomScore(args.text('oom-score-adj')),
  })
}

/**
 * Applies `--log-driver` and `--log-opt`. Changing the driver discards the old driver's options.
 */
export function applyLogDriverFlags(
  args: Arguments,
  before: TaskSpec['LogDriver'],
): Pick<TaskSpec, 'LogDriver'> {
  const driver = args.text('log-driver')
  if (driver === undefined && !args.has('log-opt')) return {}
  const remaining = driver === undefined || driver === before?.Name ? before?.Options : {}
  const Options = { ...remaining, ...Object.fromEntries(args.list('log-opt').map(splitPair)) }
  return { LogDriver: { ...withoutUndefined({ Name: driver ?? before?.Name }), Options } }
}

/**
 * Reads the variables from the `--env-file` files. A later definition overrides an earlier one, and
 * variables that `--env` also sets are omitted.
 */
export function readEnvFiles(
  args: Arguments,
  environment: Readonly<Record<string, string | undefined>>,
): readonly string[] {
  const variables = new Map<string, string | undefined>()
  for (const path of args.list('env-file')) {
    for (const [name, value] of Object.entries(readEnvFile(path))) {
      variables.set(name, value === null ? environment[name] : unquote(value))
    }
  }
  for (const entry of args.list('env')) variables.delete(nameOf(entry))
  return [...variables].flatMap(([name, value]) => (value === undefined ? [] : `${name}=${value}`))
}

/** Strips the whitespace and quotes around a value. Whitespace inside the quotes is kept. */
function unquote(value: string): string {
  const [, , inner] = /^(["'])((?:(?!\1).)*)\1$/s.exec(value.trim()) ?? []
  return inner ?? value.trim()
}

type OptionalList = readonly string[] | undefined

/**
 * Applies `--NAME`, `--NAME-add` and `--NAME-rm` to a list. Returns undefined if none of these
 * flags is set. An added item replaces any item with the same key.
 */
function applyListFlags(
  args: Arguments,
  applyList: {
    readonly name: string
    readonly before: readonly string[]
    readonly key: (text: string) => string
  },
): OptionalList {
  const { name, before, key } = applyList
  const added = [...args.list(name), ...args.list(`${name}-add`)]
  const removed = args.list(`${name}-rm`)
  if (added.length + removed.length === 0) return undefined
  const excluded = new Set([...added.map(key), ...removed, ...removed.map(key)])
  return [...before.filter((item) => !excluded.has(key(item))), ...added]
}

function identity(text: string): string {
  return text
}

function nameOf(entry: string): string {
  return entry.split('=', 1)[0] ?? ''
}

function splitPair(entry: string): readonly [string, string] {
  const name = nameOf(entry)
  return [name, entry.slice(name.length + 1)]
}

/**
 * Applies the flags for extra hosts. A host may have several addresses: `--host-rm host` removes
 * all of them, and `--host-rm host:ip` removes only that address.
 */
function applyHostFlags(args: Arguments, before: readonly string[] = []): OptionalList {
  const removed = args.list('host-rm')
  const remaining = before
    .map(fromHostsLine)
    .filter((text) => !removed.includes(text.split(':', 1)[0] ?? ''))
  return applyListFlags(args, { name: 'host', before: remaining, key: identity })
}

/**
 * Converts `name:address` to an `/etc/hosts` line; {@link fromHostsLine} is the inverse.
 * @throws CommandError
 */
function toHostsLine(text: string): string {
  const [, name = '', address = ''] = /^([^:=\s]+)[:=](\S+)$/.exec(text) ?? []
  if (name !== '') return `${address.replace(/^\[(.*)\]$/, '$1')} ${name}`
  throw invalidFlag('host', text, 'must have the form host:ip')
}

function fromHostsLine(line: string): string {
  const [address = '', ...names] = line.split(/\s+/)
  return `${names.join(' ')}:${address}`
}

/**
 * Parses a ulimit such as `nofile=1024:2048`.
 * @throws CommandError
 */
export function parseUlimit(text: string): NonNullable<ContainerSpec['Ulimits']>[number] {
  const [, Name = '', soft = '', hard = soft] = /^(\w+)=(-?\d+)(?::(-?\d+))?$/.exec(text) ?? []
  if (Name === '') throw invalidFlag('ulimit', text, 'must have the form name=soft[:hard]')
  return { Name, Soft: Number(soft), Hard: Number(hard) }
}

function ulimitText({ Name, Soft, Hard }: NonNullable<ContainerSpec['Ulimits']>[number]): string {
  return `${Name}=${Soft}:${Hard}`
}

export function parseOomScore(text: string | undefined): number | undefined {
  if (text === undefined) return undefined
  const score = /^-?\d+$/.test(text) ? Number(text) : Infinity
  if (Math.abs(score) <= 1000) return score
  throw invalidFlag('oom-score-adj', text, 'must be an integer from -1000 to 1000')
}
