/** `skein machine add` */
import { lookalikeWarnings } from '../../../base/suggestions.ts'
import { Semaphore } from '../../../base/semaphore.ts'
import { nameList, shellWord } from '../../../base/wording.ts'
import { ApiError } from '../../../client/connection.ts'
import { setNodeRole } from '../../../client/node-changes.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { DAEMON_FLAGS, requestedDaemonFlags } from '../daemon-settings.ts'
import { destinationText, parseDestination } from '../destination.ts'
import { RELEASE_FLAG, openExecutables } from '../executables.ts'
import { rememberMachine } from '../known-machines.ts'
import { Machine } from '../machine.ts'
import { enterSwarm, warnIfAddressIgnored } from '../membership.ts'
import { isReachableManager, nodeName, readInventory } from '../nodes.ts'
import { Progress } from '../progress.ts'
import { INSTALL_BUILDER_FLAG } from '../packages.ts'
import { provision, reportDoctor, type Provisioning, type RunningState } from '../provision.ts'
import { exitOnInterrupt, waitUntilClear } from '../waiting.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { CommandError, invalidFlag, usageError } from '../../../cli/parser/command.ts'
import type { Command, CommandContext } from '../../../cli/parser/command.ts'
import { createSingleUseToken, fetchLabelledToken } from '../../../cli/commands/swarm/join-token.ts'
import type { InfoJson } from '../../../api/system/info-json.ts'
import { printQuorumWarning, quorumWarning } from '../../../cli/commands/node/quorum-warning.ts'

/** How many machines are set up concurrently. They share the uplink of the user's computer. */
const CONCURRENCY = 4

/** Ctrl-C ends the whole process, so no wait has to be aborted. */
const NEVER = new AbortController().signal

interface Addition extends Provisioning {
  readonly context: CommandContext
  readonly manager: SwarmApi
  readonly role: 'manager' | 'worker'
  readonly advertiseAddress: string | undefined
  /** The labelled token to join with. Without one, each machine gets a single-use token. */
  readonly token: string | undefined
  /** Machines join one at a time, because each manager changes the quorum. */
  readonly joins: Semaphore
}

export const add: Command = {
  usage: '[OPTIONS] [USER@]HOST[:PORT] [[USER@]HOST[:PORT]...]',
  short: "Install Skein on machines over SSH, and join them to the current context's swarm",
  isLongLived: true,
  examples: [
    {
      help: 'Add two managers, so that the swarm survives the loss of one',
      line: 'skein machine add --manager root@192.0.2.11 root@192.0.2.12',
    },
    {
      help: 'Add a worker whose SSH server is on another port',
      line: 'skein machine add pi@192.0.2.13:2222',
    },
  ],
  minimum: 1,
  flags: [
    { name: 'manager', kind: 'boolean', help: 'Add the machines as managers instead of workers' },
    {
      name: 'join-token',
      kind: 'string',
      value: 'name',
      help: 'Join with this labelled token, which gives the nodes its labels',
    },
    ...DAEMON_FLAGS,
    INSTALL_BUILDER_FLAG,
    RELEASE_FLAG,
  ],
  async run(context, args) {
    const hosts = [...new Set(args.positionals.map(parseDestination))]
    if (hosts.length > 1) assertSharedFlags(args)
    const manager = new SwarmApi(context.client)
    const addition: Addition = {
      context,
      manager,
      role: args.flag('manager') ? 'manager' : 'worker',
      advertiseAddress: args.text('advertise-addr'),
      token: await requestedToken(context, args),
      joins: new Semaphore(1),
      daemonFlags: requestedDaemonFlags(args),
      executables: await openExecutables(args.text('release')),
      installsBuilder: args.flag('install-builder'),
      assertOwnSwarm: (swarm) => assertOwnSwarm(manager, swarm),
      isFormerNode: (swarm) => isFormerNode(manager, swarm),
    }
    exitOnInterrupt(context)
    await readInventory(context, manager)
    const failed = await addMachines(addition, hosts)
    if (addition.role === 'manager')
      printQuorumWarning(context, quorumWarning(await manager.nodes()))
    if (failed.length === 0 || hosts.length === 1) return failed.length
    const names = nameList(failed.map(destinationText), Infinity)
    throw new CommandError(
      `\n${failed.length} of ${hosts.length} machines had errors: ${names}. ` +
        'The command is safe to run again.',
    )
  },
}

async function requestedToken(
  context: CommandContext,
  args: Arguments,
): Promise<string | undefined> {
  const name = args.text('join-token')
  if (name === undefined) return undefined
  if (args.flag('manager')) throw usageError('--join-token and --manager cannot be used together')
  if (name.startsWith('SWMTKN-')) {
    throw usageError('--join-token takes the name of a token; see: skein swarm join-token ls')
  }
  return await fetchLabelledToken(context, name)
}

function assertSharedFlags(args: Arguments): void {
  const rule = 'must differ between machines, so add them one at a time'
  if (args.has('hostname')) throw invalidFlag('hostname', args.text('hostname') ?? '', rule)
  const address = args.text('advertise-addr') ?? ''
  if (/^(?:\d+\.|\[|[\da-f]*:.*:)/i.test(address)) {
    throw invalidFlag('advertise-addr', address, `${rule}, or name an interface`)
  }
}

/** Returns the hosts that failed. All prompts come first, before any progress is shown. */
async function addMachines(addition: Addition, hosts: readonly string[]): Promise<string[]> {
  const progress = new Progress(addition.context.console)
  using logins = new DisposableStack()
  const machines: Machine[] = []
  for (const host of hosts) {
    const reporter = progress.reporter(destinationText(host))
    try {
      machines.push(logins.use(await Machine.connect(addition.context, host, reporter)))
    } catch (error) {
      reporter.fail(error)
    }
  }
  const slots = new Semaphore(CONCURRENCY)
  const added = new Set<string>()
  const addOne = async (machine: Machine): Promise<void> => {
    try {
      if (await slots.run(NEVER, () => addMachine(addition, machine))) added.add(machine.shell.host)
    } catch (error) {
      machine.reporter.fail(error)
    }
  }
  await Promise.all(machines.map(addOne))
  return hosts.filter((host) => !added.has(host))
}

/** Returns false if the machine has joined but fails a check of `doctor`. */
async function addMachine(addition: Addition, machine: Machine): Promise<boolean> {
  const { manager, role, context, joins } = addition
  const state = await provision(machine, addition)
  await joins.run(NEVER, async () => {
    const isNew = (await state.api.info()).Swarm.LocalNodeState === 'inactive'
    if (isNew) await join(addition, machine, state)
    const { Name: name, Swarm: swarm } = await state.api.info()
    const ids = { nodeId: swarm.NodeID, swarmId: (await manager.info()).Swarm.Cluster?.ID }
    rememberMachine(context.environment, { ...ids, name, ...machine.addresses(state) })
    if (!isNew) warnIfAddressIgnored(machine, addition.advertiseAddress, swarm)
    if (!isNew && addition.token !== undefined)
      machine.reporter.warn('the machine is already a member, so --join-token changes no labels')
    if (!isNew && role === 'manager') await setNodeRole(manager, swarm.NodeID, role)
    await reportMembership(manager, machine, swarm.NodeID)
  })
  return await reportDoctor(machine, state)
}

/** The token goes from one API to the other, and is never printed or put on a command line. */
async function join(addition: Addition, machine: Machine, state: RunningState): Promise<void> {
  const { manager, role, context, advertiseAddress } = addition
  const RemoteAddrs = (await manager.nodes())
    .filter(isReachableManager)
    .flatMap(({ ManagerStatus }) => ManagerStatus?.Addr ?? [])
  machine.reporter.step(`Joining the swarm at ${nameList(RemoteAddrs)}`)
  const JoinToken = addition.token ?? (await createSingleUseToken(context, role))
  const body = { RemoteAddrs, JoinToken }
  const entry = { body, advertiseAddress, managerAddress: RemoteAddrs[0] }
  try {
    await enterSwarm(machine, state, { path: '/swarm/join', ...entry })
  } catch (error) {
    if (!(error instanceof ApiError) || error.status < 500) throw error
    throw new CommandError(
      `cannot join: ${error.message}\nCheck that the machine can reach that address and that no ` +
        'firewall blocks the port, and run the command again.',
    )
  }
}

async function reportMembership(
  manager: SwarmApi,
  { reporter }: Machine,
  nodeId: string,
): Promise<void> {
  await waitUntilClear(reporter, async () => {
    const node = (await manager.nodes()).find(({ ID }) => ID === nodeId)
    const isReady = node?.Status.State === 'ready'
    return isReady && (node.Spec.Role === 'worker' || isReachableManager(node))
      ? undefined
      : 'the node to be ready'
  })
  const node = await manager.node(nodeId)
  const name = nodeName(node)
  reporter.step(`Node ${name} is a ${node.Spec.Role} at ${node.Status.Addr}`)
  if (node.Spec.Availability !== 'active') {
    reporter.warn(
      `the node will not run tasks until you run: skein node update --availability active ${shellWord(name)}`,
    )
  }
  const others = (await manager.nodes()).filter(({ ID }) => ID !== nodeId).map(nodeName)
  for (const warning of lookalikeWarnings('host name', name, others)) reporter.warn(warning)
  if (others.includes(name)) {
    reporter.warn(
      `another node is also named ${name}; to rename this one, add it again with --hostname`,
    )
  }
}

async function isFormerNode(manager: SwarmApi, swarm: InfoJson['Swarm']): Promise<boolean> {
  const ids = new Set((await manager.nodes()).map(({ ID }) => ID))
  return (
    !ids.has(swarm.NodeID) && (swarm.RemoteManagers ?? []).some(({ NodeID }) => ids.has(NodeID))
  )
}

async function assertOwnSwarm(manager: SwarmApi, swarm: InfoJson['Swarm']): Promise<void> {
  if ((await manager.nodes()).some(({ ID }) => ID === swarm.NodeID)) return
  const managers = nameList((swarm.RemoteManagers ?? []).map(({ Addr }) => Addr))
  throw new CommandError(
    `the machine is in another swarm, which is managed at ${managers}. Remove it there with ` +
      '"skein machine rm", or run "skein swarm leave" on the machine.',
  )
}
