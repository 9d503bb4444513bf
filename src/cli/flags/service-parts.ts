/**
 * Builds the parts of a service spec whose flags are the same in `service create` and `service
 * update`.
 */
import { shellWords } from '../../formats/shell-words.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type {
  ContainerSpec,
  GenericResourceSpec,
  Placement,
  ResourceSpec,
  RestartPolicy,
} from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, usageError } from '../parser/command.ts'

/** The CLI's environment, from which `--env NAME` takes its value. */
export type Environment = Readonly<Record<string, string | undefined>>

/**
 * Returns the container settings that come from single-valued flags. Settings whose flags are not
 * set are omitted.
 */
export function parseContainerSettings(args: Arguments): Partial<ContainerSpec> {
  const entrypoint = args.text('entrypoint')
  const flag = (name: string): boolean | undefined => (args.has(name) ? args.flag(name) : undefined)
  return withoutUndefined({
    Hostname: args.text('hostname'),
    User: args.text('user'),
    Dir: args.text('workdir'),
    StopSignal: args.text('stop-signal'),
    Command: entrypoint === undefined ? undefined : parseCommand('entrypoint', entrypoint),
    StopGracePeriod: args.number('stop-grace-period', 'duration'),
    Init: flag('init'),
    ReadOnly: flag('read-only'),
    TTY: flag('tty'),
  })
}

/** @throws CommandError */
export function parseEndpointMode(args: Arguments): 'vip' | 'dnsrr' | undefined {
  const mode = args.text('endpoint-mode')
  if (mode === undefined || mode === 'vip' || mode === 'dnsrr') return mode
  throw usageError(`invalid argument "${mode}" for "--endpoint-mode" flag: must be vip or dnsrr`)
}

/** Reads the `--limit-…` or `--reserve-…` flags. */
export function parseResources(args: Arguments, kind: 'limit' | 'reserve'): ResourceSpec {
  return withoutUndefined({
    NanoCPUs: args.number(`${kind}-cpu`, 'decimal'),
    MemoryBytes: args.number(`${kind}-memory`, 'bytes'),
    Pids: kind === 'limit' ? args.number('limit-pids', 'uint') : undefined,
  })
}

/**
 * Parses a reservation such as `gpu=2`.
 * @throws CommandError
 */
export function parseGenericResource(text: string): GenericResourceSpec {
  const [, kind = '', count = ''] = /^([^=\s]+)=(\d+)$/.exec(text) ?? []
  const Value = Number(count)
  if (kind !== '' && Number.isSafeInteger(Value)) {
    return { DiscreteResourceSpec: { Kind: kind, Value } }
  }
  const rule = 'must be KIND=NUMBER; a task cannot ask for a particular unit'
  throw usageError(`invalid argument "${text}" for a generic resource: ${rule}`)
}

/**
 * Reads the `--restart-…` flags.
 * @throws CommandError
 */
export function parseRestartPolicy(args: Arguments): RestartPolicy {
  return withoutUndefined({
    Condition: parseRestartCondition(args.text('restart-condition')),
    Delay: args.number('restart-delay', 'duration'),
    MaxAttempts: args.number('restart-max-attempts', 'uint'),
    Window: args.number('restart-window', 'duration'),
  })
}

function parseRestartCondition(text: string | undefined): RestartPolicy['Condition'] | undefined {
  if (text === undefined || text === 'none' || text === 'on-failure' || text === 'any') return text
  throw usageError(
    `invalid argument "${text}" for "--restart-condition" flag: must be none, on-failure or any`,
  )
}

/**
 * Parses a placement preference such as `spread=node.labels.site`.
 * @throws CommandError
 */
export function parsePreference(text: string): NonNullable<Placement['Preferences']>[number] {
  const descriptor = /^spread=(.+)$/.exec(text)?.[1]
  if (descriptor !== undefined) return { Spread: { SpreadDescriptor: descriptor } }
  throw new CommandError(`unsupported placement preference "${text}" (only spread is supported)`)
}

/**
 * Returns `NAME=value` unchanged. A bare `NAME` takes its value from the CLI's environment, and is
 * dropped if it is not set there.
 */
export function resolveEnvEntry(text: string, environment: Environment): string[] {
  if (text.includes('=')) return [text]
  const value = environment[text]
  return value === undefined ? [] : [`${text}=${value}`]
}

/** Parses `key=value` strings into a record. */
export function parsePairs(values: readonly string[]): Record<string, string> {
  return Object.fromEntries(
    values.map((text) => {
      const [key = '', ...value] = text.split('=')
      return [key, value.join('=')]
    }),
  )
}

/** @throws CommandError if a quote is not closed */
export function parseCommand(flag: string, text: string): string[] {
  const found = shellWords(text)
  if (found !== undefined) return found
  throw new CommandError(`invalid argument "${text}" for "--${flag}" flag: unterminated quote`)
}

/** Returns an object with one list field, or an empty object if the list is empty. */
export function optionalListField<K extends string>(
  name: K,
  values: readonly string[],
): { [P in K]?: readonly string[] } {
  return (values.length === 0 ? {} : { [name]: values }) as { [P in K]?: readonly string[] }
}
