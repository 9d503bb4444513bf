import type { Group } from '../parser/entry.ts'

export const machine: Group = {
  short: 'Install, upgrade and remove Skein on machines over SSH',
  entries: {
    add: {
      short: 'Install Skein on machines and join them to the swarm',
      load: async () => (await import('../commands/machine/add.ts')).add,
    },
    init: {
      short: 'Install Skein on a machine and create a swarm there',
      load: async () => (await import('../commands/machine/init.ts')).init,
    },
    ls: {
      short: "List the swarm's nodes with their SSH addresses",
      aliases: ['list'],
      load: async () => (await import('../commands/machine/list.ts')).list,
    },
    rm: {
      short: 'Drain a node, remove it from the swarm and uninstall Skein',
      aliases: ['remove'],
      load: async () => (await import('../commands/machine/remove.ts')).remove,
    },
    upgrade: {
      short: 'Upgrade Skein on machines, one at a time',
      load: async () => (await import('../commands/machine/upgrade.ts')).upgrade,
    },
  },
}
