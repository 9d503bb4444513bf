/** Command groups for a node's resources and for the CLI's own settings. */
import type { Group } from '../parser/entry.ts'

export const image: Group = {
  short: 'Manage images',
  entries: {
    history: {
      short: 'Show the history of an image',
      load: async () => (await import('../commands/image/image-inspect.ts')).history,
    },
    import: {
      short: 'Import the contents from a tarball to create a filesystem image',
      load: async () => (await import('../commands/image/image-import.ts')).importImage,
    },
    inspect: {
      short: 'Display detailed information on one or more images',
      load: async () => (await import('../commands/image/image-inspect.ts')).inspect,
    },
    load: {
      short: 'Load an image from a tar archive or STDIN',
      load: async () => (await import('../commands/image/image.ts')).load,
    },
    ls: {
      short: 'List images',
      aliases: ['list'],
      load: async () => (await import('../commands/image/image.ts')).list,
    },
    plan: {
      short: 'Show how much of an image each node would download, and from where',
      load: async () => (await import('../commands/image/image-plan.ts')).plan,
    },
    prefetch: {
      short: 'Download an image to nodes before a service needs it',
      load: async () => (await import('../commands/image/image-prefetch.ts')).prefetch,
    },
    prune: {
      short: 'Remove unused images',
      load: async () => (await import('../commands/image/image.ts')).prune,
    },
    pull: {
      short: 'Download an image from a registry',
      load: async () => (await import('../commands/image/image-transfer.ts')).pull,
    },
    push: {
      short: 'Upload an image to a registry',
      load: async () => (await import('../commands/image/image-transfer.ts')).push,
    },
    rm: {
      short: 'Remove one or more images',
      aliases: ['remove'],
      load: async () => (await import('../commands/image/image.ts')).remove,
    },
    save: {
      short: 'Save one or more images to a tar archive (streamed to STDOUT by default)',
      load: async () => (await import('../commands/image/image-save.ts')).save,
    },
    tag: {
      short: 'Create a tag TARGET_IMAGE that refers to SOURCE_IMAGE',
      load: async () => (await import('../commands/image/image-inspect.ts')).tag,
    },
  },
}

export const network: Group = {
  short: 'Manage networks',
  entries: {
    create: {
      short: 'Create a network',
      load: async () => (await import('../commands/network.ts')).create,
    },
    inspect: {
      short: 'Display detailed information on one or more networks',
      load: async () => (await import('../commands/network.ts')).inspect,
    },
    ls: {
      short: 'List networks',
      aliases: ['list'],
      load: async () => (await import('../commands/network.ts')).list,
    },
    prune: {
      short: 'Remove all networks that are not used by a service',
      load: async () => (await import('../commands/network.ts')).prune,
    },
    rm: {
      short: 'Remove one or more networks',
      aliases: ['remove'],
      load: async () => (await import('../commands/network.ts')).remove,
    },
  },
}

export const volume: Group = {
  short: 'Manage volumes',
  entries: {
    backup: {
      short: 'Back up a volume to a tar archive',
      load: async () => (await import('../commands/volume-backup.ts')).backup,
    },
    create: {
      short: 'Create a volume on this node',
      load: async () => (await import('../commands/volume.ts')).create,
    },
    inspect: {
      short: 'Display detailed information on one or more volumes',
      load: async () => (await import('../commands/volume.ts')).inspect,
    },
    ls: {
      short: 'List volumes on this node or on all nodes',
      aliases: ['list'],
      load: async () => (await import('../commands/volume.ts')).list,
    },
    prune: {
      short: 'Remove unused volumes on this node',
      load: async () => (await import('../commands/volume.ts')).prune,
    },
    rm: {
      short: 'Remove one or more volumes and their contents',
      aliases: ['remove'],
      load: async () => (await import('../commands/volume.ts')).remove,
    },
  },
}

export const registry: Group = {
  short: "Manage this node's built-in registry",
  entries: {
    password: {
      short: 'Print the password for pushing images to this node',
      load: async () => (await import('../commands/image/registry.ts')).password,
    },
  },
}

export const context: Group = {
  short: 'Manage contexts',
  entries: {
    create: {
      short: 'Create a context',
      load: async () => (await import('../commands/system/context.ts')).create,
    },
    inspect: {
      short: 'Display detailed information on one or more contexts',
      load: async () => (await import('../commands/system/context.ts')).inspect,
    },
    ls: {
      short: 'List contexts',
      aliases: ['list'],
      load: async () => (await import('../commands/system/context.ts')).list,
    },
    rm: {
      short: 'Remove one or more contexts',
      aliases: ['remove'],
      load: async () => (await import('../commands/system/context.ts')).remove,
    },
    show: {
      short: 'Print the name of the current context',
      load: async () => (await import('../commands/system/context.ts')).show,
    },
    update: {
      short: 'Update a context',
      load: async () => (await import('../commands/system/context.ts')).update,
    },
    use: {
      short: 'Set the current context',
      load: async () => (await import('../commands/system/context.ts')).use,
    },
  },
}

export const system: Group = {
  short: 'Manage Skein',
  entries: {
    df: {
      short: 'Show the disk usage of this node or of all nodes',
      load: async () => (await import('../commands/system/disk-usage.ts')).diskUsage,
    },
    'dial-stdio': {
      short: "Proxy standard input and output to the daemon's API",
      load: async () => (await import('../commands/system/dial.ts')).dialStdio,
    },
    events: {
      short: 'Stream events from the swarm and this node',
      load: async () => (await import('../commands/system/events.ts')).events,
    },
    info: {
      short: 'Display system-wide information',
      load: async () => (await import('../commands/system/info.ts')).info,
    },
    prune: {
      short: 'Remove unused data on all nodes, or on this one if it is not a manager',
      load: async () => (await import('../commands/system/prune.ts')).prune,
    },
  },
}
