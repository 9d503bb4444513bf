/** `skein node promote | demote | update | rm | reach | revoke` */
import type { NodeSpec } from '../../../store/specs/spec.ts'
import { CommandError } from '../../parser/command.ts'
import type { Command, CommandContext } from '../../parser/command.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { runForEach } from '../run-for-each.ts'
import { withDryRun } from '../../dry-run/command.ts'

export const promote: Command = {
  usage: 'NODE [NODE...]',
  short: 'Promote one or more nodes to manager in the swarm',
  minimum: 1,
  flags: [],
  run: (context, args) =>
    changeRole(context, args.positionals, {
      role: 'manager',
      unchangedMessage: (name) => `Node ${name} is already a manager.`,
      successMessage: (name) => `Node ${name} promoted to a manager in the swarm.`,
    }),
}

export const demote: Command = {
  usage: 'NODE [NODE...]',
  short: 'Demote one or more nodes from manager in the swarm',
  minimum: 1,
  flags: [],
  run: (context, args) =>
    changeRole(context, args.positionals, {
      role: 'worker',
      unchangedMessage: (name) => `Node ${name} is already a worker.`,
      successMessage: (name) => `Manager ${name} demoted in the swarm.`,
    }),
}

export const update: Command = withDryRun({
  usage: '[OPTIONS] NODE',
  short: 'Update a node',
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
    const node = await api.node(await api.resolveNodeReference(reference))
    const labels = new Map(Object.entries(node.Spec.Labels ?? {}))
    for (const text of args.list('label-add')) {
      const [key = '', ...value] = text.split('=')
      labels.set(key, value.join('='))
    }
    for (const key of args.list('label-rm')) {
      if (!labels.delete(key)) throw new CommandError(`key ${key} doesn't exist in node's labels`)
    }
    await api.updateNode(node, {
      ...node.Spec,
      Labels: Object.fromEntries(labels),
      Availability:
        parseChoice('availability', args.text('availability'), AVAILABILITIES) ??
        node.Spec.Availability,
      Role: parseChoice('role', args.text('role'), ROLES) ?? node.Spec.Role,
    })
    context.console.write(`${reference}\n`)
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
    return runForEach(context, args.positionals, async (reference) => {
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
    const path = `/skein/nodes/${encodeURIComponent(reference)}/reach`
    const response = await client.call('POST', path, { body: { Address } })
    const { Answers: isReachable } = response as { readonly Answers: boolean }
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
    runForEach(context, args.positionals, async (reference) => {
      const path = `/skein/nodes/${encodeURIComponent(reference)}/revoke`
      const query = args.flag('force') ? { force: '1' } : {}
      return revocationText((await context.client.call('POST', path, { query })) as RevocationJson)
    }),
}

interface RevocationJson {
  readonly Name: string
  readonly WasManager: boolean
  /** True if the swarm's keys could not be rotated. Older daemons omit this field. */
  readonly KeepsKeys?: boolean
  /** Names of the secrets that the node had access to. Older daemons omit this field. */
  readonly Secrets?: readonly string[]
  /** Names of the webhooks whose URLs the node had access to. Older daemons omit this field. */
  readonly Webhooks?: readonly string[]
  readonly Services: readonly {
    readonly Name: string
    readonly Variables: readonly string[]
    readonly Registries: readonly string[]
    /** Volumes whose passwords the node had access to. Older daemons omit this field. */
    readonly Volumes?: readonly string[]
  }[]
}

function rotationText({ WasManager: wasManager, KeepsKeys: keepsKeys }: RevocationJson): string {
  if (keepsKeys !== true) {
    return `Replaced ${wasManager ? 'the root key, ' : ''}the data key and both join tokens.`
  }
  if (!wasManager) return 'Replaced both join tokens.'
  return (
    'Replaced both join tokens.\nWARNING: the node still has the root key, which cannot be replaced in the ' +
    'Skein 0.1.0 format. Upgrade all nodes, then run `skein swarm ca --rotate`.'
  )
}

function revocationText(revocation: RevocationJson): string {
  const {
    Name: name,
    Secrets: secrets = [],
    Webhooks: webhooks = [],
    Services: services,
  } = revocation
  const lines = [
    `${name} was removed from the swarm. ${rotationText(revocation)}`,
    ...(secrets.length === 0
      ? []
      : [`It had access to these secrets, which you should replace: ${secrets.join(', ')}`]),
    ...(webhooks.length === 0
      ? []
      : [
          `It had access to the URLs of these webhooks, which you should replace: ${webhooks.join(', ')}`,
        ]),
  ]
  if (services.length === 0)
    return [...lines, 'It had no access to service variables or credentials.'].join('\n')
  return [
    ...lines,
    'It had access to these variables and credentials. Change any that are secret:',
    ...services.map((service) => {
      const credentials = service.Registries.map((registry) => `credentials for ${registry}`)
      const passwords = (service.Volumes ?? []).map((volume) => `password for volume ${volume}`)
      return `  ${service.Name}: ${[...service.Variables, ...credentials, ...passwords].join(', ')}`
    }),
  ].join('\n')
}

const AVAILABILITIES = ['active', 'pause', 'drain'] as const
const ROLES = ['worker', 'manager'] as const

interface RoleChange {
  readonly role: NodeSpec['Role']
  readonly unchangedMessage: (name: string) => string
  readonly successMessage: (name: string) => string
}

function changeRole(
  context: CommandContext,
  references: readonly string[],
  change: RoleChange,
): Promise<number> {
  const api = new SwarmApi(context.client)
  return runForEach(context, references, async (reference) => {
    const node = await api.node(await api.resolveNodeReference(reference))
    if (node.Spec.Role === change.role) return change.unchangedMessage(reference)
    await api.updateNode(node, { ...node.Spec, Role: change.role })
    return change.successMessage(reference)
  })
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
