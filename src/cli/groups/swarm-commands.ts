/** Command groups for swarm-wide objects. */
import type { Group } from '../parser/entry.ts'

export const swarm: Group = {
  short: 'Manage Swarm',
  entries: {
    ca: {
      short: "Display and rotate the swarm's root key",
      load: async () => (await import('../commands/swarm/swarm.ts')).ca,
    },
    init: {
      short: 'Initialize a swarm',
      load: async () => (await import('../commands/swarm/swarm.ts')).init,
    },
    join: {
      short: 'Join a swarm as a node and/or manager',
      load: async () => (await import('../commands/swarm/swarm.ts')).join,
    },
    'join-token': {
      short: 'Manage join tokens',
      load: async () => (await import('../commands/swarm/join-token.ts')).joinToken,
    },
    leave: {
      short: 'Leave the swarm',
      load: async () => (await import('../commands/swarm/swarm.ts')).leave,
    },
    unlock: {
      short: 'Unlock this manager after a restart',
      load: async () => (await import('../commands/swarm/swarm-lock.ts')).unlock,
    },
    'unlock-key': {
      short: 'Display or rotate the manager unlock key',
      load: async () => (await import('../commands/swarm/swarm-lock.ts')).unlockKey,
    },
    update: {
      short: 'Update the swarm',
      load: async () => (await import('../commands/swarm/swarm-lock.ts')).update,
    },
  },
}

export const node: Group = {
  short: 'Manage Swarm nodes',
  entries: {
    demote: {
      short: 'Demote one or more nodes from manager in the swarm',
      load: async () => (await import('../commands/node/node-change.ts')).demote,
    },
    inspect: {
      short: 'Display detailed information on one or more nodes',
      load: async () => (await import('../commands/node/node-list.ts')).inspect,
    },
    ls: {
      short: 'List nodes in the swarm',
      aliases: ['list'],
      load: async () => (await import('../commands/node/node-list.ts')).list,
    },
    promote: {
      short: 'Promote one or more nodes to manager in the swarm',
      load: async () => (await import('../commands/node/node-change.ts')).promote,
    },
    ps: {
      short: 'List tasks running on one or more nodes, defaults to current node',
      load: async () => (await import('../commands/service/tasks.ts')).nodeTasks,
    },
    reach: {
      short: 'Tell this node the address of another node',
      load: async () => (await import('../commands/node/node-change.ts')).reach,
    },
    revoke: {
      short: 'Remove stolen or decommissioned nodes, and rotate keys and join tokens',
      load: async () => (await import('../commands/node/node-change.ts')).revoke,
    },
    rm: {
      short: 'Remove one or more nodes from the swarm',
      aliases: ['remove'],
      load: async () => (await import('../commands/node/node-change.ts')).remove,
    },
    update: {
      short: 'Update a node',
      load: async () => (await import('../commands/node/node-change.ts')).update,
    },
  },
}

export const service: Group = {
  short: 'Manage Swarm services',
  entries: {
    create: {
      short: 'Create a new service',
      load: async () => (await import('../commands/service/service-create.ts')).create,
    },
    inspect: {
      short: 'Display detailed information on one or more services',
      load: async () => (await import('../commands/service/service-inspect.ts')).inspect,
    },
    logs: {
      short: 'Fetch the logs of a service or task',
      load: async () => (await import('../commands/service/service-logs.ts')).logs,
    },
    ls: {
      short: 'List services',
      aliases: ['list'],
      load: async () => (await import('../commands/service/service-list.ts')).list,
    },
    promote: {
      short: 'Continue an update beyond its canaries',
      load: async () => (await import('../commands/service/service-promote.ts')).promote,
    },
    ps: {
      short: 'List the tasks of one or more services',
      load: async () => (await import('../commands/service/tasks.ts')).serviceTasks,
    },
    rebalance: {
      short: 'Move replicas to spread them evenly across the nodes',
      load: async () => (await import('../commands/service/service-rebalance.ts')).rebalance,
    },
    rm: {
      short: 'Remove one or more services',
      aliases: ['remove'],
      load: async () => (await import('../commands/service/service-change.ts')).remove,
    },
    rollback: {
      short: "Revert changes to a service's configuration",
      load: async () => (await import('../commands/service/service-update.ts')).rollback,
    },
    scale: {
      short: 'Scale one or multiple replicated services',
      load: async () => (await import('../commands/service/service-change.ts')).scale,
    },
    update: {
      short: 'Update a service',
      load: async () => (await import('../commands/service/service-update.ts')).update,
    },
  },
}

export const stack: Group = {
  short: 'Manage Swarm stacks',
  entries: {
    attach: {
      short: "Follow a stack's last deployment to its end",
      load: async () => (await import('../commands/stack-deployments.ts')).attach,
    },
    cancel: {
      short: 'Stop an unfinished deployment of a stack',
      load: async () => (await import('../commands/stack-deployments.ts')).cancel,
    },
    config: {
      short: 'Output the final stack file, after merging and interpolation',
      load: async () => (await import('../commands/stack.ts')).config,
    },
    deploy: {
      short: 'Deploy a new stack or update an existing stack',
      aliases: ['up'],
      load: async () => (await import('../commands/stack.ts')).deploy,
    },
    history: {
      short: 'List the last deployments of a stack',
      load: async () => (await import('../commands/stack-deployments.ts')).history,
    },
    logs: {
      short: "Fetch the logs of a stack's services, merged by time",
      load: async () => (await import('../commands/service/service-logs.ts')).stackLogs,
    },
    ls: {
      short: 'List stacks',
      aliases: ['list'],
      load: async () => (await import('../commands/stack.ts')).list,
    },
    ps: {
      short: 'List the tasks in the stack',
      load: async () => (await import('../commands/stack.ts')).tasks,
    },
    rm: {
      short: 'Remove one or more stacks',
      aliases: ['remove', 'down'],
      load: async () => (await import('../commands/stack.ts')).remove,
    },
    rollback: {
      short: 'Return a stack to its version before the last deployment',
      load: async () => (await import('../commands/stack-deployments.ts')).rollback,
    },
    services: {
      short: 'List the services in the stack',
      load: async () => (await import('../commands/stack.ts')).services,
    },
  },
}

/** Builds the command group for secrets or for configs, which have the same commands. */
export function secretOrConfigGroup(kind: 'secret' | 'config'): Group {
  const load = (command: 'create' | 'inspect' | 'list' | 'remove') => async () =>
    (await import('../commands/secret.ts'))[kind][command]
  return {
    short: `Manage Swarm ${kind}s`,
    entries: {
      create: { short: `Create a ${kind} from a file or STDIN`, load: load('create') },
      inspect: {
        short: `Display detailed information on one or more ${kind}s`,
        load: load('inspect'),
      },
      ls: { short: `List ${kind}s`, aliases: ['list'], load: load('list') },
      rm: { short: `Remove one or more ${kind}s`, aliases: ['remove'], load: load('remove') },
      rotate: {
        short: `Replace the content of a ${kind} and update the services that use it`,
        load: async () => (await import('../commands/secret-rotate.ts')).rotateCommand(kind),
      },
    },
  }
}
