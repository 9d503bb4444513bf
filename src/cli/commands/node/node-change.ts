/** `skein node promote | demote | update | rm | reach | revoke` */
import type { NodeSpec } from '../../../store/specs/spec.ts'
import { CommandError } from '../../parser/command.ts'
import type { Command, CommandContext } from '../../parser/command.ts'
import { SwarmApi } from '../../client/swarm-api.ts'
import { forEach } from '../each.ts'

/** `node promote` */
export const promote: Command = {
  usage: 'NODE [NODE...]',
  short: 'Promote one or more nodes to manager in the swarm',
  minimum: 1,
  flags: [],
  run: (context, given) =>
    changeRole(context, given.positionals, {
      role: 'manager',
      already: (name) => `Node ${name} is already a manager.`,
      done: (name) => `Node ${name} promoted to a manager in the swarm.`,
    }),
}

/** `node demote` */
export const demote: Command = {
  usage: 'NODE [NODE...]',
  short: 'Demote one or more nodes from manager in the swarm',
  minimum: 1,
  flags: [],
  run: (context, given) =>
    changeRole(context, given.positionals, {
      role: 'worker',
      already: (name) => `Node ${name} is already a worker.`,
      done: (name) => `Manager ${name} demoted in the swarm.`,
    }),
}

/** `node update` */
export const update: Command = {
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
  async run(context, given) {
    const api = new SwarmApi(context.client)
    const [reference = ''] = given.positionals
    const node = await api.node(await api.nodeReference(reference))
    const labels: Record<string, string> = { ...node.Spec.Labels }
    for (const text of given.list('label-add')) {
      const [key = '', ...value] = text.split('=')
      labels[key] = value.join('=')
    }
    for (const key of given.list('label-rm')) {
      if (labels[key] === undefined) {
        throw new CommandError(`key ${key} doesn't exist in node's labels`)
      }
      delete labels[key]
    }
    await api.updateNode(node, {
      ...node.Spec,
      Labels: labels,
      Availability: choice(given.text('availability'), AVAILABILITIES) ?? node.Spec.Availability,
      Role: choice(given.text('role'), ROLES) ?? node.Spec.Role,
    })
    context.console.write(`${reference}\n`)
    return 0
  },
}

/** `node rm` */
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
  run(context, given) {
    const query = given.flag('force') ? { force: '1' } : {}
    return forEach(context, given.positionals, async (reference) => {
      await context.client.call('DELETE', `/nodes/${encodeURIComponent(reference)}`, { query })
      return reference
    })
  },
}

/** `node reach` */
export const reach: Command = {
  usage: 'NODE HOST[:PORT]',
  short: 'Tell this node at which address another one is',
  minimum: 2,
  maximum: 2,
  flags: [],
  async run({ client, console }, given) {
    const [reference = '', Address = ''] = given.positionals
    const path = `/skein/nodes/${encodeURIComponent(reference)}/reach`
    const answer = await client.call('POST', path, { body: { Address } })
    const { Answers: answers } = answer as { readonly Answers: boolean }
    console.write(
      answers
        ? `Node ${reference} answers at ${Address}. This node remembers the address.\n`
        : `Nobody answers at ${Address} yet. This node remembers the address and keeps trying.\n`,
    )
    return 0
  },
}

/** `node revoke` */
export const revoke: Command = {
  usage: '[OPTIONS] NODE [NODE...]',
  short: 'Remove nodes that were stolen or given away, and make new keys and tokens',
  minimum: 1,
  flags: [
    {
      name: 'force',
      short: 'f',
      kind: 'boolean',
      help: 'Revoke a manager even if the quorum depends on it',
    },
  ],
  run: (context, given) =>
    forEach(context, given.positionals, async (reference) => {
      const path = `/skein/nodes/${encodeURIComponent(reference)}/revoke`
      const query = given.flag('force') ? { force: '1' } : {}
      return revocationText((await context.client.call('POST', path, { query })) as RevocationJson)
    }),
}

interface RevocationJson {
  readonly Name: string
  readonly WasManager: boolean
  /** Absent: an older daemon. */
  readonly KeepsKeys?: boolean
  /** Absent: an older daemon. */
  readonly Secrets?: readonly string[]
  readonly Services: readonly {
    readonly Name: string
    readonly Variables: readonly string[]
    readonly Registries: readonly string[]
    /** Absent: an older daemon. */
    readonly Volumes?: readonly string[]
  }[]
}

function renewalText({ WasManager: wasManager, KeepsKeys: keepsKeys }: RevocationJson): string {
  if (keepsKeys !== true) {
    return `New are ${wasManager ? 'the root key, ' : ''}the data key and both join tokens.`
  }
  if (!wasManager) return 'Both join tokens were replaced.'
  return (
    'Both join tokens were replaced.\nWARNING: it still has the root key, which a swarm in the ' +
    'format of Skein 0.1.0 cannot replace. Upgrade all nodes, then run `skein swarm ca --rotate`.'
  )
}

function revocationText(revocation: RevocationJson): string {
  const { Name: name, Secrets: secrets = [], Services: services } = revocation
  const lines = [
    `${name} is out of the swarm. ${renewalText(revocation)}`,
    ...(secrets.length === 0
      ? []
      : [`It could read these secrets. Replace them: ${secrets.join(', ')}`]),
  ]
  if (services.length === 0)
    return [...lines, 'It could read no environment or account of a service.'].join('\n')
  return [
    ...lines,
    'It could read these variables and accounts. Change what is secret among them:',
    ...services.map((service) => {
      const accounts = service.Registries.map((registry) => `account at ${registry}`)
      const passwords = (service.Volumes ?? []).map((volume) => `password of volume ${volume}`)
      return `  ${service.Name}: ${[...service.Variables, ...accounts, ...passwords].join(', ')}`
    }),
  ].join('\n')
}

const AVAILABILITIES = ['active', 'pause', 'drain'] as const
const ROLES = ['worker', 'manager'] as const

interface RoleChange {
  readonly role: NodeSpec['Role']
  readonly already: (name: string) => string
  readonly done: (name: string) => string
}

function changeRole(
  context: CommandContext,
  references: readonly string[],
  change: RoleChange,
): Promise<number> {
  const api = new SwarmApi(context.client)
  return forEach(context, references, async (reference) => {
    const node = await api.node(await api.nodeReference(reference))
    if (node.Spec.Role === change.role) return change.already(reference)
    await api.updateNode(node, { ...node.Spec, Role: change.role })
    return change.done(reference)
  })
}

/** @throws CommandError when `text` is none of `choices` */
function choice<T extends string>(text: string | undefined, choices: readonly T[]): T | undefined {
  if (text === undefined) return undefined
  const found = choices.find((one) => one === text.toLowerCase())
  if (found !== undefined) return found
  throw new CommandError(`invalid value "${text}", only ${choices.join(', ')} are supported`)
}
