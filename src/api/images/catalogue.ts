/**
 * `GET /skein/images`, a Skein extension: the images that this node has or that its replica
 * mentions, with their services and copies. It sends nothing to other nodes.
 */
import { byName } from '../../base/wording.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { imageKey } from '../../store/tables/image-copies.ts'
import { newestImage } from '../../store/tables/image-names.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { json } from '../../http/reply.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../components.ts'
import type { CatalogueImage } from './catalogue-json.ts'
import { locationJson, shortName } from './image-json.ts'
import { imageLocator, localImageLocator } from './image-locations.ts'

export function catalogueRoutes(components: ApiComponents): readonly Route[] {
  return [skeinRoute('GET /skein/images', 'read', async () => json(await catalogue(components)))]
}

async function catalogue(components: ApiComponents): Promise<readonly CatalogueImage[]> {
  const local = new Map((await components.images.list()).map((image) => [image.digest, image]))
  const locateLocal = localImageLocator(components)
  const store = locateLocal && components.context()?.store
  const locate = store && imageLocator(store)
  // A service's image has no digest if it could not be resolved. A local image may have its name.
  const digests = new Map(
    local.values().flatMap(({ tags, digest }) => tags.map((tag) => [tag, digest])),
  )
  const keyOf = (reference: string): string =>
    digests.get(shortName(reference)) ?? imageKey(reference)
  const services = Map.groupBy(store?.list('services') ?? [], (service) => keyOf(imageOf(service)))
  const references = Map.groupBy(store === undefined ? [] : referencesIn(store), keyOf)
  const images = [...new Set([...local.keys(), ...references.keys()])].map((key) => {
    const image = local.get(key)
    const names = (references.get(key) ?? [])
      .filter((reference) => !reference.startsWith('sha256:'))
      .map((reference) => shortName(reference.replace(/@.*/s, '')))
    const locations = image === undefined ? locate?.([key]) : locateLocal?.(image)
    return {
      Digest: key.startsWith('sha256:') ? key : '',
      Tags: [...new Set([...(image?.tags ?? []), ...names])].toSorted(byName),
      ...withoutUndefined({ SizeBytes: image?.sizeBytes }),
      Services: (services.get(key) ?? [])
        .map(({ id, spec }) => ({ ID: id, Name: spec.Name }))
        .toSorted((a, b) => byName(a.Name, b.Name)),
      Copies: (locations ?? [])
        .map(locationJson)
        .toSorted((a, b) => byName(a.Hostname, b.Hostname)),
    }
  })
  return images.toSorted((a, b) => byName(a.Tags[0] ?? a.Digest, b.Tags[0] ?? b.Digest))
}

/** Returns the images of services, of planned copies, and of the names that managers defined. */
function referencesIn(store: StoreView): readonly string[] {
  const names = Map.groupBy(store.list('imageNames'), ({ name }) => name)
  const named = [...names.values()].flatMap((records) => newestImage(records) ?? [])
  return [
    ...store.list('services').map(imageOf),
    ...store.list('imageCopies').map(({ image }) => image),
    ...named.map(({ name, digest }) => `${name}@${digest}`),
  ]
}

function imageOf({ spec }: Service): string {
  return spec.TaskTemplate.ContainerSpec.Image
}
