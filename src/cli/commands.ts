/** The command tree. Each entry loads its module only when the command is run. */
import { assert } from '../base/assert.ts'
import type { CliFeature } from './feature.ts'
import * as features from './features.ts'
import { findEntry, type Entry, type Group } from './parser/entry.ts'
import { context, image, network, registry, system, volume } from './groups/node-commands.ts'
import { secretOrConfigGroup, node, service, stack, swarm } from './groups/swarm-commands.ts'

const CORE_GROUPS: Readonly<Record<string, Group>> = {
  config: secretOrConfigGroup('config'),
  context,
  image,
  network,
  node,
  registry,
  secret: secretOrConfigGroup('secret'),
  service,
  stack,
  swarm,
  system,
  volume,
}

const CORE_COMMANDS: Readonly<Record<string, Entry>> = {
  __complete: {
    short: 'Complete a command line',
    isHidden: true,
    load: async () => (await import('./commands/system/completion.ts')).complete,
  },
  attach: {
    short: 'Attach to a running container on any node',
    load: async () => (await import('./commands/container/attach.ts')).attach,
  },
  audit: {
    short: 'Show the audit log of changes to the swarm',
    load: async () => (await import('./commands/swarm/audit.ts')).audit,
  },
  completion: {
    short: 'Generate a shell completion script',
    load: async () => (await import('./commands/system/completion.ts')).completion,
  },
  cp: {
    short: 'Copy files between a container and this machine',
    load: async () => (await import('./commands/container/copy.ts')).copy,
  },
  daemon: {
    short: 'Run the Skein daemon',
    load: async () => (await import('./daemon.ts')).daemon,
  },
  deploy: {
    short: 'Build and deploy a Compose project',
    load: async () => (await import('./commands/deploy.ts')).deploy,
  },
  doctor: {
    short: 'Check this host for problems',
    load: async () => (await import('./commands/system/doctor.ts')).doctor,
  },
  events: {
    short: 'Stream events from the swarm and this node',
    load: async () => (await import('./commands/system/events.ts')).events,
  },
  exec: {
    short: 'Execute a command in a running container on any node',
    load: async () => (await import('./commands/container/exec.ts')).exec,
  },
  explain: {
    short: 'Explain where a task runs, why it is waiting, and what would help',
    load: async () => (await import('./commands/service/explain.ts')).explain,
  },
  images: {
    short: 'List images',
    load: async () => (await import('./commands/image/image.ts')).list,
  },
  import: {
    short: 'Import the contents from a tarball to create a filesystem image',
    load: async () => (await import('./commands/image/image-import.ts')).importImage,
  },
  info: {
    short: 'Display system-wide information',
    load: async () => (await import('./commands/system/info.ts')).info,
  },
  inspect: {
    short: 'Display detailed information on containers or other objects',
    load: async () => (await import('./commands/system/inspect-any.ts')).inspect,
  },
  kill: {
    short: 'Kill one or more running containers',
    load: async () => (await import('./commands/container/lifecycle.ts')).kill,
  },
  load: {
    short: 'Load an image from a tar archive or STDIN',
    load: async () => (await import('./commands/image/image.ts')).load,
  },
  login: {
    short: 'Log in to a registry',
    load: async () => (await import('./commands/system/login.ts')).login,
  },
  logout: {
    short: 'Log out from a registry',
    load: async () => (await import('./commands/system/login.ts')).logout,
  },
  logs: {
    short: 'Fetch the logs of a service, task or container',
    load: async () => (await import('./commands/service/service-logs.ts')).topLevelLogs,
  },
  ps: {
    short: 'List containers across the swarm, and tasks that cannot start',
    load: async () => (await import('./commands/container/ps.ts')).ps,
  },
  pull: {
    short: 'Download an image from a registry',
    load: async () => (await import('./commands/image/image-transfer.ts')).pull,
  },
  push: {
    short: 'Upload an image to a registry',
    load: async () => (await import('./commands/image/image-transfer.ts')).push,
  },
  restart: {
    short: 'Restart one or more containers',
    load: async () => (await import('./commands/container/lifecycle.ts')).restart,
  },
  rm: {
    short: 'Remove one or more containers',
    load: async () => (await import('./commands/container/lifecycle.ts')).remove,
  },
  rmi: {
    short: 'Remove one or more images',
    load: async () => (await import('./commands/image/image.ts')).remove,
  },
  run: {
    short: 'Create and run a container on this node',
    load: async () => (await import('./commands/container/run.ts')).run,
  },
  save: {
    short: 'Save one or more images to a tar archive (streamed to STDOUT by default)',
    load: async () => (await import('./commands/image/image-save.ts')).save,
  },
  start: {
    short: 'Start one or more stopped containers',
    load: async () => (await import('./commands/container/lifecycle.ts')).start,
  },
  stats: {
    short: 'Show CPU, memory, network and disk usage across the swarm',
    load: async () => (await import('./commands/stats/stats.ts')).stats,
  },
  status: {
    short: 'Show the health of the swarm, with suggested fixes for any problems',
    load: async () => (await import('./commands/system/status.ts')).status,
  },
  stop: {
    short: 'Stop one or more running containers',
    load: async () => (await import('./commands/container/lifecycle.ts')).stop,
  },
  tag: {
    short: 'Create a tag TARGET_IMAGE that refers to SOURCE_IMAGE',
    load: async () => (await import('./commands/image/image-inspect.ts')).tag,
  },
  version: {
    short: 'Show the Skein version information',
    load: async () => (await import('./commands/system/version.ts')).version,
  },
  wait: {
    short: 'Wait for one or more containers to exit, and print their exit codes',
    load: async () => (await import('./commands/container/lifecycle.ts')).wait,
  },
}

const FEATURES: readonly CliFeature[] = Object.values(features)

/** Top-level commands, such as `skein ps`. */
export const COMMANDS = withFeatures(CORE_COMMANDS, ({ commands }) => commands)

/** Command groups, such as `skein service`. A command uses the entries of only one. */
export const GROUPS: Readonly<Record<string, Group>> = Object.fromEntries(
  Object.entries(withFeatures(CORE_GROUPS, ({ groups }) => groups)).map(([name, group]) => [
    name,
    {
      short: group.short,
      get entries() {
        return withFeatures(group.entries, ({ subcommands }) => subcommands?.[name])
      },
    },
  ]),
)

/** Returns a hook of every feature that has it. */
export function featureHooks<Name extends keyof CliFeature>(
  name: Name,
): NonNullable<CliFeature[Name]>[] {
  return FEATURES.flatMap(({ [name]: hook }) => (hook === undefined ? [] : [hook]))
}

/** Adds the features' entries to `core`, in alphabetical order. */
function withFeatures<T>(
  core: Readonly<Record<string, T>>,
  select: (feature: CliFeature) => Readonly<Record<string, T>> | undefined,
): Readonly<Record<string, T>> {
  const added = FEATURES.flatMap((feature) => Object.entries(select(feature) ?? {}))
  if (added.length === 0) return core
  const all = [...Object.entries(core), ...added].toSorted(([a], [b]) => (a < b ? -1 : 1))
  const duplicate = all.find(([name], index) => name === all[index + 1]?.[0])
  assert(duplicate === undefined, `two commands are named ${duplicate?.[0]}`)
  return Object.fromEntries(all)
}

/** Returns a group, or the subcommands of a top-level command as a group. */
export function groupNamed(name: string): Group | undefined {
  if (Object.hasOwn(GROUPS, name)) return GROUPS[name]
  const { short = '', subcommands } = findEntry(COMMANDS, name) ?? {}
  return subcommands === undefined ? undefined : { short, entries: subcommands }
}
