/** `skein network create`, `ls`, `inspect`, `prune` and `rm` */
import { printWarnings } from './print-warnings.ts'
import { MTU_OPTION } from '../../store/specs/network-options.ts'
import type { NetworkSpec } from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import {
  CommandError,
  FILTER_FLAG,
  FORMAT_FLAG,
  NO_TRUNC_FLAG,
  QUIET_FLAG,
  type Command,
} from '../parser/command.ts'
import { parseFilters } from '../flags/filters.ts'
import { parseSubnetFlags } from '../flags/network-subnets.ts'
import { byName, labelsText } from '../output/human.ts'
import { SwarmApi, filterQuery } from '../../client/swarm-api.ts'
import { printRows } from '../output/table.ts'
import { runForEach } from './run-for-each.ts'
import { INSPECT_FLAGS, inspectAll } from './inspect.ts'
import { PRUNE_FLAGS } from './prune-flags.ts'
import { parsePairs } from '../flags/service-parts.ts'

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
      help:
        'Driver to manage the network ("overlay", "bridge", "macvlan", "ipvlan") ' +
        '(default "overlay")',
    },
    {
      name: 'scope',
      kind: 'string',
      help:
        'Where a bridge network exists ("swarm", "local") (default "local" if it has a subnet ' +
        'or bridge options, otherwise "swarm")',
    },
    { name: 'subnet', kind: 'list', value: 'cidr', help: 'Subnet in CIDR format' },
    { name: 'gateway', kind: 'list', value: 'address', help: 'IPv4 or IPv6 gateway for a subnet' },
    {
      name: 'ip-range',
      kind: 'list',
      value: 'cidr',
      help: 'Allocate container IP addresses from a sub-range of the subnet',
    },
    { name: 'ingress', kind: 'boolean', help: 'Create the swarm routing-mesh network' },
    { name: 'internal', kind: 'boolean', help: 'Restrict external access to the network' },
    { name: 'attachable', kind: 'boolean', help: 'Enable manual container attachment' },
    { name: 'ipv6', kind: 'boolean', help: 'Enable IPv6 networking' },
    { name: 'label', kind: 'list', help: 'Set metadata on a network' },
    {
      name: 'opt',
      short: 'o',
      kind: 'list',
      help: 'Set driver specific options ("encrypted" encrypts traffic between nodes)',
    },
    {
      name: 'aux-address',
      kind: 'list',
      value: 'name=address',
      help: 'Reserve an address in the subnet so that it is not assigned to a container',
    },
  ],
  async run(context, args) {
    const spec = buildNetworkSpec(args)
    const { Id: id, Warning } = await new SwarmApi(context.client).createNetwork(spec)
    printWarnings(context, { Warnings: Warning ? Warning.split('\n') : [] })
    context.console.write(`${id}\n`)
    return 0
  },
}

export const list: Command = {
  usage: '[OPTIONS]',
  short: 'List networks',
  minimum: 0,
  maximum: 0,
  // IDs are never truncated, so `--no-trunc` has no effect.
  flags: [FILTER_FLAG, FORMAT_FLAG, NO_TRUNC_FLAG, QUIET_FLAG],
  async run(context, args) {
    const found = await new SwarmApi(context.client).networks(filterQuery(parseFilters(args)))
    const networks = found.toSorted((a, b) => byName(a.Name, b.Name))
    const rows = networks.map(({ Id: ID, Name, Driver, Scope, Internal, IPAM }) => {
      const Subnet = IPAM.Config?.map((range) => range.Subnet).join(', ') ?? ''
      return { ID, Name, Driver, Scope, Internal, Subnet }
    })
    const extraFields = networks.map(({ Created, EnableIPv6, Labels }) => {
      const IPv6 = String(EnableIPv6)
      return { CreatedAt: Created, IPv4: 'true', IPv6, Labels: labelsText(Labels) }
    })
    await printRows(context, rows, {
      args,
      extraFields,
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
      help: 'Show the services on the network, with their addresses and tasks',
    },
  ],
  async run(context, args) {
    const api = new SwarmApi(context.client)
    const query = args.flag('verbose') ? { verbose: 'true' } : {}
    return inspectAll(context, args, { load: (reference) => api.network(reference, query) })
  },
}

export const prune: Command = {
  usage: '[OPTIONS]',
  short: 'Remove all networks that are not used by a service',
  minimum: 0,
  maximum: 0,
  flags: PRUNE_FLAGS,
  async run(context, args) {
    const query = filterQuery(parseFilters(args))
    const removed = await new SwarmApi(context.client).pruneNetworks(query)
    for (const name of removed) context.console.write(`${name}\n`)
    return 0
  },
}

export const remove: Command = {
  usage: 'NETWORK [NETWORK...]',
  short: 'Remove one or more networks',
  minimum: 1,
  flags: [],
  run: (context, args) =>
    runForEach(context, args.positionals, async (reference) => {
      await context.client.call('DELETE', `/networks/${encodeURIComponent(reference)}`)
      return reference
    }),
}

/** @throws CommandError */
function buildNetworkSpec(args: Arguments): NetworkSpec {
  const [name = ''] = args.positionals
  const driver = args.text('driver') ?? (args.text('scope') === 'local' ? 'bridge' : 'overlay')
  const subnets = parseSubnetFlags(args)
  const options = parsePairs(args.list('opt'))
  // Services cannot use node-local networks, so a bridge is one only if its settings require that.
  const needsLocal = subnets.length > 0 || Object.keys(options).some((key) => key !== MTU_OPTION)
  const scope = args.text('scope') ?? (driver === 'bridge' && needsLocal ? 'local' : 'swarm')
  if (scope !== 'swarm' && (scope !== 'local' || driver !== 'bridge')) {
    throw new CommandError(`--scope ${scope}: must be "swarm", or "local" for a bridge network`)
  }
  return {
    Name: name,
    Driver: driver,
    ...(driver === 'bridge' ? { Scope: scope } : {}),
    Internal: args.flag('internal'),
    ...(args.flag('ingress') ? { Ingress: true } : {}),
    Attachable: args.flag('attachable'),
    EnableIPv6: args.flag('ipv6'),
    Labels: parsePairs(args.list('label')),
    Options: options,
    IPAM: { Driver: 'default', Config: subnets },
  }
}
