/**
 * Resolves the tags of a stack when it is submitted. A tag may move while the deployment waits, and
 * the leader may not know an image that has just been loaded here, or may not reach its registry.
 */
import { requireManager } from '../../api/access/manager.ts'
import type { ApiComponents } from '../../api/components.ts'
import { withImageLookup } from '../../api/services/image-lookup.ts'
import { pinImage, type PinnedSpec } from '../../api/services/image-pin.ts'
import { withRequestCredentials } from '../../api/services/registry-credentials.ts'
import { withUpdateCredentials } from '../../api/services/registry-credentials.ts'
import type { DesiredService, DesiredStack } from '../../api/stacks/deployment-json.ts'
import { IMAGE_LABEL } from '../../compose/stack-names.ts'
import type { ApiRequest } from '../../http/request.ts'

/** A tag that cannot be resolved is left to its step, which also warns about it. */
export async function withDigests(
  components: ApiComponents,
  request: ApiRequest,
  stack: DesiredStack,
): Promise<{ readonly stack: DesiredStack; readonly warnings: readonly string[] }> {
  const { store } = requireManager(components)
  const lookups = new Map<string, Promise<PinnedSpec>>()
  const warnings = new Set<string>()
  const resolve = async (service: DesiredService): Promise<DesiredService> => {
    const { Spec: spec, Query: query, RegistryAuth: registryAuth = '' } = service
    const { Image: image } = spec.TaskTemplate.ContainerSpec
    const [current] = store.find('services', 'name', service.Name)
    const isKept = service.KeepsImage && current?.spec.Labels?.[IMAGE_LABEL] === image
    if (isKept || image.includes('@') || query['noResolveImage'] || query['imageDigest'])
      return service
    const [step, named] = [{ ...request, registryAuth }, withImageLookup(components, spec, current)]
    const sent = current
      ? withUpdateCredentials(current, named, step)
      : withRequestCredentials(named, step)
    const key = `${image} ${named.TaskTemplate.ImageLookup}`
    const lookup = lookups.get(key) ?? pinImage(components, sent, step)
    lookups.set(key, lookup)
    const pinned = await lookup
    const [, imageDigest] = pinned.spec.TaskTemplate.ContainerSpec.Image.split('@')
    if (imageDigest === undefined) return service
    for (const warning of pinned.warnings) warnings.add(warning)
    return { ...service, Query: { ...query, imageDigest } }
  }
  const Stages = await Promise.all(stack.Stages.map((stage) => Promise.all(stage.map(resolve))))
  return { stack: { ...stack, Stages }, warnings: [...warnings] }
}
