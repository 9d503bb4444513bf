/** `skein machine upgrade` */
import { byName, nameList } from '../../../base/wording.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { compareVersions } from '../../../formats/semver.ts'
import { RELEASE_FLAG, openExecutables, type Executables } from '../executables.ts'
import { rememberMachine } from '../known-machines.ts'
import { Machine, unlessUnavailable, type MachineState } from '../machine.ts'
import { verifyManagerClaim } from '../manager-claim.ts'
import { isReachableManager, nodeName, quorumProblem } from '../nodes.ts'
import { identifyNode, readInventory, resolveTarget } from '../nodes.ts'
import type { Inventory, Target } from '../nodes.ts'
import { installPackages } from '../packages.ts'
import { Progress } from '../progress.ts'
import { awaitEarlierReplacement, replaceInstallation } from '../replacement.ts'
import { deleteUpload, uploadExecutable } from '../upload.ts'
import { exitOnInterrupt, timeoutFlagMs, waitUntilClear } from '../waiting.ts'
import { CommandError, type Command, type CommandContext } from '../../../cli/parser/command.ts'
import type { NodeJson } from '../../../api/nodes/node-json.ts'

/** As long as systemd waits, because a slow board can take minutes. */
const START_TIMEOUT_MS = 300_000

interface Upgrade {
  readonly context: CommandContext
  readonly manager: SwarmApi
  readonly inventory: Inventory
  readonly executables: Executables
  readonly allowsDowngrade: boolean
  readonly timeoutMs: number
}

export const upgrade: Command = {
  usage: '[OPTIONS] [NODE|[USER@]HOST[:PORT]...]',
  short:
    'Upgrade Skein over SSH, one machine at a time, while containers keep running. Without ' +
    'arguments, upgrade every node.',
  isLongLived: true,
  minimum: 0,
  flags: [
    RELEASE_FLAG,
    { name: 'allow-downgrade', kind: 'boolean', help: 'Also replace a newer version' },
    {
      name: 'timeout',
      kind: 'duration',
      help: 'How long a new daemon has to come up before the old one is put back (default 5m)',
    },
  ],
  async run(context, args) {
    const timeoutMs = timeoutFlagMs(args, START_TIMEOUT_MS)
    const executables = await openExecutables(args.text('release'))
    const manager = new SwarmApi(context.client)
    exitOnInterrupt(context)
    const inventory = await readInventory(context, manager)
    const allowsDowngrade = args.flag('allow-downgrade')
    const plan = { context, manager, inventory, executables, allowsDowngrade, timeoutMs }
    const isAll = args.positionals.length === 0
    const targets = isAll
      ? knownTargets(inventory)
      : args.positionals.map((text) => resolveTarget(inventory, text))
    const remaining = await upgradeOneByOne(plan, targets)
    const unknown = isAll ? inventory.nodes.filter(({ ID }) => !inventory.hosts.has(ID)) : []
    if (unknown.length > 0) {
      context.console.writeError(
        `WARNING: the SSH address of ${nameList(unknown.map(nodeName), Infinity)} is unknown; ` +
          'run "skein machine upgrade USER@HOST" for each\n',
      )
    }
    const outdated = unknown.filter((node) => versionOf(node) !== executables.version)
    const left = [...remaining, ...outdated.map(nodeName)]
    if (left.length === 0) return 0
    throw new CommandError(`Not upgraded: ${left.join(', ')}`)
  },
}

/** Managers come first. The leader is the last of them, so that only one election is needed. */
function rank({ Spec, ManagerStatus }: NodeJson): number {
  return Spec.Role === 'manager' ? Number(ManagerStatus?.Leader === true) : 2
}

function knownTargets({ nodes, hosts }: Inventory): readonly Target[] {
  return nodes
    .toSorted((a, b) => rank(a) - rank(b) || byName(nodeName(a), nodeName(b)))
    .flatMap((node) => {
      const host = hosts.get(node.ID)
      return host === undefined ? [] : [{ label: nodeName(node), host, node }]
    })
}

/**
 * Returns the machines that were not upgraded. One that fails before its daemon is touched is
 * skipped. A later failure stops the rest, because the release may be broken.
 */
async function upgradeOneByOne(plan: Upgrade, targets: readonly Target[]): Promise<string[]> {
  const progress = new Progress(plan.context.console)
  const skipped: string[] = []
  for (const [index, target] of targets.entries()) {
    const reporter = progress.reporter(target.label)
    let hasStarted = false
    try {
      using machine = await Machine.connect(plan.context, target.host, reporter)
      const prepared = await prepare(plan, machine, target)
      hasStarted = true
      await switchOver(plan, machine, prepared)
    } catch (error) {
      reporter.fail(error)
      if (hasStarted) return [...skipped, ...targets.slice(index).map(({ label }) => label)]
      skipped.push(target.label)
    }
  }
  return skipped
}

interface Prepared {
  readonly state: MachineState
  readonly node: NodeJson
  /** The uploaded executable, or undefined if the daemon already runs it. */
  readonly program: string | undefined
}

async function prepare(plan: Upgrade, machine: Machine, target: Target): Promise<Prepared> {
  const { context, manager, executables } = plan
  await awaitEarlierReplacement(machine)
  const state = await machine.inspect()
  const node = identifyNode(plan.inventory, target, state.info)
  if (node === undefined) {
    throw new CommandError(
      state.info === undefined
        ? 'no daemon is running there; for a new machine, use "skein machine add"'
        : 'the machine is not a node of the selected swarm',
    )
  }
  await verifyManagerClaim(target, node, { trusted: manager, machine: state.api })
  rememberMachine(context.environment, { nodeId: node.ID, name: nodeName(node), host: target.host })
  const version = state.info?.ServerVersion ?? versionOf(node)
  if (compareVersions(version, executables.version) > 0 && !plan.allowsDowngrade) {
    throw new CommandError(
      `the node runs ${version}, which is newer than ${executables.version}; name a newer release ` +
        'with --release, or go back with --allow-downgrade',
    )
  }
  const file = await executables.find(state.architecture)
  if (
    state.hasLauncher &&
    state.info !== undefined &&
    (await runningDigest(machine)) === file.digest
  ) {
    return { state, node, program: undefined }
  }
  await assertQuorum(manager, node)
  await installPackages(machine.shell, machine.reporter, {
    installsBuilder: false,
    dataDirectory: state.dataDirectory,
    file,
  })
  const program = await uploadExecutable(machine, file)
  // The upload may have taken long.
  await assertQuorum(manager, node)
  return { state, node, program }
}

async function switchOver(plan: Upgrade, machine: Machine, prepared: Prepared): Promise<void> {
  const { manager, executables, timeoutMs } = plan
  const { state, node, program } = prepared
  const { reporter } = machine
  const unlockKey = node.Spec.Role === 'manager' ? await readUnlockKey(manager) : ''
  try {
    if (program !== undefined) {
      reporter.step(`Restarting the daemon with Skein ${executables.version}`)
      await replaceInstallation(machine, state, { program, timeoutMs })
    }
  } finally {
    // An old daemon that was put back is locked too, and so is one that an interrupted run started.
    if (unlockKey !== '') await unlock(machine, unlockKey)
  }
  const advice = 'See "skein status", and "journalctl -u skein" on the machine.'
  await waitUntilClear(reporter, () => rejoinObstacle(plan, node.ID), { advice })
  await deleteUpload(machine.shell)
  const before = state.info?.ServerVersion ?? versionOf(node)
  const verb = compareVersions(before, executables.version) > 0 ? 'Downgraded' : 'Upgraded'
  reporter.step(
    program === undefined
      ? `Already runs Skein ${executables.version}`
      : `${verb} from ${before} to ${executables.version}`,
  )
}

async function rejoinObstacle(plan: Upgrade, nodeId: string): Promise<string | undefined> {
  const nodes = await unlessUnavailable(plan.manager.nodes())
  const node = nodes?.find(({ ID }) => ID === nodeId)
  const isBack = node?.Status.State === 'ready' && versionOf(node) === plan.executables.version
  if (!isBack || (node.Spec.Role === 'manager' && !isReachableManager(node))) {
    return 'the node to rejoin the swarm'
  }
  return nodes?.some(({ ManagerStatus }) => ManagerStatus?.Leader) ? undefined : 'a leader'
}

async function assertQuorum(manager: SwarmApi, node: NodeJson): Promise<void> {
  const nodes = await manager.nodes()
  const problem = quorumProblem(nodes, nodes.find(({ ID }) => ID === node.ID) ?? node, 'restart')
  if (problem !== undefined) throw new CommandError(`${problem}; repair or demote that first`)
}

async function runningDigest({ shell }: Machine): Promise<string> {
  const script = 'sha256sum <"/proc/$(systemctl show --property MainPID --value skein.service)/exe"'
  return `sha256:${(await shell.run("read the daemon's executable", script)).split(' ')[0]}`
}

/** Returns '' unless the swarm locks its managers. */
async function readUnlockKey(manager: SwarmApi): Promise<string> {
  const { UnlockKey } = (await manager.client.get('/swarm/unlockkey')) as { UnlockKey: string }
  return UnlockKey
}

async function unlock(machine: Machine, UnlockKey: string): Promise<void> {
  const { api, info } = await machine.inspect()
  if (info?.Swarm.LocalNodeState !== 'locked') return
  await api.client.call('POST', '/swarm/unlock', { body: { UnlockKey } })
  machine.reporter.step('Unlocked the manager')
}

function versionOf({ Description }: NodeJson): string {
  return Description.Engine.EngineVersion
}
