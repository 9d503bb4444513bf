/** Converts the networks, secrets and configs of a stack to API specs. */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Labels, NetworkSpec, SecretSpec } from '../../store/specs/spec.ts'
import { PathError, readAt } from '../errors.ts'
import type { FileAccess } from '../file-access.ts'
import type { Variables } from '../interpolate.ts'
import type { SecretOrConfig, Network, Stack } from '../schema.ts'
import { DEFAULT_NETWORK, objectName, stackLabels } from '../stack-names.ts'
import { ownValue } from '../../base/reserved-key.ts'

interface ContentSources {
  readonly variables: Variables
  readonly access: FileAccess
}

/** The request body that creates a secret or config. */
export interface SecretOrConfigBody extends SecretSpec {
  readonly Labels: Labels
  /** Base64-encoded content, or empty if a driver provides it. */
  readonly Data: string
  /** The driver for secrets that are stored outside the swarm. */
  readonly Driver?: { readonly Name: string; readonly Options?: Labels }
}

/**
 * Returns the networks that the services use: specs for the stack's own networks, and the names of
 * external ones.
 */
export function networkSpecs(
  stack: Stack,
  name: string,
): { readonly own: NetworkSpec[]; readonly external: string[] } {
  const used = new Set(
    Object.values(stack.services).flatMap(({ networks }) => networkNames(networks)),
  )
  const found = [...used].toSorted().flatMap((item) => {
    const network = ownValue(stack.networks, item) ?? (item === DEFAULT_NETWORK ? {} : undefined)
    return network === undefined
      ? []
      : [{ network, fullName: objectName({ stack, name }, 'networks', item) }]
  })
  return {
    own: found
      .filter(({ network }) => network.external !== true)
      .map(({ network, fullName }) => networkSpec(network, fullName, name)),
    external: found
      .filter(({ network }) => network.external === true)
      .map(({ fullName }) => fullName),
  }
}

/**
 * Returns the names of a service's networks. A service that lists none uses the stack's default
 * network.
 */
export function networkNames(networks: Readonly<Record<string, unknown>> = {}): string[] {
  const names = Object.keys(networks)
  return names.length === 0 ? [DEFAULT_NETWORK] : names
}

function networkSpec(network: Network, fullName: string, stack: string): NetworkSpec {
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
    Name: fullName,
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

/**
 * Builds the request body for one of the stack's own secrets or configs.
 * @throws PathError
 */
export function secretOrConfigBody(
  stack: Stack,
  kind: 'secrets' | 'configs',
  key: string,
  scope: ContentSources & { readonly name: string },
): SecretOrConfigBody {
  const object = stack[kind][key] ?? {}
  const { driver, driver_opts: Options, template_driver: template } = object
  return {
    Name: objectName({ stack, name: scope.name }, kind, key),
    Labels: stackLabels(scope.name, object.labels),
    Data: driver === undefined ? readContent(object, [kind, key], scope) : '',
    ...withoutUndefined({
      Driver: driver === undefined ? undefined : { Name: driver, ...withoutUndefined({ Options }) },
      Templating: template === undefined ? undefined : { Name: template },
    }),
  }
}

/** Returns the object's content, base64-encoded. */
function readContent(
  object: SecretOrConfig,
  path: readonly string[],
  { variables, access }: ContentSources,
): string {
  const { file, content, environment } = object
  const sources = [file, content, environment].filter((item) => item !== undefined)
  if (sources.length !== 1) {
    throw new PathError(path, 'must have exactly one of file, content, environment or external')
  }
  if (file !== undefined)
    return readAt([...path, 'file'], () => access.readBytes(file)).toString('base64')
  const text = content ?? variables[environment ?? '']
  if (text !== undefined) return Buffer.from(text).toString('base64')
  throw new PathError([...path, 'environment'], `the variable ${environment ?? ''} is not set`)
}
