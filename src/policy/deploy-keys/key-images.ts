/** Decides which images a deploy key may use, and under which names it may store them. */
import { registryHost } from '../../formats/image-registry.ts'
import { tryParseReference } from '../../image/oci/reference.ts'
import { isLoopbackAddress } from '../../store/port-addresses.ts'
import { LOCAL_REPOSITORIES_MAX, localRepositoryId } from '../../store/tables/local-repositories.ts'
import type { Service } from '../../store/tables/services.ts'
import { repositoryName } from './grants.ts'
import type { Excess, KeyScope } from './key-scope.ts'

/** A node also finds an image by any prefix of its ID. */
const MAY_BE_ID = /^(?:sha256|[0-9a-f]+)$/

/**
 * Nodes share their images, so using one needs no registry credentials. A key may therefore use
 * only its own, Docker's official ones, and those that the swarm has to pull for it.
 */
export function imageUseExcesses(scope: KeyScope, reference: string, field: string): Excess[] {
  const [, digest] = /(?:^|@)(sha256:[0-9a-f]{64})$/.exec(reference) ?? []
  const holders = digest === undefined ? [] : repositoriesWith(scope, digest)
  const named = reference === digest ? undefined : repositoryName(reference)
  const excessOf = (name: string): Excess[] =>
    mayUse(scope, name) ? [] : [{ field, subject: `the image ${name}`, grants: useGrants(name) }]
  // A digest selects the image, whichever name precedes it.
  const isReachable = holders.some((name) => scope.refused(excessOf(name)).length === 0)
  const isUnknown = named !== undefined && holders.length === 0
  return [
    ...(named === undefined ? [] : excessOf(named)),
    ...(isReachable || isUnknown ? [] : [{ field, subject: 'this digest or ID', grants: [] }]),
  ]
}

/** Returns the stack that owns a repository, or that would own it after storing an image there. */
export function imageOwner(scope: KeyScope, name: string): string | undefined {
  const stack = name.includes('/') ? undefined : scope.stackForName(name, builtImagePrefix)
  if (stack === undefined) return undefined
  const owner = recordedOwner(scope, name)
  if (owner !== undefined) return scope.hasStack(owner) ? owner : undefined
  if (isUsedBy(scope.otherServices, name)) return undefined
  return isUsedBy(scope.services, name) || !isKnown(scope, name) ? stack : undefined
}

export function recordedOwner({ store }: KeyScope, name: string): string | undefined {
  const owner = store.list('deployKeys').find(({ imageOwners }) => Object.hasOwn(imageOwners, name))
  return owner?.imageOwners[name]
}

function useGrants(name: string): string[] {
  return [`image=${name}`, `build=${name}`]
}

function mayUse(scope: KeyScope, name: string): boolean {
  if (MAY_BE_ID.test(name)) return false
  if (isUsedBy(scope.services, name) || imageOwner(scope, name) !== undefined) return true
  if (isLocal(scope, name) || isOnLoopback(name)) return false
  return !name.includes('/') || !(isKnown(scope, name) || isUsedBy(scope.otherServices, name))
}

/** A node's own registry serves every image of the swarm, and asks its daemon for no password. */
function isOnLoopback(name: string): boolean {
  const host = URL.parse(`https://${registryHost(name) ?? ''}`)?.hostname ?? ''
  return host === 'localhost' || isLoopbackAddress(host.replaceAll(/[[\]]/g, ''))
}

function isUsedBy(services: readonly Service[], name: string): boolean {
  return imagesOf(services).some((image) => repositoryName(image) === name)
}

function imagesOf(services: readonly Service[]): string[] {
  return services
    .flatMap(({ spec, previousSpec = spec }) => [spec, previousSpec])
    .map(({ TaskTemplate }) => TaskTemplate.ContainerSpec.Image)
}

/** Whether an image of the repository has been built or loaded in this swarm. */
function isLocal({ store }: KeyScope, name: string): boolean {
  const id = localRepositoryId(tryParseReference(name)?.name ?? name)
  const isFull = (): boolean => store.list('localRepositories').length >= LOCAL_REPOSITORIES_MAX
  return store.get('localRepositories', id) !== undefined || isFull()
}

function isKnown(scope: KeyScope, name: string): boolean {
  const records = scope.store.list('imageNames')
  return isLocal(scope, name) || records.some((record) => repositoryName(record.name) === name)
}

function repositoriesWith({ store }: KeyScope, digest: string): string[] {
  return [
    ...store.list('imageNames').flatMap((record) => (record.digest === digest ? record.name : [])),
    ...imagesOf(store.list('services')).filter((image) => image.endsWith(`@${digest}`)),
  ].flatMap((reference) => repositoryName(reference) ?? [])
}

/** See `withBuiltImageNames`. */
function builtImagePrefix(stack: string): string {
  return `${stack}-`.toLowerCase().replaceAll(/[._-]{2,}/g, '-')
}
