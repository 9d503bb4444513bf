/** The networks, secrets and configs of a stack as the API takes them. */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Labels, NetworkSpec, SecretSpec } from '../../store/specs/spec.ts'
import type { Variables } from '../interpolate.ts'
import type { Stack } from '../load.ts'
import { PathError } from '../problem.ts'
import type { FileObject, Network } from '../schema.ts'
import { readBytes } from '../source-text.ts'
import { DEFAULT_NETWORK, nameInSwarm, stackLabels } from '../stack-names.ts'

/** What is sent to create a secret or config. */
export interface FileObjectBody extends SecretSpec {
  readonly Labels: Labels
  /** In base64; empty where a driver has the content. */
  readonly Data: string
  /** Where secrets come from that are not kept in the swarm. */
  readonly Driver?: { readonly Name: string; readonly Options?: Labels }
}

/** Networks that services use: specs of the stack's own, names of those that must be there. */
export function networkSpecs(
  stack: Stack,
  name: string,
): { readonly own: NetworkSpec[]; readonly external: string[] } {
  const used = new Set(
    Object.values(stack.services).flatMap(({ networks }) => networkNames(networks)),
  )
  const found = [...used].toSorted().flatMap((one) => {
    const network = stack.networks[one] ?? (one === DEFAULT_NETWORK ? {} : undefined)
    return network === undefined ? [] : [{ network, title: nameInSwarm(name, one, network) }]
  })
  return {
    own: found
      .filter(({ network }) => network.external !== true)
      .map(({ network, title }) => networkSpec(network, title, name)),
    external: found.filter(({ network }) => network.external === true).map(({ title }) => title),
  }
}

/** Networks of a service; one that names none is on the stack's default network. */
export function networkNames(networks: Readonly<Record<string, unknown>> = {}): string[] {
  const names = Object.keys(networks)
  return names.length === 0 ? [DEFAULT_NETWORK] : names
}

function networkSpec(network: Network, title: string, stack: string): NetworkSpec {
  const { ipam } = network
  const ranges = ipam?.config?.map((pool) =>
    withoutUndefined({
      Subnet: pool.subnet,
      IPRange: pool.ip_range,
      Gateway: pool.gateway,
      AuxiliaryAddresses: pool.aux_addresses,
    }),
  )
  return {
    Name: title,
    Labels: stackLabels(stack, network.labels),
    Driver: network.driver ?? 'overlay',
    Internal: network.internal === true,
    Attachable: network.attachable === true,
    ...withoutUndefined({
      Options: network.driver_opts,
      EnableIPv4: network.enable_ipv4,
      EnableIPv6: network.enable_ipv6,
      IPAM:
        ipam === undefined
          ? undefined
          : withoutUndefined({ Driver: ipam.driver, Options: ipam.options, Config: ranges }),
    }),
  }
}

/** The secrets or configs that a stack makes. @throws PathError, INVALID_ARGUMENT */
export function fileObjectBodies(
  stack: Stack,
  kind: 'secrets' | 'configs',
  at: { readonly name: string; readonly variables: Variables },
): FileObjectBody[] {
  return Object.entries(stack[kind])
    .filter(([, object]) => object.external !== true)
    .map(([name, object]) => {
      const { driver, driver_opts: Options, template_driver: template } = object
      return {
        Name: nameInSwarm(at.name, name, object),
        Labels: stackLabels(at.name, object.labels),
        Data: driver === undefined ? contentOf(object, [kind, name], at.variables) : '',
        ...withoutUndefined({
          Driver:
            driver === undefined ? undefined : { Name: driver, ...withoutUndefined({ Options }) },
          Templating: template === undefined ? undefined : { Name: template },
        }),
      }
    })
}

/** In base64. */
function contentOf(object: FileObject, path: readonly string[], variables: Variables): string {
  const { file, content, environment } = object
  const given = [file, content, environment].filter((one) => one !== undefined)
  if (given.length !== 1) {
    throw new PathError(path, 'needs one of file, content, environment and external')
  }
  if (file !== undefined) return readBytes(file).toString('base64')
  const text = content ?? variables[environment ?? '']
  if (text !== undefined) return Buffer.from(text).toString('base64')
  throw new PathError([...path, 'environment'], `the variable ${environment ?? ''} is not set`)
}
