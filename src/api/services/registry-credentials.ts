/**
 * The account by which the nodes of a service pull its image (`--with-registry-auth`). Clients
 * never read it, so an update goes on with the one that is there unless it brings another.
 */
import { SwarmError } from '../../base/errors.ts'
import { registryHost } from '../../formats/image-registry.ts'
import { features, releaseWithout } from '../../store/features.ts'
import { CREDENTIALS } from '../../store/specs/spec.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { decodeRegistryAuth } from '../images/registry-auth.ts'
import type { ApiRequest } from '../http/request.ts'

/** `spec` with the account that came with it. @throws INVALID_ARGUMENT */
export function withSentAccount(spec: ServiceSpec, { registryAuth }: ApiRequest): ServiceSpec {
  const isAccount = decodeRegistryAuth(registryAuth) !== undefined
  return withAccount(spec, isAccount ? registryAuth : undefined)
}

/**
 * `spec` with the account that an update gives `service`: the one that came with it, else the one
 * that the service has or had. @throws INVALID_ARGUMENT, FAILED_PRECONDITION
 */
export function withAccountOf(
  service: Service,
  spec: ServiceSpec,
  request: ApiRequest,
): ServiceSpec {
  if (request.registryAuth !== '') return withSentAccount(spec, request)
  const from = namedSpec(service, request.query.get('registryAuthFrom') ?? '')
  const { Image: image, [CREDENTIALS]: account } = from.TaskTemplate.ContainerSpec
  // No registry is shown the account of another.
  const isSame = registryHost(image) === registryHost(spec.TaskTemplate.ContainerSpec.Image)
  return withAccount(spec, isSame ? account : undefined)
}

/** What to say when the account that came with a service is not kept. */
export function accountWarnings(store: StoreView, spec: ServiceSpec): readonly string[] {
  const { Image: image, [CREDENTIALS]: account } = spec.TaskTemplate.ContainerSpec
  if (account === undefined || features(store).sealedSpecs) return []
  const release = releaseWithout('sealedSpecs')
  return [
    `image ${image}: the account for its registry is not kept, because nodes with Skein ${release} ` +
      'could read it. Pull the image on a manager: other nodes fetch it from there.',
  ]
}

function withAccount(spec: ServiceSpec, account: string | undefined): ServiceSpec {
  if (account === undefined) return spec
  const ContainerSpec = { ...spec.TaskTemplate.ContainerSpec, [CREDENTIALS]: account }
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec } }
}

/** @throws INVALID_ARGUMENT, FAILED_PRECONDITION in Docker's words */
function namedSpec({ spec, previousSpec }: Service, name: string): ServiceSpec {
  if (name === '' || name === 'spec') return spec
  if (name !== 'previous-spec') {
    throw new SwarmError('INVALID_ARGUMENT', 'unsupported registryAuthFrom value')
  }
  if (previousSpec !== undefined) return previousSpec
  throw new SwarmError('FAILED_PRECONDITION', 'service does not have a previous spec')
}
