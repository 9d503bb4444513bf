/**
 * Gives Docker the base images that the swarm has, so that a name means the same image with either
 * builder, and a private name is not looked up on Docker Hub.
 */
import { at } from '../../../../base/assert.ts'
import { CommandError } from '../../../../cli/parser/command.ts'
import { ApiError, type ApiClient } from '../../../../client/connection.ts'
import { formatPlatform } from '../../../../image/oci/platform.ts'
import { familiarName } from '../../../../image/oci/reference.ts'
import { imageKey, type NeededImage } from '../dockerfile-needs.ts'
import type { DockerCli } from './docker-cli.ts'

/** The host in the names of Skein's images in Docker. No registry can have it (RFC 2606). */
export const LOCAL_HOST = 'skein.invalid'

export interface SwarmBase extends NeededImage {
  readonly digest: string
  /** The digest of the manifest for the platform. */
  readonly manifest: string
}

/** Returns those of `images` that the swarm has, or the reason why Docker cannot use them. */
export async function findSwarmBases(
  client: ApiClient,
  images: readonly NeededImage[],
  signal: AbortSignal,
): Promise<SwarmBase[] | string> {
  const catalogue = await client.request('GET /skein/images', { signal })
  const known = new Set(
    catalogue.flatMap(({ Digest, Tags }) => (Digest === '' ? [] : [Digest, ...Tags.map(imageKey)])),
  )
  const bases = new Map<string, SwarmBase>()
  for (const image of images.filter(({ key }) => known.has(key))) {
    const query = { image: familiarName(image.key), platform: [formatPlatform(image.platform)] }
    // A named context would replace the whole stage, and its steps would be skipped.
    if (image.isShadowed === true) {
      return `a stage is named like the swarm's image ${image.name} (rename the stage)`
    }
    try {
      const prepared = await client.request('POST /skein/packs/prepare', { query, signal })
      const manifest = at(prepared.manifests, 0)
      const name = imageKey(image.name)
      if ((bases.get(name)?.manifest ?? manifest) !== manifest) {
        return `Docker cannot take two platforms of ${query.image} from the swarm in one build`
      }
      bases.set(name, { ...image, digest: prepared.digest, manifest })
    } catch (error) {
      if (!(error instanceof ApiError) || error.status !== 404) throw error
      return `the swarm lacks a base image that Docker needs (${error.message})`
    }
  }
  return [...bases.values()]
}

/** Copies a base image to Docker unless Docker has it, and returns its name in Docker. */
export async function copyToDocker(
  { client, cli }: { readonly client: ApiClient; readonly cli: DockerCli },
  { digest, manifest, platform }: SwarmBase,
  signal: AbortSignal,
): Promise<string> {
  const name = `${LOCAL_HOST}/base:${manifest.replace(':', '-')}`
  if ((await cli.run(['images', '--quiet', name], { signal })).trim() !== '') return name
  // An image that is saved by its digest has no names, so it replaces none of the user's images.
  const query = { names: digest, platform: formatPlatform(platform) }
  const input = client.download('/images/get', query, signal)
  const output = await cli.run(['load', '--quiet'], { input, signal })
  const [id] = /sha256:\w{64}/.exec(output) ?? []
  if (id === undefined) throw new CommandError(`docker load: no image ID in "${output.trim()}"`)
  await cli.run(['tag', id, name], { signal })
  return name
}
