/** Groups of commands for what a node has, and for the client itself. */
import type { Group } from '../parser/entry.ts'

export const image: Group = {
  short: 'Manage images',
  entries: {
    history: {
      short: 'Show how an image was made',
      load: async () => (await import('../commands/image/image-inspect.ts')).history,
    },
    import: {
      short: 'Make an image of the files in a tar archive',
      load: async () => (await import('../commands/image/image-import.ts')).importFiles,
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
      short: 'Show what nodes would fetch of an image, and over which links',
      load: async () => (await import('../commands/image/image-plan.ts')).plan,
    },
    prefetch: {
      short: 'Bring an image to nodes before a service needs it',
      load: async () => (await import('../commands/image/image-prefetch.ts')).prefetch,
    },
    prune: {
      short: 'Remove images that nothing needs',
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
      short: 'Give an image another name',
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
      short: 'Remove all networks that no service uses',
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
  short: 'Manage volumes of this node',
  entries: {
    backup: {
      short: 'Save the files of a volume to a tar archive',
      load: async () => (await import('../commands/volume-files.ts')).backup,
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
      short: 'List the volumes of this node',
      aliases: ['list'],
      load: async () => (await import('../commands/volume.ts')).list,
    },
    prune: {
      short: 'Remove volumes that no container uses',
      load: async () => (await import('../commands/volume.ts')).prune,
    },
    restore: {
      short: 'Replace all files of a volume with those of a tar archive',
      load: async () => (await import('../commands/volume-files.ts')).restore,
    },
    rm: {
      short: 'Remove one or more volumes with all that is in them',
      aliases: ['remove'],
      load: async () => (await import('../commands/volume.ts')).remove,
    },
  },
}

export const registry: Group = {
  short: 'Use this node as a registry',
  entries: {
    password: {
      short: 'Print the password with which a user pushes images to this node',
      load: async () => (await import('../commands/image/registry.ts')).password,
    },
  },
}

export const context: Group = {
  short: 'Manage names for the daemons of other machines',
  entries: {
    create: {
      short: 'Give the daemon of a machine a name',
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
      short: 'Print the name of the context in use',
      load: async () => (await import('../commands/system/context.ts')).show,
    },
    use: {
      short: 'Speak to the daemon of this context from now on',
      load: async () => (await import('../commands/system/context.ts')).use,
    },
  },
}

export const system: Group = {
  short: 'Manage Skein',
  entries: {
    'dial-stdio': {
      short: "Connect standard input and output to the daemon's API, as -H ssh://HOST does",
      load: async () => (await import('../commands/system/dial.ts')).dialStdio,
    },
    info: {
      short: 'Display system-wide information',
      load: async () => (await import('../commands/system/info.ts')).info,
    },
  },
}
