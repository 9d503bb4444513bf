/** Converts the subnet flags of `skein network create` to the network's IPAM configuration. */
import { blockContains, parseIp, parseIpBlock } from '../../base/ip-block.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { NetworkSpec } from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError } from '../parser/command.ts'

type SubnetConfigs = NonNullable<NonNullable<NetworkSpec['IPAM']>['Config']>

/**
 * Assigns each gateway, IP range and auxiliary address to the subnet that contains it. A single
 * subnet gets them all, and the daemon validates them. @throws CommandError
 */
export function parseSubnetFlags(args: Arguments): SubnetConfigs {
  const subnets = commaSeparated(args, 'subnet')
  const subnetOf = (flag: string, value: string): string => {
    if (subnets.length === 0) {
      throw new CommandError('--gateway, --ip-range and --aux-address require --subnet')
    }
    const found = subnets.find((subnet) => subnets.length === 1 || contains(subnet, value))
    if (found === undefined) throw new CommandError(`--${flag} ${value}: not in any --subnet`)
    return found
  }
  const bySubnet = (flag: string): ReadonlyMap<string, string> => {
    const values = commaSeparated(args, flag)
    const assigned = new Map(values.map((value) => [subnetOf(flag, value), value]))
    if (assigned.size === values.length) return assigned
    throw new CommandError(`--${flag} can be given only once for each subnet`)
  }
  const [gateways, ranges] = [bySubnet('gateway'), bySubnet('ip-range')]
  const auxiliary = Map.groupBy(args.list('aux-address').map(parseAuxAddress), ([, address]) =>
    subnetOf('aux-address', address),
  )
  return subnets.map((subnet) => {
    const reserved = auxiliary.get(subnet)
    return withoutUndefined({
      Subnet: subnet,
      IPRange: ranges.get(subnet),
      Gateway: gateways.get(subnet),
      AuxiliaryAddresses: reserved && Object.fromEntries(reserved),
    })
  })
}

function commaSeparated(args: Arguments, flag: string): readonly string[] {
  return args.list(flag).flatMap((value) => value.split(','))
}

function contains(subnet: string, value: string): boolean {
  const [outer, inner] = [parseIpBlock(subnet), parseIpBlock(value) ?? parseIp(value)]
  return outer !== undefined && inner !== undefined && blockContains(outer, inner)
}

function parseAuxAddress(text: string): readonly [name: string, address: string] {
  const separator = text.indexOf('=')
  if (separator > 0) return [text.slice(0, separator), text.slice(separator + 1)]
  throw new CommandError(`--aux-address ${text}: must have the form name=address`)
}
