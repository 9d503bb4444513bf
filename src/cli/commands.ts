/** The tree of commands: what exists, and from where it is loaded when it is run. */
import type { Entry, Group } from './parser/entry.ts'
import { context, image, network, registry, system, volume } from './groups/node-commands.ts'
import { files, node, service, stack, swarm } from './groups/swarm-commands.ts'

/** Commands under a word. */
export const GROUPS: Readonly<Record<string, Group>> = {
  config: files('config'),
  context,
  image,
  network,
  node,
  registry,
  secret: files('secret'),
  service,
  stack,
  swarm,
  system,
  volume,
}

/** Commands that are one word. */
export const COMMANDS: Readonly<Record<string, Entry>> = {
  __complete: {
    short: 'Complete a command line',
    isHidden: true,
    load: async () => (await import('./commands/system/completion.ts')).complete,
  },
  attach: {
    short: 'Attach to the program of a container, on any node',
    load: async () => (await import('./commands/container/attach.ts')).attach,
  },
  audit: {
    short: 'Show who changed what',
    load: async () => (await import('./commands/swarm/audit.ts')).audit,
  },
  completion: {
    short: 'Make a shell complete commands, flags and names',
    load: async () => (await import('./commands/system/completion.ts')).completion,
  },
  daemon: {
    short: 'Run a node',
    load: async () => (await import('./daemon.ts')).daemon,
  },
  doctor: {
    short: 'Examine this host',
    load: async () => (await import('./commands/system/doctor.ts')).doctor,
  },
  exec: {
    short: 'Run a program beside that of a container, on any node',
    load: async () => (await import('./commands/container/exec.ts')).exec,
  },
  images: {
    short: 'List images',
    load: async () => (await import('./commands/image/image.ts')).list,
  },
  import: {
    short: 'Make an image of the files in a tar archive',
    load: async () => (await import('./commands/image/image-import.ts')).importFiles,
  },
  info: {
    short: 'Display system-wide information',
    load: async () => (await import('./commands/system/info.ts')).info,
  },
  load: {
    short: 'Load an image from a tar archive or STDIN',
    load: async () => (await import('./commands/image/image.ts')).load,
  },
  logs: {
    short: 'Fetch the logs of a service, task or container',
    load: async () => (await import('./commands/service/service-logs.ts')).anyLogs,
  },
  ps: {
    short: 'List what runs in the swarm, and what should run and why it does not',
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
  rmi: {
    short: 'Remove one or more images',
    load: async () => (await import('./commands/image/image.ts')).remove,
  },
  save: {
    short: 'Save one or more images to a tar archive (streamed to STDOUT by default)',
    load: async () => (await import('./commands/image/image-save.ts')).save,
  },
  status: {
    short: 'Show how the swarm is, what it lacks and why, and what to do',
    load: async () => (await import('./commands/system/status.ts')).status,
  },
  version: {
    short: 'Show the Skein version information',
    load: async () => (await import('./commands/system/version.ts')).version,
  },
}
