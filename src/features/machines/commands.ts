/**
 * Installs, upgrades and removes Skein over SSH, with no code in the daemon. The paths, settings
 * and systemd unit come from `setup/install/`, as they do for `skein daemon --install`.
 */
import type { CliFeature } from '../../cli/feature.ts'

export const machines: CliFeature = {
  groups: {
    machine: {
      short: 'Install, upgrade and remove Skein on machines over SSH',
      entries: {
        add: {
          short: 'Install Skein on machines and join them to the swarm',
          load: async () => (await import('./cli/add.ts')).add,
        },
        init: {
          short: 'Install Skein on a machine and create a swarm there',
          load: async () => (await import('./cli/init.ts')).init,
        },
        ls: {
          short: "List the swarm's nodes with their SSH addresses",
          aliases: ['list'],
          load: async () => (await import('./cli/list.ts')).list,
        },
        rm: {
          short: 'Drain a node, remove it from the swarm and uninstall Skein',
          aliases: ['remove'],
          load: async () => (await import('./cli/remove.ts')).remove,
        },
        upgrade: {
          short: 'Upgrade Skein on machines, one at a time',
          load: async () => (await import('./cli/upgrade.ts')).upgrade,
        },
      },
    },
  },
}
