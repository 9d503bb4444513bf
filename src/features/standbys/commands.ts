import type { CliFeature } from '../../cli/feature.ts'

export const standbys: CliFeature = {
  groups: {
    task: {
      short: "Control this node's tasks, with or without a leader",
      entries: {
        hold: {
          short: 'Stop a task on this node until it is released',
          load: async () => (await import('./cli/task.ts')).hold,
        },
        release: {
          short: 'Let a held task run again',
          load: async () => (await import('./cli/task.ts')).release,
        },
        'take-over': {
          short: 'Make the standby on this node take over',
          load: async () => (await import('./cli/task.ts')).takeOver,
        },
      },
    },
  },
}
