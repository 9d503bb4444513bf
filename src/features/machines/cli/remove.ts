/**
 * `skein machine rm`. The machine's address is forgotten last, so that the command can finish the
 * job even after the node has left the swarm's list.
 */
import { byName, nameList } from '../../../base/wording.ts'
import { setNodeRole } from '../../../client/node-changes.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { promptLine } from '../../../cli/client/prompt.ts'
import { knownMachines, withoutSocket } from '../../../cli/client/machine-list.ts'
import { destinationText } from '../destination.ts'
import { drainNode, strandedData } from '../drain.ts'
import { forgetMachine, moveContexts, rememberMachine } from '../known-machines.ts'
import { Machine, type MachineState } from '../machine.ts'
import { verifyManagerClaim } from '../manager-claim.ts'
import { isReachableManager, nodeName, quorumProblem } from '../nodes.ts'
import { identifyNode, readInventory, resolveTarget } from '../nodes.ts'
import type { Inventory, Target } from '../nodes.ts'
import { Progress, type Reporter } from '../progress.ts'
import { waitForRollout } from '../rollout-wait.ts'
import { standaloneContainers, uninstall } from '../uninstall.ts'
import { exitOnInterrupt, timeoutFlagMs } from '../waiting.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { CommandError, type Command, type CommandContext } from '../../../cli/parser/command.ts'
import type { NodeJson } from '../../../api/nodes/node-json.ts'
import { printQuorumWarning, quorumWarning } from '../../../cli/commands/node/quorum-warning.ts'

const DRAIN_TIMEOUT_MS = 600_000

interface Removal {
  readonly context: CommandContext
  readonly args: Arguments
  readonly inventory: Inventory
  readonly target: Target
  readonly reporter: Reporter
  readonly timeoutMs: number
}

export const remove: Command = {
  usage: '[OPTIONS] NODE|[USER@]HOST[:PORT]',
  short: 'Drain a node, remove it from the swarm and uninstall Skein. Its volumes are kept.',
  isLongLived: true,
  examples: [
    { help: "Move a node's tasks away, and remove it", line: 'skein machine rm node3' },
    { help: 'Remove a node that will not come back', line: 'skein machine rm --gone node3' },
  ],
  minimum: 1,
  maximum: 1,
  flags: [
    {
      name: 'purge',
      kind: 'boolean',
      help: "Also delete the machine's volumes, images and settings",
    },
    { name: 'gone', kind: 'boolean', help: 'Remove a node that is down, without logging in to it' },
    {
      name: 'force',
      short: 'f',
      kind: 'boolean',
      help: "Do not wait for the node's tasks and volumes to move",
    },
    {
      name: 'timeout',
      kind: 'duration',
      help: 'How long to wait for them (default 10m)',
      unusedWith: ['gone', 'force'],
    },
    { name: 'yes', short: 'y', kind: 'boolean', help: 'Do not ask for confirmation' },
  ],
  async run(context, args) {
    if (args.flag('gone') && args.flag('purge')) {
      throw new CommandError(
        '--gone and --purge cannot be used together: purging needs the machine',
      )
    }
    const timeoutMs = timeoutFlagMs(args, DRAIN_TIMEOUT_MS)
    exitOnInterrupt(context)
    const [text = ''] = args.positionals
    const progress = new Progress(context.console)
    if (!args.flag('gone') && !args.flag('force')) {
      await waitForRollout(context.client, { reporter: progress.reporter('swarm'), timeoutMs })
    }
    const inventory = await readInventoryFor(context, text)
    const exact = args.flag('gone') ? exactTarget(inventory, text) : undefined
    const target = exact ?? findTarget(context, inventory, text)
    const reporter = progress.reporter(target.label)
    const removal = { context, args, inventory, target, reporter, timeoutMs }
    try {
      await (args.flag('gone') ? removeGone(removal) : removeMachine(removal))
      return 0
    } catch (error) {
      reporter.fail(error)
      return 1
    }
  },
}

/** A machine that is in no swarm can be uninstalled without a manager, given as `USER@HOST`. */
async function readInventoryFor(context: CommandContext, text: string): Promise<Inventory> {
  try {
    return await readInventory(context, new SwarmApi(context.client))
  } catch (error) {
    if (!text.includes('@') || !(error instanceof CommandError)) throw error
    return { nodes: [], ownId: '', hosts: new Map() }
  }
}

/** Accepts any name that `skein status` prints, even one that is not an SSH destination. */
function exactTarget({ nodes }: Inventory, label: string): Target | undefined {
  const [node, other] = nodes.filter((each) =>
    [nodeName(each), each.Description.Hostname].includes(label),
  )
  return node === undefined || other !== undefined ? undefined : { label, node, host: '' }
}

/** Also finds a machine by the name that it had before an interrupted removal. */
function findTarget(context: CommandContext, inventory: Inventory, text: string): Target {
  const target = resolveTarget(inventory, text)
  if (target.node !== undefined) return target
  const [known, other] = knownMachines(context.environment).filter(
    ({ name, isLeaving }) => isLeaving === true && name === target.label,
  )
  return known === undefined || other !== undefined ? target : { ...target, host: known.host }
}

async function removeGone(removal: Removal): Promise<void> {
  const { context, target, reporter, inventory } = removal
  const { node } = target
  if (node === undefined) throw new CommandError('no such node; see "skein machine ls"')
  if (node.Status.State !== 'down') {
    throw new CommandError(
      'the node is not down; remove it without --gone, or with "skein node rm"',
    )
  }
  assertRemovable(inventory, node)
  const manager = new SwarmApi(context.client)
  await confirm(removal, await strandedData(manager, node.ID, { willDrain: false }))
  // Its volumes cannot move, so there is nothing to wait for.
  await removeNode(manager, node, removal)
  // A host that merely has the node's name may belong to another swarm.
  const host = inventory.hosts.get(node.ID)
  if (host !== undefined) {
    redirectContexts({ ...removal, target: { ...target, host } }, node, context.client.host)
    forgetMachine(context.environment, host)
  }
  reporter.step(
    'Skein was not uninstalled. If the machine was stolen, run "skein swarm ca --rotate", and ' +
      'replace the secrets that it had.',
  )
}

async function removeMachine(removal: Removal): Promise<void> {
  const { context, args, inventory, target } = removal
  if (target.node !== undefined) assertRemovable(inventory, target.node)
  using logins = new DisposableStack()
  const machine = logins.use(await connect(removal))
  const state = await machine.inspect()
  const node = identify(removal, state)
  const isLast = node !== undefined && inventory.nodes.length === 1
  const willDrain = !args.flag('force')
  let manager = new SwarmApi(context.client)
  let managerHost = context.client.host
  await verifyManagerClaim(target, node, { trusted: manager, machine: state.api })
  if (node !== undefined) assertRemovable(inventory, node)
  if (node?.ID === inventory.ownId && !isLast) {
    const other = logins.use(await connectToOtherManager(removal, node))
    const otherState = await other.inspect()
    if (!inventory.nodes.some(({ ID }) => ID !== node.ID && ID === otherState.info?.Swarm.NodeID)) {
      throw new CommandError(`${destinationText(other.shell.host)} is no longer in this swarm`)
    }
    manager = otherState.api
    managerHost = other.contextHost(otherState)
  }
  await confirm(removal, [
    ...(isLast
      ? ['This is the last node, so the swarm and all its services will be deleted.']
      : []),
    ...(node === undefined || isLast ? [] : await strandedData(manager, node.ID, { willDrain })),
    ...(await deletedData(args, state)),
  ])
  if (node !== undefined && !isLast) {
    const record = { nodeId: node.ID, name: nodeName(node), host: target.host, isLeaving: true }
    rememberMachine(context.environment, record)
    if (willDrain) await drainNode(manager, node.ID, removal)
    redirectContexts(removal, node, managerHost)
    await removeNode(manager, node, removal)
  }
  await uninstall(machine, state, { shouldPurge: args.flag('purge') })
  if (isLast) redirectContexts(removal, node, undefined)
  forgetMachine(context.environment, target.host)
}

async function connect({ context, target, reporter }: Removal): Promise<Machine> {
  try {
    return await Machine.connect(context, target.host, reporter)
  } catch (error) {
    if (!(error instanceof CommandError)) throw error
    const advice =
      target.node === undefined
        ? 'No node has this name either; see "skein machine ls".'
        : 'If it has another address, give that as USER@HOST. If it no longer exists, use --gone.'
    throw new CommandError(`${error.message}\n${advice}`, error)
  }
}

/** Returns undefined if the machine is in no swarm. @throws CommandError if it may be in another */
function identify(removal: Removal, { info, hasUnit }: MachineState): NodeJson | undefined {
  const { context, inventory, target } = removal
  const nodeId = info?.Swarm.NodeID ?? ''
  const node = identifyNode(inventory, target, info)
  const isLeaving = knownMachines(context.environment).some(
    (known) => known.isLeaving && known.host === target.host && ['', known.nodeId].includes(nodeId),
  )
  if (node !== undefined || isLeaving || info?.Swarm.LocalNodeState === 'inactive') return node
  if (info === undefined && !hasUnit) return undefined
  throw new CommandError(
    info === undefined
      ? "no daemon is running to say which node this is; start it, or give the node's name"
      : 'the machine is not a node of the selected swarm; select its own swarm with --context',
  )
}

function assertRemovable({ nodes }: Inventory, node: NodeJson): void {
  const managers = nodes.filter(({ Spec }) => Spec.Role === 'manager')
  if (node.Spec.Role === 'manager' && managers.length === 1 && nodes.length > 1) {
    throw new CommandError(
      'this is the only manager; promote another node with "skein node promote", or remove the workers first',
    )
  }
  const problem = quorumProblem(nodes, node, 'removal')
  if (problem !== undefined) throw new CommandError(`${problem}; repair or remove that first`)
}

/** The node that the CLI is connected to cannot remove itself. */
function connectToOtherManager(removal: Removal, node: NodeJson): Promise<Machine> {
  const { context, inventory, reporter } = removal
  const [host] = inventory.nodes
    .filter((other) => other.ID !== node.ID && isReachableManager(other))
    .toSorted((a, b) => byName(nodeName(a), nodeName(b)))
    .flatMap(({ ID }) => inventory.hosts.get(ID) ?? [])
  if (host !== undefined) return Machine.connect(context, host, reporter)
  throw new CommandError(
    'this command is connected to the node that it should remove, and knows the address of no ' +
      'other manager; run it as "skein -H ssh://USER@MANAGER machine rm"',
  )
}

async function deletedData(args: Arguments, state: MachineState): Promise<string[]> {
  const { api, info } = state
  const standalone = (await standaloneContainers(state)).map(
    ({ Names }) => Names[0]?.slice(1) ?? '',
  )
  const losses =
    standalone.length === 0 ? [] : [`These containers will be deleted: ${standalone.join(', ')}`]
  if (!args.flag('purge')) return losses
  const volumes = info === undefined ? [] : (await api.volumes()).map(({ Name }) => Name)
  const named = volumes.length === 0 ? '.' : `, including these volumes: ${volumes.join(', ')}`
  return [...losses, `Everything in ${state.dataDirectory} will be deleted${named}`]
}

/** Asks only if something would be lost. */
async function confirm(
  { context, args, reporter }: Removal,
  losses: readonly string[],
): Promise<void> {
  for (const loss of losses) reporter.warn(loss)
  if (losses.length === 0 || args.flag('yes')) return
  if (!process.stdin.isTTY) throw new CommandError('nothing was changed; add --yes to continue')
  const answer = await promptLine(context, 'Continue? [y/N] ')
  if (!/^y(?:es)?$/i.test(answer)) throw new CommandError('nothing was changed')
}

async function removeNode(
  manager: SwarmApi,
  node: NodeJson,
  { context, reporter }: Removal,
): Promise<void> {
  if (node.Spec.Role === 'manager') {
    // Another manager may have failed during the drain.
    const problem = quorumProblem(await manager.nodes(), node, 'removal')
    if (problem !== undefined) throw new CommandError(problem)
    await setNodeRole(manager, node.ID, 'worker')
    reporter.step('Demoted the manager')
  }
  await manager.client.call('DELETE', `/nodes/${node.ID}`, { query: { force: '1' } })
  reporter.step('Removed the node from the swarm')
  if (node.Spec.Role === 'manager')
    printQuorumWarning(context, quorumWarning(await manager.nodes()))
}

/** Keeps the user's contexts from pointing at the removed machine. */
function redirectContexts(removal: Removal, node: NodeJson, to: string | undefined): void {
  const { context, inventory, target, reporter } = removal
  const { host } = context.client
  // The current context may reach the same machine as another user, or through another alias.
  const isSelected = node.ID === inventory.ownId && host.startsWith('ssh:')
  const hosts = new Set([target.host, ...(isSelected ? [withoutSocket(host)] : [])])
  const names = [...hosts].flatMap((from) => moveContexts(context.environment, { from, to }))
  if (names.length === 0) return
  const subject = `context ${nameList(names.map((name) => `"${name}"`))}`
  reporter.step(to === undefined ? `Removed the ${subject}` : `Pointed the ${subject} at ${to}`)
}
