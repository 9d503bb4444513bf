/** `skein node promote | demote | update | rm | reach | revoke` */
import type { NodeSpec } from '../../../store/specs/spec.ts'
import { CommandError, type Command, type CommandContext } from '../../parser/command.ts'
import { revokeNode, setNodeRole, updateNode } from '../../../client/node-changes.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { parsePairs } from '../../flags/service-parts.ts'
import { runForEach } from '../run-for-each.ts'
import { withDryRun } from '../../dry-run/command.ts'
import { warnAboutNodeLabels } from './label-warnings.ts'
import { QuorumWatch } from './quorum-warning.ts'

export const promote: Command = {
  usage: 'NODE [NODE...]',
  short: 'Promote one or more nodes to manager in the swarm',
  minimum: 1,
  flags: [],
  run: (context, args) => changeRole(context, args.positionals, 'manager'),
}

export const demote: Command = {
  usage: 'NODE [NODE...]',
  short: 'Demote one or more nodes from manager in the swarm',
  minimum: 1,
  flags: [],
  run: (context, args) => changeRole(context, args.positionals, 'worker'),
}

export const update: Command = withDryRun({
  usage: '[OPTIONS] NODE',
  short: 'Update a node',
  examples: [
    {
      help: 'Move the tasks off a node before maintenance',
      line: 'skein node update --availability drain node2',
    },
    { help: 'Let the node run tasks again', line: 'skein node update --availability active node2' },
    {
      help: 'Add a label for placement constraints',
      line: 'skein node update --label-add disk=ssd node2',
    },
  ],
  minimum: 1,
  maximum: 1,
  flags: [
    {
      name: 'availability',
      kind: 'string',
      help: 'Availability of the node ("active", "pause", "drain")',
    },
    { name: 'label-add', kind: 'list', help: 'Add or update a node label ("key=value")' },
    { name: 'label-rm', kind: 'list', help: 'Remove a node label if exists' },
    { name: 'role', kind: 'string', help: 'Role of the node ("worker", "manager")' },
  ],
  async run(context, args) {
    const api = new SwarmApi(context.client)
    const [reference = ''] = args.positionals
    const changesRole = args.has('role') && !args.flag('dry-run')
    const quorum = changesRole ? await QuorumWatch.start(context) : undefined
    const labels = parsePairs(args.list('label-add'))
    // After demoting itself, this manager could no longer list the labels in use.
    await warnAboutNodeLabels(context, labels, { node: reference, removed: args.list('label-rm') })
    await updateNode(api, reference, {
      addedLabels: Object.entries(labels),
      removedLabels: args.list('label-rm'),
      availability: parseChoice('availability', args.text('availability'), AVAILABILITIES),
      role: parseChoice('role', args.text('role'), ROLES),
    })
    context.console.write(`${reference}\n`)
    await quorum?.update()
    quorum?.report()
    return 0
  },
})

export const remove: Command = {
  usage: '[OPTIONS] NODE [NODE...]',
  short: 'Remove one or more nodes from the swarm',
  minimum: 1,
  flags: [
    {
      name: 'force',
      short: 'f',
      kind: 'boolean',
      help: 'Force remove a node from the swarm',
    },
  ],
  run(context, args) {
    const query = args.flag('force') ? { force: '1' } : {}
    return changeMembers(context, args.positionals, async (reference) => {
      await context.client.call('DELETE', `/nodes/${encodeURIComponent(reference)}`, { query })
      return reference
    })
  },
}

export const reach: Command = {
  usage: 'NODE HOST[:PORT]',
  short: 'Tell this node the address of another node',
  minimum: 2,
  maximum: 2,
  flags: [],
  async run({ client, console }, args) {
    const [reference = '', Address = ''] = args.positionals
    const options = { parameters: { id: reference }, body: { Address } }
    const { Answers: isReachable } = await client.request('POST /skein/nodes/{id}/reach', options)
    console.write(
      isReachable
        ? `Node ${reference} is reachable at ${Address}. The address has been saved.\n`
        : `No response from ${Address} yet. The address is saved, and this node keeps trying.\n`,
    )
    return 0
  },
}

export const revoke: Command = {
  usage: '[OPTIONS] NODE [NODE...]',
  short: 'Remove stolen or decommissioned nodes, and rotate keys and join tokens',
  minimum: 1,
  flags: [
    {
      name: 'force',
      short: 'f',
      kind: 'boolean',
      help: 'Revoke a manager even if the quorum depends on it',
    },
  ],
  run: (context, args) =>
    changeMembers(context, args.positionals, (reference) =>
      revokeNode(new SwarmApi(context.client), reference, { isForced: args.flag('force') }),
    ),
}

const AVAILABILITIES = ['active', 'pause', 'drain'] as const
const ROLES = ['worker', 'manager'] as const

function changeRole(
  context: CommandContext,
  references: readonly string[],
  role: NodeSpec['Role'],
): Promise<number> {
  const api = new SwarmApi(context.client)
  return changeMembers(context, references, (reference) => setNodeRole(api, reference, role))
}

/** Like {@link runForEach}, but warns if the result cannot survive the loss of a manager. */
async function changeMembers(
  context: CommandContext,
  references: readonly string[],
  change: (reference: string) => Promise<string>,
): Promise<number> {
  const quorum = await QuorumWatch.start(context)
  const exitCode = await runForEach(context, references, async (reference) => {
    const result = await change(reference)
    await quorum.update()
    return result
  })
  quorum.report()
  return exitCode
}

/** @throws CommandError if `text` is not one of `choices` */
function parseChoice<T extends string>(
  name: string,
  text: string | undefined,
  choices: readonly T[],
): T | undefined {
  if (text === undefined) return undefined
  const found = choices.find((item) => item === text.toLowerCase())
  if (found !== undefined) return found
  throw new CommandError(`invalid ${name} "${text}": must be one of ${choices.join(', ')}`)
}
