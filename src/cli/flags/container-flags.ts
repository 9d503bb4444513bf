/**
 * Flags of a container's names, groups, limits and logs, for `service create` (`--host`) and
 * `service update` (`--host-add`, `--host-rm`). Source: docker `service create`, in its behaviour.
 */
import { readEnvFile } from '../../compose/variable-files.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { ContainerSpec, TaskSpec } from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, EXIT_WRONG_FLAG } from '../parser/command.ts'
import type { Flag } from '../parser/command.ts'

/** Lists that an update adds to and takes from, with how one of them is named to take it away. */
export const CONTAINER_LISTS = [
  { name: 'dns', help: 'custom DNS servers', gone: 'address' },
  { name: 'dns-option', help: 'DNS options', gone: 'option' },
  { name: 'dns-search', help: 'DNS search domains', gone: 'domain' },
  { name: 'group', help: 'supplementary user groups of the container', gone: 'group' },
  { name: 'host', help: 'host-to-IP mappings (host:ip)', gone: 'host' },
  { name: 'sysctl', help: 'sysctl options (name=value)', gone: 'name' },
  { name: 'ulimit', help: 'ulimit options (name=soft[:hard])', gone: 'name' },
] as const

/** Flags that `service create` and `service update` have alike. */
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
    help: 'Accepted for docker: what an image is called is asked among the nodes, not a registry',
  },
]

/** The members that the flags name, as they change those of `before`. @throws CommandError */
export function containerExtras(given: Arguments, before: ContainerSpec): Partial<ContainerSpec> {
  const list = (name: string, old: readonly string[] | undefined, key = same): Texts => {
    return changedTexts(given, { name, key, before: old ?? [] })
  }
  const { DNSConfig: dns, Sysctls: sysctls } = before
  const names = {
    Nameservers: list('dns', dns?.Nameservers),
    Search: list('dns-search', dns?.Search),
    Options: list('dns-option', dns?.Options),
  }
  const isNamed = Object.values(names).some((one) => one !== undefined)
  const lines = Object.entries(sysctls ?? {}).map(([name, value]) => `${name}=${value}`)
  const sysctl = list('sysctl', lines, nameOf)
  return withoutUndefined({
    Groups: list('group', before.Groups),
    Hosts: changedHosts(given, before.Hosts)?.map(hostLine),
    DNSConfig: isNamed ? { ...dns, ...withoutUndefined(names) } : undefined,
    Sysctls: sysctl === undefined ? undefined : Object.fromEntries(sysctl.map(pairOf)),
    Ulimits: list('ulimit', before.Ulimits?.map(ulimitText), nameOf)?.map(ulimitOf),
    OomScoreAdj: oomScore(given.text('oom-score-adj')),
  })
}

/** `--log-driver` and `--log-opt`; options of another driver go with it. */
export function logDriver(
  given: Arguments,
  before: TaskSpec['LogDriver'],
): Pick<TaskSpec, 'LogDriver'> {
  const driver = given.text('log-driver')
  if (driver === undefined && !given.has('log-opt')) return {}
  const kept = driver === undefined || driver === before?.Name ? before?.Options : {}
  const Options = { ...kept, ...Object.fromEntries(given.list('log-opt').map(pairOf)) }
  return { LogDriver: { ...withoutUndefined({ Name: driver ?? before?.Name }), Options } }
}

/**
 * Variables of the files of `--env-file`; of two with one name the later counts. What `--env` says
 * too is left out.
 */
export function fileEnvironment(
  given: Arguments,
  environment: Readonly<Record<string, string | undefined>>,
): readonly string[] {
  const found = new Map<string, string | undefined>()
  for (const path of given.list('env-file')) {
    for (const [name, value] of Object.entries(readEnvFile(path))) {
      found.set(name, value === null ? environment[name] : unquoted(value))
    }
  }
  for (const entry of given.list('env')) found.delete(nameOf(entry))
  return [...found].flatMap(([name, value]) => (value === undefined ? [] : `${name}=${value}`))
}

/** A value as people mean it: quotes and blanks around it are not part of it, those inside are. */
function unquoted(value: string): string {
  const [, , inner] = /^(["'])((?:(?!\1).)*)\1$/s.exec(value.trim()) ?? []
  return inner ?? value.trim()
}

type Texts = readonly string[] | undefined

/** Undefined when no flag names the list. What has the key of an addition goes. */
function changedTexts(
  given: Arguments,
  list: {
    readonly name: string
    readonly before: readonly string[]
    readonly key: (text: string) => string
  },
): Texts {
  const { name, before, key } = list
  const added = [...given.list(name), ...given.list(`${name}-add`)]
  const gone = given.list(`${name}-rm`)
  if (added.length + gone.length === 0) return undefined
  const leaving = new Set([...added.map(key), ...gone, ...gone.map(key)])
  return [...before.filter((one) => !leaving.has(key(one))), ...added]
}

function same(text: string): string {
  return text
}

function nameOf(entry: string): string {
  return entry.split('=', 1)[0] ?? ''
}

function pairOf(entry: string): readonly [string, string] {
  const name = nameOf(entry)
  return [name, entry.slice(name.length + 1)]
}

/** A host may have several addresses: `--host-rm` takes all of them, or `host:ip` one. */
function changedHosts(given: Arguments, before: readonly string[] = []): Texts {
  const gone = given.list('host-rm')
  const kept = before.map(hostText).filter((text) => !gone.includes(text.split(':', 1)[0] ?? ''))
  return changedTexts(given, { name: 'host', before: kept, key: same })
}

/** `name:address` as a line of `/etc/hosts`, and back. @throws CommandError */
function hostLine(text: string): string {
  const [, name = '', address = ''] = /^([^:=\s]+)[:=](\S+)$/.exec(text) ?? []
  if (name !== '') return `${address.replace(/^\[(.*)\]$/, '$1')} ${name}`
  throw wrong('host', text, 'must have the form host:ip')
}

function hostText(line: string): string {
  const [address = '', ...names] = line.split(/\s+/)
  return `${names.join(' ')}:${address}`
}

/** `nofile=1024:2048` @throws CommandError */
function ulimitOf(text: string): NonNullable<ContainerSpec['Ulimits']>[number] {
  const [, Name = '', soft = '', hard = soft] = /^(\w+)=(-?\d+)(?::(-?\d+))?$/.exec(text) ?? []
  if (Name === '') throw wrong('ulimit', text, 'must have the form name=soft[:hard]')
  return { Name, Soft: Number(soft), Hard: Number(hard) }
}

function ulimitText({ Name, Soft, Hard }: NonNullable<ContainerSpec['Ulimits']>[number]): string {
  return `${Name}=${Soft}:${Hard}`
}

function oomScore(text: string | undefined): number | undefined {
  if (text === undefined) return undefined
  const score = /^-?\d+$/.test(text) ? Number(text) : Infinity
  if (Math.abs(score) <= 1000) return score
  throw wrong('oom-score-adj', text, 'must be an integer from -1000 to 1000')
}

function wrong(flag: string, text: string, reason: string): CommandError {
  return new CommandError(`invalid argument "${text}" for "--${flag}" flag: ${reason}`, {
    exitCode: EXIT_WRONG_FLAG,
    showUsage: true,
  })
}
