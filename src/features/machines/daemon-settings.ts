/** The options of a machine's daemon: those that the user gives, and those that it runs with. */
import { variableName } from '../../setup/install/settings-file.ts'
import type { DaemonOptions } from '../../setup/daemon-options.ts'
import { daemon, daemonOptions } from '../../cli/daemon.ts'
import { ACTION_FLAGS } from '../../cli/flags/daemon-actions.ts'
import type { Arguments } from '../../cli/parser/arguments.ts'
import { invalidFlag, type Flag } from '../../cli/parser/command.ts'
import { parseArguments } from '../../cli/parser/parse-arguments.ts'

const SETTINGS = daemon.flags.filter((flag) => !ACTION_FLAGS.includes(flag))

export const DAEMON_FLAGS: readonly Flag[] = [
  {
    name: 'advertise-addr',
    kind: 'string',
    help: 'Address or interface at which the other nodes reach the machine (default: detected)',
  },
  {
    name: 'hostname',
    kind: 'string',
    help: "Name of the node in the swarm (default: the machine's host name)",
  },
  {
    name: 'offline',
    kind: 'boolean',
    help: 'Make the daemon never contact a registry except for an explicit pull, push or login',
  },
  {
    name: 'daemon-opt',
    kind: 'list',
    value: 'name=value',
    help: 'Set any option of "skein daemon", such as image-rate=500k',
  },
]

/**
 * Returns the flags for `skein daemon --install`.
 * @throws CommandError if the daemon would refuse them
 */
export function requestedDaemonFlags(args: Arguments): readonly string[] {
  const flags = args.list('daemon-opt').map((text) => {
    const option = text.trim().replace(/^--/, '')
    const [name = ''] = option.split('=')
    if (SETTINGS.some((flag) => flag.name === name)) return `--${option}`
    throw invalidFlag('daemon-opt', text, 'must be NAME=VALUE with a setting of "skein daemon"')
  })
  if (args.has('hostname')) flags.push(`--hostname=${args.text('hostname')}`)
  if (args.has('offline')) flags.push(`--offline=${args.flag('offline')}`)
  // Each flag is checked alone, because one without a value would take the next one as its value.
  for (const flag of flags) parseArguments(daemon, [flag])
  effectiveOptions({ flags, variables: {} })
  return flags
}

/** The flags and variables that a daemon was started with. */
export interface DaemonInvocation {
  /** The arguments after `daemon`. */
  readonly flags: readonly string[]
  /** The `SKEIN_*` variables. */
  readonly variables: Readonly<Record<string, string>>
}

/** @throws CommandError if an option is invalid */
export function effectiveOptions({ flags, variables }: DaemonInvocation): DaemonOptions {
  const host = { isRoot: true, isTerminal: false }
  return daemonOptions(parseArguments(daemon, flags), variables, host)
}

/**
 * Returns the settings that come from the daemon's unit file, as flags. They would be lost when the
 * unit is replaced.
 * @param saved the variables that the settings file sets
 */
export function unitSettings(
  { flags, variables }: DaemonInvocation,
  saved: readonly string[],
): readonly string[] {
  const given = parseArguments(daemon, flags)
  const fromVariables = SETTINGS.flatMap(({ name, kind }) => {
    const variable = variableName(name)
    const value = variables[variable] ?? ''
    if (value === '' || given.has(name) || saved.includes(variable)) return []
    return (kind === 'list' ? value.split(',') : [value]).map((item) => `--${name}=${item}`)
  })
  return [...fromVariables, ...flags]
}
