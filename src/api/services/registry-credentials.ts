/**
 * The registry credentials with which nodes pull a service's image (`--with-registry-auth`).
 * Clients can never read them back, so an update keeps the stored ones unless it supplies new ones.
 */
import { SwarmError } from '../../base/errors.ts'
import { registryHost } from '../../formats/image-registry.ts'
import { features, releaseWithout } from '../../store/features.ts'
import { CREDENTIALS, type ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { decodeRegistryAuth } from '../images/registry-auth.ts'
import type { ApiRequest } from '../../http/request.ts'

/** Adds the request's credentials, if any, to `spec`. @throws INVALID_ARGUMENT */
export function withRequestCredentials(
  spec: ServiceSpec,
  { registryAuth }: ApiRequest,
): ServiceSpec {
  const hasCredentials = decodeRegistryAuth(registryAuth) !== undefined
  return withCredentials(spec, hasCredentials ? registryAuth : undefined)
}

/**
 * Adds credentials to the updated `spec` of `service`: those of the request, or else those of the
 * service's current or previous spec. @throws INVALID_ARGUMENT, FAILED_PRECONDITION
 */
export function withUpdateCredentials(
  service: Service,
  spec: ServiceSpec,
  request: ApiRequest,
): ServiceSpec {
  if (request.registryAuth !== '') return withRequestCredentials(spec, request)
  const sourceSpec = selectSpec(service, request.query.get('registryAuthFrom') ?? '')
  const { Image: image, [CREDENTIALS]: credentials } = sourceSpec.TaskTemplate.ContainerSpec
  // Never send one registry's credentials to another.
  const isSameRegistry = registryHost(image) === registryHost(spec.TaskTemplate.ContainerSpec.Image)
  return withCredentials(spec, isSameRegistry ? credentials : undefined)
}

/** Returns a warning if the swarm cannot store the service's credentials. */
export function credentialWarnings(store: StoreView, spec: ServiceSpec): readonly string[] {
  const { Image: image, [CREDENTIALS]: credentials } = spec.TaskTemplate.ContainerSpec
  if (credentials === undefined || features(store).sealedSpecs) return []
  const release = releaseWithout('sealedSpecs')
  return [
    `image ${image}: the registry credentials are not stored, because nodes with Skein ${release} ` +
      'could read them. Pull the image on a manager; other nodes will fetch it from there.',
  ]
}

function withCredentials(spec: ServiceSpec, credentials: string | undefined): ServiceSpec {
  if (credentials === undefined) return spec
  const ContainerSpec = { ...spec.TaskTemplate.ContainerSpec, [CREDENTIALS]: credentials }
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec } }
}

/**
 * Returns the spec that `registryAuthFrom` selects.
 * @throws INVALID_ARGUMENT or FAILED_PRECONDITION, with Docker's messages
 */
function selectSpec({ spec, previousSpec }: Service, name: string): ServiceSpec {
  if (name === '' || name === 'spec') return spec
  if (name !== 'previous-spec') {
    throw new SwarmError('INVALID_ARGUMENT', 'unsupported registryAuthFrom value')
  }
  if (previousSpec !== undefined) return previousSpec
  throw new SwarmError('FAILED_PRECONDITION', 'service does not have a previous spec')
}
