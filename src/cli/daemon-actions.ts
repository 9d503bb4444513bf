/** Runs the actions of `skein daemon`: `--install`, `--uninstall`, `--purge` and the like. */
import { resolve } from 'node:path'
import { systemClock } from '../base/clock.ts'
import { readTextFile } from '../base/json-file.ts'
import { systemRandom } from '../base/random.ts'
import { useNodePrograms, withRequiredPrograms } from '../host/carried/provide.ts'
import { requireDaemonBuild, requireDaemonPlatform } from '../host/requirements/linux.ts'
import { activatedSettings, ignoredSettings } from '../setup/ignored-settings.ts'
import { SETTINGS_PATH } from '../setup/install/paths.ts'
import { assertRootWithSystemd } from '../setup/install/prerequisites.ts'
import {
  parseSettings,
  repairSettings,
  settingsTemplate,
  variableName,
  withSettings,
  type Settings,
} from '../setup/install/settings-file.ts'
import type { DaemonOptions } from '../setup/daemon-options.ts'
import { assertPurgeTarget, hostFlag } from './client/hosts.ts'
import { ACTION_FLAGS } from './flags/daemon-actions.ts'
import { SettingReader, isPathFlag, trimPath } from './flags/setting-reader.ts'
import { readSettingsFile } from './setting-warnings.ts'
import { Arguments } from './parser/arguments.ts'
import { invalidFlag, usageError, type CommandContext, type Flag } from './parser/command.ts'
import { featureHooks } from './commands.ts'

const EXIT_TIMEOUT_MS = 1_000

interface Invocation {
  readonly context: CommandContext
  readonly args: Arguments
  /** The flags that are options of the daemon. */
  readonly flags: readonly Flag[]
  /** Its errors name flags, even for a value from a variable. */
  readonly parse: (reader: SettingReader) => DaemonOptions
}

/** The valid combinations of action flags, in the order of `ACTION_FLAGS`. */
const ACTIONS: Readonly<Record<string, (invocation: Invocation) => Promise<void>>> = {
  install: runInstall,
  'install force': runInstall,
  'install hardware-watchdog': runInstall,
  'install force hardware-watchdog': runInstall,
  uninstall: runUninstall,
  'uninstall purge': runUninstall,
  purge: runPurge,
  'stop-tasks': runStopTasks,
  'print-launcher': printLauncher,
}

export async function runAction(invocation: Invocation): Promise<void> {
  requireDaemonPlatform()
  const names = ACTION_FLAGS.map(({ name }) => name).filter((name) => invocation.args.flag(name))
  const action = ACTIONS[names.join(' ')]
  if (action !== undefined) return await action(invocation)
  const modifier = names.find((name) => name === 'force' || name === 'hardware-watchdog')
  if (modifier !== undefined && !names.includes('install')) {
    throw usageError(`--${modifier} requires --install`)
  }
  throw usageError(`${names.map((name) => `--${name}`).join(' and ')} cannot be combined`)
}

async function runInstall(invocation: Invocation): Promise<void> {
  const { context, args, flags } = invocation
  const changes = flagsAsSettings(flags, args)
  assertLocal(invocation, '--install')
  requireDaemonBuild()
  const existing = (await readSettingsFile()) ?? settingsTemplate(flags)
  const settingsText = withSettings(repairSettings(existing), changes)
  const options = await checkedOptions(invocation, parseSettings(settingsText))
  assertRootWithSystemd('--install')
  const warnings = [
    ...activatedSettings(existing, changes),
    ...ignoredSettings(flags, {}, settingsText),
  ]
  for (const warning of warnings) {
    context.console.writeError(`WARNING: ${warning}\n`)
  }
  const { install } = await import('../setup/install/install.ts')
  const choices = { isForced: args.flag('force'), usesWatchdog: args.flag('hardware-watchdog') }
  await install({ settingsText, options, ...choices }, (line) => context.console.write(`${line}\n`))
}

/** An error names the flag if it was given, or else the variable in the settings file. */
async function checkedOptions(invocation: Invocation, settings: Settings): Promise<DaemonOptions> {
  const { flags, args } = invocation
  try {
    const options = serviceOptions(invocation, settings)
    await (await import('../daemon/check-options.ts')).checkOptions(options)
    return options
  } catch (error) {
    throw new SettingReader(flags, args, settings).attribute(error)
  }
}

async function runUninstall(invocation: Invocation): Promise<void> {
  const { context, args } = invocation
  assertNoOptions(invocation, '--uninstall')
  assertLocal(invocation, '--uninstall')
  assertRootWithSystemd('--uninstall')
  // A mistake in any other setting must not prevent the removal.
  const { SKEIN_DATA_DIR, SKEIN_SOCKET, SKEIN_LISTEN_ADDR } = parseSettings(
    (await readTextFile(SETTINGS_PATH)) ?? '',
  )
  const options = serviceOptions(invocation, { SKEIN_DATA_DIR, SKEIN_SOCKET, SKEIN_LISTEN_ADDR })
  if (args.flag('purge')) {
    await (await import('../setup/purge.ts')).assertDataDirectory(options.dataDirectory)
  }
  const { uninstall } = await import('../setup/install/uninstall.ts')
  await uninstall(
    { ...options, purge: args.flag('purge') ? () => purge(options) : undefined },
    (line) => context.console.write(`${line}\n`),
  )
}

/** Returns the options of the service, which has no flags and runs in the root directory. */
function serviceOptions({ flags, parse }: Invocation, settings: Partial<Settings>): DaemonOptions {
  const options = parse(new SettingReader(flags, new Arguments(new Map(), []), settings))
  return { ...options, dataDirectory: resolve('/', options.dataDirectory) }
}

/** Returns the options from the flags and the environment of this command. */
function ownOptions({ context, args, flags, parse }: Invocation): DaemonOptions {
  return new SettingReader(flags, args, context.environment).read(parse)
}

async function runPurge(invocation: Invocation): Promise<void> {
  const { environment, hostChoice = {} } = invocation.context
  const options = ownOptions(invocation)
  assertPurgeTarget(hostChoice, environment, options)
  await purge(options)
}

/**
 * Imports only the modules that purging needs (about a third of the daemon's code), because the
 * machine may be busy or slow.
 */
async function purge(options: DaemonOptions): Promise<void> {
  const { openLog } = await import('../setup/system/open-log.ts')
  const { purgeNode } = await import('../setup/purge.ts')
  const log = openLog(options)
  const components = { clock: systemClock, random: systemRandom, log, hooks: featureHooks('purge') }
  await withRequiredPrograms(options.dataDirectory, () => purgeNode(components, options))
}

async function runStopTasks(invocation: Invocation): Promise<void> {
  const selector = hostFlag(invocation.context.hostChoice ?? {})
  if (selector !== undefined) {
    throw usageError(`--stop-tasks cannot be used with ${selector}; run it on the node itself`)
  }
  const options = ownOptions(invocation)
  const { openLog } = await import('../setup/system/open-log.ts')
  const { stopTasks } = await import('../setup/stop-tasks.ts')
  const components = { clock: systemClock, random: systemRandom, log: openLog(options) }
  useNodePrograms(options.dataDirectory)
  try {
    await stopTasks(components, options.dataDirectory)
  } finally {
    // The wait for a task that cannot be killed must not hold up the shutdown.
    setTimeout(() => process.exit(), EXIT_TIMEOUT_MS).unref()
  }
}

async function printLauncher(invocation: Invocation): Promise<void> {
  assertNoOptions(invocation, '--print-launcher')
  const { LAUNCHER } = await import('../setup/trials/launcher.ts')
  invocation.context.console.write(LAUNCHER, 'verbatim')
}

/** Converts the given flags to variables. Paths become absolute. @throws CommandError */
function flagsAsSettings(flags: readonly Flag[], args: Arguments): Settings {
  const given = flags.filter(({ name }) => args.has(name))
  return Object.fromEntries(given.map((flag) => [variableName(flag.name), savedValue(flag, args)]))
}

function savedValue(flag: Flag, args: Arguments): string {
  const { name, kind } = flag
  const text = kind === 'list' ? args.list(name).join(',') : (args.text(name) ?? '')
  if (/\p{Cc}/u.test(text)) throw invalidFlag(name, text, 'must not contain control characters')
  return isPathFlag(flag) && text !== '' ? resolve(trimPath(text)) : text
}

/** The service takes nothing from the caller's environment, and is always on this machine. */
function assertLocal({ context, flags, args }: Invocation, action: string): void {
  const selector = hostFlag(context.hostChoice ?? {})
  if (selector !== undefined) {
    throw usageError(`${action} cannot be used with ${selector}; use "skein machine" instead`)
  }
  for (const { name } of flags) {
    const variable = variableName(name)
    if (args.has(name) || (context.environment[variable] ?? '') === '') continue
    context.console.writeError(
      `WARNING: ${action} ignores ${variable}; the service reads ${SETTINGS_PATH}\n`,
    )
  }
}

function assertNoOptions({ flags, args }: Invocation, action: string): void {
  const option = flags.find(({ name }) => args.has(name))
  if (option !== undefined) throw usageError(`${action} cannot be used with --${option.name}`)
}
