/** `skein swarm init`, `join`, `leave` and `ca` */
import { setInterval as every } from 'node:timers/promises'
import { printableLine } from '../../../base/printable.ts'
import type { Arguments } from '../../parser/arguments.ts'
import {
  CommandError,
  rejectFlags,
  type Command,
  type CommandContext,
  type Flag,
} from '../../parser/command.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { updateNode } from '../../../client/node-changes.ts'
import { SETTING_FLAGS, applySettingFlags } from './swarm-settings.ts'
import { unlockKeyText, fetchUnlockKey } from './swarm-lock.ts'
import { joinInstructions } from './join-token.ts'
import { printWarnings } from '../print-warnings.ts'
import { QuorumWatch, printQuorumWarning, quorumWarning } from '../node/quorum-warning.ts'

/** Interval between progress messages while joining. */
const PROGRESS_INTERVAL_MS = 5_000

const ADDRESS_FLAGS: readonly Flag[] = [
  {
    name: 'advertise-addr',
    kind: 'string',
    help: 'Advertised address (format: "<ip|interface>[:port]")',
  },
  {
    name: 'listen-addr',
    kind: 'string',
    value: 'node-addr',
    help: 'Listen address (format: "<ip|interface>[:port]"; default: the daemon\'s)',
  },
  {
    name: 'data-path-addr',
    kind: 'string',
    help: 'Must be the advertised address, which container traffic always uses',
  },
  {
    name: 'availability',
    kind: 'string',
    help: 'Availability of the node ("active", "pause", "drain") (default "active")',
  },
]

export const init: Command = {
  usage: '[OPTIONS]',
  short: 'Initialize a swarm',
  examples: [
    { help: 'Create a swarm on this machine', line: 'skein swarm init' },
    {
      help: 'Choose the interface on which other nodes reach it',
      line: 'skein swarm init --advertise-addr eth0',
    },
  ],
  minimum: 0,
  maximum: 0,
  flags: [
    ...ADDRESS_FLAGS,
    {
      name: 'autolock',
      kind: 'boolean',
      help: 'Enable manager autolocking (an unlock key is required to restart a manager)',
    },
    {
      name: 'default-addr-pool',
      kind: 'list',
      value: 'ipNetSlice',
      help: 'Default address pool for containers in CIDR format',
    },
    {
      name: 'default-addr-pool-mask-length',
      kind: 'uint',
      help: 'Prefix length of the subnet that each node gets from the pool (default 24)',
    },
    {
      name: 'force-new-cluster',
      kind: 'boolean',
      help: 'Force create a new cluster from current state',
    },
    {
      name: 'data-path-port',
      kind: 'uint',
      help: 'UDP port for container traffic between nodes (1024 - 49151, default 4789)',
    },
    ...SETTING_FLAGS,
  ],
  async run(context, args) {
    const { client, console } = context
    const isForced = args.flag('force-new-cluster')
    if (isForced && !args.flag('autolock'))
      rejectFlags(args, ['autolock'], 'cannot be turned off by --force-new-cluster')
    const nodeId = await client.call('POST', '/swarm/init', {
      body: {
        ...addressFields(args),
        AutoLockManagers: args.flag('autolock'),
        ForceNewCluster: isForced,
        DefaultAddrPool: args.list('default-addr-pool'),
        SubnetSize: args.number('default-addr-pool-mask-length', 'uint') ?? 0,
        DataPathPort: args.number('data-path-port', 'uint') ?? 0,
        Spec: applySettingFlags(args, {}),
      },
    })
    const api = new SwarmApi(client)
    const [swarm, node] = await Promise.all([api.swarm(), api.node(String(nodeId))])
    // A forced cluster ignores "active" from this client, whose older releases send it by default.
    if (
      args.text('availability')?.toLowerCase() === 'active' &&
      node.Spec.Availability !== 'active'
    )
      await updateNode(api, node.ID, { availability: 'active' })
    const address = node.ManagerStatus?.Addr ?? node.Status.Addr
    console.write(
      `Swarm initialized: current node (${node.ID}) is now a manager.\n\n` +
        joinInstructions('worker', swarm.JoinTokens.Worker, address) +
        "To add a manager to this swarm, run 'skein swarm join-token manager' " +
        'and follow the instructions.\n\n',
    )
    if (isForced) printQuorumWarning(context, quorumWarning([node]))
    if (!args.flag('autolock')) return 0
    const key = await fetchUnlockKey(context)
    // Daemons up to 0.4.0 ignore autolock when they force a new cluster.
    if (key === '')
      throw new CommandError('autolock is still off; run: skein swarm update --autolock')
    console.write(unlockKeyText(key))
    return 0
  },
}

export const join: Command = {
  usage: '[OPTIONS] [HOST:PORT]',
  short: 'Join a swarm as a node and/or manager',
  minimum: 0,
  maximum: 1,
  flags: [
    ...ADDRESS_FLAGS,
    {
      name: 'token',
      kind: 'string',
      help:
        'Token for entry into the swarm. Without HOST:PORT, a manager on the local network is ' +
        'discovered automatically',
    },
  ],
  async run(context, args) {
    const { client, console } = context
    const token = args.text('token') ?? ''
    if (token === '') throw new CommandError('a join token is required: --token SWMTKN-1-…')
    const joinRequest = client.call('POST', '/swarm/join', {
      body: { ...addressFields(args), RemoteAddrs: args.positionals, JoinToken: token },
    })
    await awaitWithProgress(context, joinRequest)
    printWarnings(context, (await joinRequest) ?? {})
    const { Swarm: swarm } = await new SwarmApi(client).info()
    const role = swarm.ControlAvailable ? 'manager' : 'worker'
    console.write(`This node joined a swarm as a ${role}.\n`)
    if (swarm.ControlAvailable) {
      // This node may not have connected to the other managers yet, so it relies on the leader.
      const nodes = await new SwarmApi(client).nodes()
      const warning = quorumWarning(nodes, ({ Status }) => Status.State !== 'down')
      printQuorumWarning(context, warning)
    }
    return 0
  },
}

/**
 * Waits for a join and reports its progress periodically, because joining over a low-bandwidth link
 * can take a long time.
 */
async function awaitWithProgress(
  { client, console }: CommandContext,
  joinRequest: Promise<unknown>,
): Promise<void> {
  const finished = new AbortController()
  const reportProgress = async (): Promise<void> => {
    for await (const _ of every(PROGRESS_INTERVAL_MS, undefined, { signal: finished.signal })) {
      const { Swarm: swarm } = await new SwarmApi(client).info()
      if (!finished.signal.aborted && swarm.Error !== '')
        console.writeError(`${printableLine(swarm.Error)}\n`)
    }
  }
  // Errors while polling are ignored, because the join request reports any real failure.
  const reporting = reportProgress().catch(() => undefined)
  try {
    await joinRequest
  } finally {
    finished.abort()
    await reporting
  }
}

export const leave: Command = {
  usage: '[OPTIONS]',
  short: 'Leave the swarm',
  minimum: 0,
  maximum: 0,
  flags: [
    {
      name: 'force',
      short: 'f',
      kind: 'boolean',
      help: 'Force this node to leave the swarm, ignoring warnings',
    },
  ],
  async run(context, args) {
    const { client, console } = context
    const quorum = await QuorumWatch.start(context)
    const query = args.flag('force') ? { force: '1' } : {}
    await client.call('POST', '/swarm/leave', { query })
    console.write('Node left the swarm.\n')
    await quorum.update()
    quorum.report()
    return 0
  },
}

export const ca: Command = {
  usage: '[OPTIONS]',
  short: "Display and rotate the swarm's root key",
  minimum: 0,
  maximum: 0,
  flags: [
    {
      name: 'rotate',
      kind: 'boolean',
      help: 'Rotate the root key, all certificates and the join tokens',
    },
    { name: 'detach', short: 'd', kind: 'boolean', help: 'Ignored, for Docker compatibility' },
    {
      name: 'quiet',
      short: 'q',
      kind: 'boolean',
      help: 'Suppress output when rotating',
      needs: ['rotate'],
    },
  ],
  async run({ client, console }, args) {
    const api = new SwarmApi(client)
    if (args.flag('rotate')) {
      const { Spec: spec, Version: version } = await api.swarm()
      const ForceRotate = (spec.CAConfig?.ForceRotate ?? 0) + 1
      await client.call('POST', '/swarm/update', {
        query: { version: String(version.Index) },
        body: { ...spec, CAConfig: { ...spec.CAConfig, ForceRotate } },
      })
      if (args.flag('quiet')) return 0
    }
    console.write((await api.swarm()).TLSInfo.TrustRoot ?? '')
    return 0
  },
}

function addressFields(args: Arguments): object {
  return {
    ListenAddr: args.text('listen-addr') ?? '',
    AdvertiseAddr: args.text('advertise-addr') ?? '',
    DataPathAddr: args.text('data-path-addr') ?? '',
    Availability: args.text('availability') ?? '',
  }
}
