/** `skein network create`, `ls`, `inspect`, `prune` and `rm` */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { NetworkSpec } from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import {
  CommandError,
  FILTER_FLAG,
  FORMAT_FLAG,
  NO_TRUNC_FLAG,
  QUIET_FLAG,
} from '../parser/command.ts'
import type { Command } from '../parser/command.ts'
import { filtersOf } from '../flags/filters.ts'
import { byName, labelsText } from '../output/human.ts'
import { SwarmApi, filterQuery } from '../client/swarm-api.ts'
import { printRows } from '../output/table.ts'
import { forEach } from './each.ts'
import { INSPECT_FLAGS, inspectAll } from './inspect.ts'
import { PRUNE_FLAGS } from './prune-flags.ts'

/** `network create` */
export const create: Command = {
  usage: '[OPTIONS] NETWORK',
  short: 'Create a network',
  minimum: 1,
  maximum: 1,
  flags: [
    {
      name: 'driver',
      short: 'd',
      kind: 'string',
      help: 'Driver ("overlay", "bridge", "macvlan", "ipvlan") (default "overlay")',
    },
    { name: 'subnet', kind: 'string', help: 'Subnet in CIDR format' },
    { name: 'gateway', kind: 'string', help: 'IPv4 gateway of the subnet' },
    {
      name: 'ip-range',
      kind: 'string',
      help: 'Allocate container addresses from this part of the subnet',
    },
    { name: 'ingress', kind: 'boolean', help: 'Create the network of published ports' },
    { name: 'internal', kind: 'boolean', help: 'Restrict external access to the network' },
    { name: 'attachable', kind: 'boolean', help: 'Enable manual container attachment' },
    { name: 'ipv6', kind: 'boolean', help: 'Enable IPv6 networking' },
    { name: 'label', kind: 'list', help: 'Set metadata on a network' },
    {
      name: 'opt',
      short: 'o',
      kind: 'list',
      help: 'Set driver specific options ("encrypted": encrypt what tasks send to other nodes)',
    },
    {
      name: 'aux-address',
      kind: 'list',
      value: 'name=address',
      help: 'Reserved addresses of the subnet, which no container gets',
    },
  ],
  async run(context, given) {
    const spec = networkSpecOf(given)
    const { Id: id } = await new SwarmApi(context.client).createNetwork(spec)
    context.console.write(`${id}\n`)
    return 0
  },
}

/** `network ls` */
export const list: Command = {
  usage: '[OPTIONS]',
  short: 'List networks',
  minimum: 0,
  maximum: 0,
  // Ids are shown whole in any case.
  flags: [FILTER_FLAG, FORMAT_FLAG, NO_TRUNC_FLAG, QUIET_FLAG],
  async run(context, given) {
    const found = await new SwarmApi(context.client).networks(filterQuery(filtersOf(given)))
    const networks = found.toSorted((a, b) => byName(a.Name, b.Name))
    const rows = networks.map(({ Id: ID, Name, Driver, Scope, Internal, IPAM }) => {
      const Subnet = IPAM.Config?.map((range) => range.Subnet).join(', ') ?? ''
      return { ID, Name, Driver, Scope, Internal, Subnet }
    })
    const more = networks.map(({ Created, EnableIPv6, Labels }) => {
      const IPv6 = String(EnableIPv6)
      return { CreatedAt: Created, IPv4: 'true', IPv6, Labels: labelsText(Labels) }
    })
    await printRows(context, rows, {
      given,
      more,
      identifier: 'ID',
      columns: [
        ['NETWORK ID', 'ID'],
        ['NAME', 'Name'],
        ['DRIVER', 'Driver'],
        ['SCOPE', 'Scope'],
        ['SUBNET', 'Subnet'],
      ],
    })
    return 0
  },
}

/** `network inspect` */
export const inspect: Command = {
  usage: '[OPTIONS] NETWORK [NETWORK...]',
  short: 'Display detailed information on one or more networks',
  minimum: 1,
  flags: [
    ...INSPECT_FLAGS,
    {
      name: 'verbose',
      short: 'v',
      kind: 'boolean',
      help: 'Show the services on the network, their addresses and tasks',
    },
  ],
  async run(context, given) {
    const api = new SwarmApi(context.client)
    const query = given.flag('verbose') ? { verbose: 'true' } : {}
    return inspectAll(context, given, { load: (reference) => api.network(reference, query) })
  },
}

/** `network prune` */
export const prune: Command = {
  usage: '[OPTIONS]',
  short: 'Remove all networks that no service uses',
  minimum: 0,
  maximum: 0,
  flags: PRUNE_FLAGS,
  async run(context, given) {
    const query = filterQuery(filtersOf(given))
    const removed = await new SwarmApi(context.client).pruneNetworks(query)
    for (const name of removed) context.console.write(`${name}\n`)
    return 0
  },
}

/** `network rm` */
export const remove: Command = {
  usage: 'NETWORK [NETWORK...]',
  short: 'Remove one or more networks',
  minimum: 1,
  flags: [],
  run: (context, given) =>
    forEach(context, given.positionals, async (reference) => {
      await context.client.call('DELETE', `/networks/${encodeURIComponent(reference)}`)
      return reference
    }),
}

/** @throws CommandError */
function networkSpecOf(given: Arguments): NetworkSpec {
  const [name = ''] = given.positionals
  const driver = given.text('driver') ?? 'overlay'
  const subnet = given.text('subnet')
  const gateway = given.text('gateway')
  const part = given.text('ip-range')
  const reserved = reservedOf(given.list('aux-address'))
  const parts = [gateway, part, Object.keys(reserved)[0]]
  if (subnet === undefined && parts.some((one) => one !== undefined)) {
    throw new CommandError('--gateway, --ip-range and --aux-address require --subnet')
  }
  const range = {
    ...withoutUndefined({ Subnet: subnet, IPRange: part, Gateway: gateway }),
    ...(Object.keys(reserved).length === 0 ? {} : { AuxiliaryAddresses: reserved }),
  }
  return {
    Name: name,
    Driver: driver,
    // Else it would be one of this node alone, which services cannot be on.
    ...(driver === 'bridge' ? { Scope: 'swarm' } : {}),
    Internal: given.flag('internal'),
    ...(given.flag('ingress') ? { Ingress: true } : {}),
    Attachable: given.flag('attachable'),
    EnableIPv6: given.flag('ipv6'),
    Labels: labels(given.list('label')),
    Options: labels(given.list('opt')),
    IPAM: { Driver: 'default', Config: subnet === undefined ? [] : [range] },
  }
}

function labels(texts: readonly string[]): Record<string, string> {
  return Object.fromEntries(
    texts.map((text) => {
      const [key = '', ...value] = text.split('=')
      return [key, value.join('=')]
    }),
  )
}

/** @throws CommandError when a text is not `name=address` */
function reservedOf(texts: readonly string[]): Record<string, string> {
  const wrong = texts.find((text) => text.indexOf('=') < 1)
  if (wrong !== undefined) {
    throw new CommandError(`--aux-address ${wrong}: must have the form name=address`)
  }
  return labels(texts)
}
