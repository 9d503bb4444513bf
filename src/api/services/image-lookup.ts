/**
 * Records in a service's spec whether its image may come from Docker Hub. The choice is made when
 * the service gets the image, and later updates keep it. Otherwise a service that is waiting for an
 * image of the user's could start running someone else's after an upgrade.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import { registryHost } from '../../formats/image-registry.ts'
import type { ShortNameLookup } from '../../image/interfaces.ts'
import { features } from '../../store/features.ts'
import type { ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { ApiComponents } from '../components.ts'

/** Sets `ImageLookup` in the spec of a new service, or in the next spec of `service`. */
export function withImageLookup(
  components: ApiComponents,
  spec: ServiceSpec,
  service?: Service,
): ServiceSpec {
  const { ImageLookup: _lookup, ...template } = spec.TaskTemplate
  const { Image: image } = template.ContainerSpec
  // Some clients roll back by submitting the previous spec as an update.
  const earlier = [service?.spec, service?.previousSpec].find(
    (other) => other && imageName(other.TaskTemplate.ContainerSpec.Image) === imageName(image),
  )
  const ImageLookup = earlier ? earlier.TaskTemplate.ImageLookup : chooseLookup(components, image)
  return { ...spec, TaskTemplate: { ...template, ...withoutUndefined({ ImageLookup }) } }
}

/** Returns how to look up a name that a client is about to give to a service. */
export function lookupForNewImage(components: ApiComponents): ShortNameLookup {
  const store = components.context()?.store
  return store === undefined || features(store).hubNames ? 'hub' : 'legacy'
}

function chooseLookup(components: ApiComponents, image: string): TaskSpec['ImageLookup'] {
  if (registryHost(image) !== undefined || lookupForNewImage(components) !== 'hub') return undefined
  return components.pullPolicy.isLocal(image) ? 'swarm' : 'hub'
}

/** Removes the differences that clients introduce when they pin or normalise an image name. */
export function imageName(image: string): string {
  const [name = '', digest] = image.replace(/^library\//, '').split('@')
  if (/:[^/:]+$/.test(name)) return name
  return digest === undefined ? `${name}:latest` : `${name}@${digest}`
}
